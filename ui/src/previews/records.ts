/** Pages of a text file whose records can only be found by reading it from its start. */
import { bytes, count } from '../format'
import { PAGE_ROWS } from '../parts/table'
import type { RemoteFile } from './file'
import type { RowPage, Rows } from './rows'
import { TextReader } from './text'

const PIECE_BYTES = 64 * 1024
const MAX_RECORD_CHARACTERS = 4 * 1024 * 1024
/** A page of long records ends early. */
const MAX_PAGE_CHARACTERS = 8 * 1024 * 1024

export interface Found<Item> {
  /** Missing for text that is no row, such as blank lines. */
  record?: Item
  /** The characters that it takes, with its line break. */
  length: number
}

/** How much of the rest of the file a text is: all of it, as much as a record may take, or less. */
export type Extent = 'all' | 'limit' | 'part'

export interface Format<Item> {
  /** Finds the record at the start of `text`. Nothing if it continues beyond. */
  find(text: string, extent: Extent): Found<Item> | undefined
  /** `first` is the index of the first of the records. */
  tabulate(records: Item[], first: number): Pick<RowPage, 'columns' | 'rows' | 'facts' | 'notes'>
}

export class RecordRows<Item> implements Rows {
  readonly canSeek = false
  private readonly reader: TextReader
  /** By their first rows. */
  private readonly pages = new Map<number, RowPage>()
  /** Text that was read and not yet parsed. */
  private text = ''
  /** The page in progress, which outlasts a failed request. */
  private records: Item[] = []
  private characters = 0

  constructor(
    file: RemoteFile,
    private readonly format: Format<Item>,
  ) {
    this.reader = new TextReader(file)
  }

  async page(first: number, signal: AbortSignal): Promise<RowPage> {
    const known = this.pages.get(first)
    if (known) return known

    const obstacle = await this.fill(signal)
    const end = first + this.records.length
    const isLast = this.reader.isAtEnd && !this.text
    const page: RowPage = this.format.tabulate(this.records, first)
    if (obstacle && !end) throw new Error(`It has ${obstacle}.`)

    if (obstacle) page.notes.unshift(`The preview ends: after row ${count(end)} the file has ${obstacle}.`)
    else if (isLast) page.total = end
    else page.next = end
    if (this.reader.encoding) page.facts.push(this.reader.encoding)

    this.pages.set(first, page)
    this.records = []
    this.characters = 0
    return page
  }

  /** Collects the records of a page. Returns what keeps it from reading on, if anything. */
  private async fill(signal: AbortSignal): Promise<string | undefined> {
    while (this.text || !this.reader.isAtEnd) {
      const isAtLimit = this.text.length >= MAX_RECORD_CHARACTERS
      const extent = this.reader.isAtEnd ? 'all' : isAtLimit ? 'limit' : 'part'
      const found = this.text ? this.format.find(this.text, extent) : undefined
      const isFirst = !this.pages.size && !this.characters
      if (isFirst && this.text.slice(0, found?.length).includes('\0')) return 'bytes that are not text'

      // Blank lines at the end of the file must not make an empty page.
      const isFull = this.records.length === PAGE_ROWS || this.characters > MAX_PAGE_CHARACTERS
      if (isFull && this.records.length && (found?.record !== undefined || isAtLimit)) return undefined
      if (this.characters > 2 * MAX_PAGE_CHARACTERS) return `more than ${bytes(MAX_PAGE_CHARACTERS)} of blank lines`

      if (found) {
        if (found.record !== undefined) this.records.push(found.record)
        this.characters += found.length
        this.text = this.text.slice(found.length)
      } else if (isAtLimit) {
        return `a line of more than ${bytes(MAX_RECORD_CHARACTERS)}`
      } else {
        // Doubling keeps a long record from being parsed many times.
        const length = Math.min(this.text.length, MAX_RECORD_CHARACTERS - this.text.length)
        this.text += await this.reader.read(Math.max(length, PIECE_BYTES), signal)
      }
    }
    return undefined
  }
}

/** The first line of `text`, if it is complete. */
export function firstLine(text: string, extent: Extent): Required<Found<string>> | undefined {
  const end = text.indexOf('\n')
  if (end >= 0) return { record: text.slice(0, end), length: end + 1 }
  return extent === 'all' ? { record: text, length: text.length } : undefined
}
