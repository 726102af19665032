/** The values of settings with their units. Nothing is rounded, so a value that is saved again stays the same. */
import { count, plural, sentence } from '../../format'

/** As the API names it: `bytes`, `bytes_per_second`, `seconds`, `ms`, `flag` or `number`. */
type Unit = string | null | undefined

interface Step {
  /** In bytes or milliseconds. */
  size: number
  /** As the node reads it. */
  symbol: string
  word?: string
}

const SIZES: Step[] = [
  { size: 2 ** 40, symbol: 'TiB' },
  { size: 1e12, symbol: 'TB' },
  { size: 2 ** 30, symbol: 'GiB' },
  { size: 1e9, symbol: 'GB' },
  { size: 2 ** 20, symbol: 'MiB' },
  { size: 1e6, symbol: 'MB' },
  { size: 2 ** 10, symbol: 'KiB' },
  { size: 1e3, symbol: 'KB' },
  { size: 1, symbol: 'B', word: 'byte' },
]
const DURATIONS: Step[] = [
  { size: 86_400_000, symbol: 'd', word: 'day' },
  { size: 3_600_000, symbol: 'h', word: 'hour' },
  { size: 60_000, symbol: 'm', word: 'minute' },
  { size: 1000, symbol: 's', word: 'second' },
  { size: 1, symbol: 'ms' },
]
const SCALES: Record<string, { steps: Step[]; factor: number; examples: string }> = {
  bytes: { steps: SIZES, factor: 1, examples: '500MB or 10GiB' },
  bytes_per_second: { steps: SIZES, factor: 1, examples: '50MiB, for each second' },
  seconds: { steps: DURATIONS, factor: 1000, examples: '90s, 30m, 12h or 30d' },
  ms: { steps: DURATIONS, factor: 1, examples: '500ms, 90s, 30m or 12h' },
}

/** The value in the largest step that divides it. Zero needs no unit, and often means no limit. */
function divided(value: number, unit: Unit) {
  const scale = SCALES[unit ?? '']
  if (!scale || !value) return undefined

  const total = value * scale.factor
  const step = scale.steps.find(({ size }) => total % size === 0)
  return step && { ...step, amount: total / step.size }
}

/** As people read it: `30 days`, `10 GiB`. */
export function readable(value: number, unit: Unit): string {
  if (unit === 'flag') return String(value > 0)
  const parts = divided(value, unit)
  if (!parts) return count(value)

  const { amount, symbol, word } = parts
  const text = word ? plural(amount, word) : `${count(amount)} ${symbol}`
  return `${Number.isSafeInteger(value) ? '' : 'about '}${text}${unit === 'bytes_per_second' ? '/s' : ''}`
}

/** As the node reads it: `30d`, `10GiB`. Empty for a number so large that the browser has rounded it. */
export function typed(value: number, unit: Unit): string {
  if (unit === 'flag') return String(value > 0)
  if (!Number.isSafeInteger(value)) return ''
  const parts = divided(value, unit)
  return parts ? `${parts.amount}${parts.symbol}` : String(value)
}

/** The node describes its bare numbers, as in "seconds before…" and "1 = …". */
export function described({ about, unit }: { about: string; unit: Unit }): string {
  return sentence(unit === 'flag' ? about.replace(/^1 = /, 'if true, ') : about.replace(/^seconds /, 'time '))
}

export function hintFor(unit: Unit): string {
  if (!unit) return 'Such as 3, 50MiB, 30m, true or default'
  if (unit === 'flag') return 'true, false or default'
  const scale = SCALES[unit]
  return scale ? `Such as ${scale.examples}; or default` : 'A whole number, or default'
}
