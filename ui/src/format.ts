/** Numbers, times and IDs as people read them. */

const numbers = new Intl.NumberFormat('en', { maximumFractionDigits: 1 })

export const count = (value: number) => numbers.format(value)
export const plural = (value: number, one: string, many = `${one}s`) => `${count(value)} ${value === 1 ? one : many}`
export const short = (id: string) => (id.length > 18 ? `${id.slice(0, 8)}…${id.slice(-6)}` : id)
export const clock = (time: number | string) => new Date(time).toLocaleTimeString('en-GB')
export const date = (time: number | string) =>
  new Date(time).toLocaleString('en-GB', { dateStyle: 'medium', timeStyle: 'short' })
/**
 * The node's messages begin in lower case. Those that begin with an ID or a key stay as they are.
 * A name looks like a word: call it before `withNames`, and not for a task's error, which begins with its program.
 */
export const sentence = (text: string) => text.replace(/^[a-z](?=[a-z]* )/, (first) => first.toUpperCase())
export const reason = (error: unknown) =>
  sentence(error instanceof Error ? error.message.replace(/^\d+ - [\w ]+: /, '') : String(error))

export function bytes(value: number): string {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB']
  const power = Math.min(Math.floor(Math.log2(Math.max(value, 1)) / 10), units.length - 1)
  const scaled = value / 1024 ** power
  return `${count(scaled >= 100 ? Math.round(scaled) : scaled)} ${units[power]}`
}

export function span(ms: number): string {
  const units = [
    ['d', 86_400_000],
    ['h', 3_600_000],
    ['min', 60_000],
    ['s', 1000],
  ] as const
  const [unit, size] = units.find(([, size]) => ms >= size) ?? ['ms', 1]
  return `${count(Math.max(ms, 0) / size)} ${unit}`
}

/** One word of a shell command. */
export const shellWord = (word: string) => (/^[\w/.:@=-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`)
