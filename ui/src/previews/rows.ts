/** What the readers of CSV, JSON Lines and Parquet give to `table.tsx`. */
import { count } from '../format'

export const MAX_COLUMNS = 100
export const MAX_CELL_CHARACTERS = 2000

export interface Cell {
  text: string
  /** `absent` marks a text that stands for no value, such as `null`. */
  kind?: 'number' | 'absent'
  isCut?: boolean
}

export interface Column {
  name: string
  type?: string
}

export interface RowPage {
  columns: Column[]
  /** A row may end before the last column. */
  rows: (Cell | undefined)[][]
  /** The index of the row that begins the next page. */
  next?: number
  /** The rows of the whole file, if known. */
  total?: number
  /** How the file was read, such as its encoding. */
  facts: string[]
  /** What is damaged or left out. */
  notes: string[]
}

export interface Rows {
  /** Whether `page` takes any row, and not only 0 and the `next` of a page. */
  canSeek: boolean
  page(first: number, signal: AbortSignal): Promise<RowPage>
}

export function cell(text: string, kind?: Cell['kind']): Cell {
  // A browser would hide NUL.
  const shown = text.slice(0, MAX_CELL_CHARACTERS).replaceAll('\0', '␀')
  return { text: shown, kind, isCut: shown.length < text.length }
}

export const columnsCut = (all: number) => `The first ${MAX_COLUMNS} of ${count(all)} columns are shown.`

/** Names the rows that a note is about, by their numbers. */
export function rowsNamed([first = 0, ...others]: number[]): string {
  return others.length ? `Row ${count(first)} and ${others.length} more on this page` : `Row ${count(first)}`
}
