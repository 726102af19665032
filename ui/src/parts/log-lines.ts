/** Turns what programs print into lines with colours, as a terminal would leave them. */
import Anser from 'anser'

const MAX_LINES = 2000
const MAX_CHARACTERS = 100_000
/** How many colour codes of a progress bar's earlier frames still apply to its last. */
const MAX_EARLIER_COLOURS = 8

/** An escape sequence, also one that is not complete yet, or a control character other than a tab. */
const CONTROL = /\x1b(?:\[[0-?]*[ -/]*[@-~]?|[\]PX^_][^\x07\x1b]*|[ -/]*[0-~]?)|[\0-\x08\x0a-\x1f\x7f-\x9f]/g
const COLOUR = /\x1b\[[\d;]*m/g
/** A carriage return, or the code that moves the cursor to the first column. */
const NEW_FRAME = /\r|\x1b\[[01]?G/
/** Nested progress bars move up before each line feed, and so stay in their line. */
const CURSOR_UP = /\x1b\[1?A$/

/** A piece of a task's output. It may end anywhere, even within an escape sequence. */
export interface Output {
  /** Pieces of different tasks are not joined. */
  task: string
  /** Stands before each of the task's lines. */
  prefix?: string
  text: string
}

export interface ShownLine {
  prefix?: string
  spans: Anser.AnserJsonEntry[]
}

const coloursIn = (text: string): string[] => text.match(COLOUR) ?? []

/** Drops the frames before the last one that has text. */
function lastFrame(line: string): string {
  const frames = line.split(NEW_FRAME)
  if (frames.length === 1) return line

  const last = frames.findLastIndex((frame) => frame.replace(CONTROL, ''))
  if (last < 1) return line

  const colours = frames.slice(0, last).flatMap(coloursIn).slice(-MAX_EARLIER_COLOURS)
  return colours.join('') + frames.slice(last).join('\r')
}

const withColoursOnly = (line: string) => line.replace(CONTROL, (code) => coloursIn(code).join(''))

/** The spans of each line. A colour lasts until the program changes it. */
function spansOf(lines: string[]): Anser.AnserJsonEntry[][] {
  const spans: Anser.AnserJsonEntry[][] = [[]]
  for (const span of Anser.ansiToJson(lines.map(withColoursOnly).join('\n'))) {
    for (const [index, content] of span.content.split('\n').entries()) {
      if (index > 0) spans.push([])
      if (content) spans.at(-1)!.push({ ...span, content })
    }
  }
  return spans
}

/** The end of a log, in which each task continues its own last line. */
export class LogLines {
  /** Whether the beginning was dropped. */
  isCut = false
  readonly #lines: Output[] = []
  /** The line of each task that has no line feed yet. */
  readonly #unfinished = new Map<string, Output>()

  add({ task, prefix, text }: Output) {
    const pieces = text.split('\n')
    for (const [index, piece] of pieces.entries()) {
      const hasLineFeed = index < pieces.length - 1
      if (!piece && !hasLineFeed) break

      const line = this.#unfinished.get(task) ?? this.#begin(task, prefix)
      line.text = lastFrame(line.text + piece)
      if (!hasLineFeed) break

      if (CURSOR_UP.test(line.text)) line.text += '\r'
      else this.#unfinished.delete(task)
    }
    this.#dropOldest()
  }

  #begin(task: string, prefix?: string): Output {
    const line = { task, prefix, text: '' }
    this.#lines.push(line)
    this.#unfinished.set(task, line)
    return line
  }

  #dropOldest() {
    let capacity = MAX_CHARACTERS
    let kept = 0
    while (kept < Math.min(this.#lines.length, MAX_LINES) && capacity > 0) {
      const line = this.#lines.at(-++kept)!
      if (line.text.length > capacity) {
        line.text = line.text.slice(-capacity)
        this.isCut = true
      }
      capacity -= line.text.length
    }

    for (const line of this.#lines.splice(0, this.#lines.length - kept)) {
      if (this.#unfinished.get(line.task) === line) this.#unfinished.delete(line.task)
      this.isCut = true
    }
  }

  shown(): ShownLine[] {
    const texts = new Map(this.#lines.map(({ task }) => [task, [] as string[]]))
    for (const { task, text } of this.#lines) texts.get(task)!.push(text)

    const spans = new Map([...texts].map(([task, lines]) => [task, spansOf(lines)]))
    return this.#lines.map(({ task, prefix }) => ({ prefix, spans: spans.get(task)!.shift()! }))
  }
}
