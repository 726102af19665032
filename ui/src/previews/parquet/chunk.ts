/** One stored column of one row group. Its pages are found by their headers, since many files have no index. */
import type { ColumnChunk, ColumnMetaData, SchemaTree } from 'hyparquet'
import { parquetHeader } from 'hyparquet/src/column.js'
import { bytes } from '../../format'
import { type Entries, type Leaf, type Page, PageDecoder, VALUE_BYTES, leafOf } from './page'
import { LimitError, type Source } from './source'
import { structLength } from './thrift'

const USUAL_HEADER_BYTES = 256
/** A header may hold the least and the greatest value of its page. */
const MAX_HEADER_BYTES = 16 * 1024 * 1024

/** A data page, with the number of rows that begin in it. */
type DataPage = Page & { rows: number }

async function readHeader(start: number, chunkEnd: number, source: Source): Promise<Page> {
  for (let length = USUAL_HEADER_BYTES; length <= MAX_HEADER_BYTES; length *= 16) {
    const data = await source.read(start, Math.min(length, chunkEnd - start))
    const headerLength = structLength(data)
    if (headerLength === undefined && data.length < length) throw new Error('a page’s header is cut off')
    if (headerLength === undefined) continue

    const header = parquetHeader({ view: new DataView(data.buffer, data.byteOffset, headerLength), offset: 0 })
    const end = start + headerLength + header.compressed_page_size
    const hasSizes = header.compressed_page_size >= 0 && header.uncompressed_page_size >= 0
    if (!hasSizes || end > chunkEnd) throw new Error('a page has an invalid size')

    // They would keep the bytes that were read in memory.
    delete header.data_page_header?.statistics
    delete header.data_page_header_v2?.statistics
    return { header, start: start + headerLength, end }
  }
  throw new LimitError(`a page’s header has more than ${bytes(MAX_HEADER_BYTES)}`)
}

export class Chunk {
  private readonly leaf: Leaf
  private readonly end: number
  /** Where the next header is that has not been read. */
  private offset: number
  private dictionary?: Page
  private readonly pages: DataPage[] = []

  constructor(chunk: ColumnChunk | undefined, path: SchemaTree[]) {
    const metadata: ColumnMetaData | undefined = chunk?.meta_data
    if (chunk?.crypto_metadata) throw new LimitError('it is encrypted')
    if (chunk?.file_path) throw new LimitError('its values are in another file')
    if (!metadata) throw new Error('the footer does not say where it is')

    this.leaf = leafOf(path, metadata.codec)
    this.offset = Number(metadata.dictionary_page_offset || metadata.data_page_offset)
    this.end = this.offset + Number(metadata.total_compressed_size)
  }

  /** The entries of the rows from `start` up to `end`. */
  async read(start: number, end: number, source: Source): Promise<Entries> {
    const parts: Entries[] = []

    // Counting a page's rows may decode its levels, which its entries need again.
    let last: PageDecoder | undefined
    const decoderOf = (page: Page) =>
      last?.page.start === page.start ? last : (last = new PageDecoder(page, this.leaf, source))

    let begun = 0
    for (let index = 0; begun < end || (begun === end && this.mayContinue(index - 1)); index++) {
      const page = await this.page(index, source, decoderOf)
      if (!page && begun < end) throw new Error('it has fewer rows than its row group')
      if (!page) break

      // The page after the last row is read only for the rest of that row.
      if (begun + page.rows > start)
        parts.push(await decoderOf(page).entries(start - begun, end - begun, this.dictionary))
      begun += page.rows
    }

    return {
      values: parts.flatMap(({ values }) => values),
      definitionLevels: joined(parts.map(({ definitionLevels }) => definitionLevels)),
      repetitionLevels: joined(parts.map(({ repetitionLevels }) => repetitionLevels)),
    }
  }

  /** Whether the last row of a page may continue in the next, as lists do in pages of version 1. */
  private mayContinue(index: number): boolean {
    return this.leaf.maxRepetition > 0 && this.pages[index]?.header.type === 'DATA_PAGE'
  }

  private async page(
    index: number,
    source: Source,
    decoderOf: (page: Page) => PageDecoder,
  ): Promise<DataPage | undefined> {
    while (index >= this.pages.length && this.offset < this.end) {
      const { offset } = this
      source.memory.spend(4 * VALUE_BYTES)
      const page = await readHeader(offset, this.end, source)
      const isData = page.header.type === 'DATA_PAGE' || page.header.type === 'DATA_PAGE_V2'
      const rows = isData ? await decoderOf(page).rows() : 0

      // The reader of an abandoned page of the table may have got here first.
      if (this.offset !== offset) continue
      if (isData) this.pages.push({ ...page, rows })
      else if (page.header.type === 'DICTIONARY_PAGE') this.dictionary = page
      else if (page.header.type !== 'INDEX_PAGE') throw new Error('a page has an unknown type')
      this.offset = page.end
    }
    return this.pages[index]
  }
}

function joined(parts: Uint8Array[]): Uint8Array {
  const all = new Uint8Array(parts.reduce((sum, { length }) => sum + length, 0))
  let offset = 0
  for (const part of parts) {
    all.set(part, offset)
    offset += part.length
  }
  return all
}
