/** Decodes as much of a page's beginning as some rows need. A page can hold a whole row group of a column. */
import type { ColumnMetaData, DataReader, Encoding, PageHeader, SchemaElement, SchemaTree } from 'hyparquet'
import { DEFAULT_PARSERS } from 'hyparquet/src/convert.js'
import { readDataPage } from 'hyparquet/src/datapage.js'
import { deltaBinaryUnpack } from 'hyparquet/src/delta.js'
import { readRleBitPackedHybrid } from 'hyparquet/src/encoding.js'
import { readPlain } from 'hyparquet/src/plain.js'
import { getMaxDefinitionLevel, getMaxRepetitionLevel } from 'hyparquet/src/schema.js'
import { GatewayError } from '../file'
import { ZSTD_BLOCK_BYTES, canStopEarly, decompress } from './codecs'
import { LimitError, type Source } from './source'

/** About what a decoded value takes in memory. */
export const VALUE_BYTES = 128
const FIRST_BEGINNING_BYTES = ZSTD_BLOCK_BYTES
/** Levels are kept in bytes. */
const MAX_DEPTH = 255

/** A page's header, and where its body is in the file. */
export interface Page {
  header: PageHeader
  start: number
  end: number
}

/** A stored column. */
export interface Leaf {
  element: SchemaElement
  codec: ColumnMetaData['codec']
  maxDefinition: number
  maxRepetition: number
}

/** An entry is a value, a null or an empty list; its two levels tell which, and whether it begins a row. */
export interface Entries {
  /** Empty if the column has no nulls. */
  definitionLevels: Uint8Array
  /** Empty if the column has no lists. */
  repetitionLevels: Uint8Array
  values: unknown[]
}

/** `valuesStart` is an offset in the decompressed page. */
type Levels = Omit<Entries, 'values'> & { valuesStart: number }

export function leafOf(path: SchemaTree[], codec: Leaf['codec']): Leaf {
  if (path.length > MAX_DEPTH) throw new LimitError('its fields are nested too deeply')
  const { element } = path.at(-1)!
  return { element, codec, maxDefinition: getMaxDefinitionLevel(path), maxRepetition: getMaxRepetitionLevel(path) }
}

const readerOf = (data: Uint8Array): DataReader => ({
  view: new DataView(data.buffer, data.byteOffset, data.length),
  offset: 0,
})

function countOf(levels: Uint8Array, level: number): number {
  let count = 0
  for (let index = 0; index < levels.length; index++) if (levels[index] === level) count++
  return count
}

export class PageDecoder {
  private readonly entryCount: number
  private readonly encoding?: Encoding
  /** Pages of version 2 keep their levels before the compressed part. */
  private readonly levelBytes: number
  private beginning?: Uint8Array
  private decodedLevels?: Promise<Levels>

  constructor(
    readonly page: Page,
    private readonly leaf: Leaf,
    private readonly source: Source,
  ) {
    const { data_page_header, data_page_header_v2: v2, dictionary_page_header } = page.header
    const details = data_page_header ?? v2 ?? dictionary_page_header
    if (!details || !(details.num_values >= 0)) throw new Error('a page’s header is incomplete')

    this.entryCount = details.num_values
    this.encoding = details.encoding
    this.levelBytes = v2 ? v2.repetition_levels_byte_length + v2.definition_levels_byte_length : 0
  }

  /** The number of rows that begin in the page. */
  async rows(): Promise<number> {
    if (!this.leaf.maxRepetition) return this.entryCount
    const stated = this.page.header.data_page_header_v2?.num_rows
    return stated ?? countOf((await this.levels()).repetitionLevels, 0)
  }

  /** The entries of the rows from `start` up to `end`. Row 0 is the first that begins here, and -1 its predecessor. */
  async entries(start: number, end: number, dictionary?: Page): Promise<Entries> {
    const { definitionLevels, repetitionLevels, valuesStart } = await this.levels()
    const { maxDefinition, maxRepetition } = this.leaf

    const entryOf = (row: number) => {
      if (!maxRepetition || row < 0) return Math.min(Math.max(row, 0), this.entryCount)
      const entry = repetitionLevels.findIndex((level) => level === 0 && row-- === 0)
      return entry < 0 ? this.entryCount : entry
    }
    const valuesBefore = (entry: number) =>
      maxDefinition ? countOf(definitionLevels.subarray(0, entry), maxDefinition) : entry

    const from = entryOf(start)
    const to = entryOf(end)
    const wanted = { start: valuesBefore(from), end: valuesBefore(to), all: () => valuesBefore(this.entryCount) }
    return {
      definitionLevels: definitionLevels.subarray(from, to),
      repetitionLevels: repetitionLevels.subarray(from, to),
      values: wanted.start < wanted.end ? await this.values(valuesStart, wanted, dictionary) : [],
    }
  }

  private levels(): Promise<Levels> {
    return (this.decodedLevels ??= this.readLevels())
  }

  private async readLevels(): Promise<Levels> {
    const { maxRepetition, maxDefinition } = this.leaf
    const v2 = this.page.header.data_page_header_v2
    const read = (reader: DataReader, max: number, length?: number) => {
      const levels = new Uint8Array(max ? this.entryCount : 0)
      if (max) readRleBitPackedHybrid(reader, 32 - Math.clz32(max), levels, length)
      else reader.offset += length ?? 0
      return levels
    }
    const readBoth = (reader: DataReader) => ({
      repetitionLevels: read(reader, maxRepetition, v2?.repetition_levels_byte_length),
      definitionLevels: read(reader, maxDefinition, v2?.definition_levels_byte_length),
      valuesStart: v2 ? 0 : reader.offset,
    })

    if (maxDefinition) this.source.memory.spend(2 * this.entryCount)
    if (v2) return readBoth(readerOf(await this.source.read(this.page.start, this.levelBytes)))
    return this.decodeBeginning(0, readBoth)
  }

  private async values(offset: number, wanted: { start: number; end: number; all: () => number }, dictionary?: Page) {
    const { encoding } = this
    const slice = (values: ArrayLike<unknown>) =>
      Array.from({ length: wanted.end - wanted.start }, (_, index) => values[wanted.start + index])

    this.source.memory.spend(VALUE_BYTES * (wanted.end - wanted.start))
    if (encoding === 'PLAIN') return slice(await this.plain(offset, wanted.end))
    if (encoding !== 'PLAIN_DICTIONARY' && encoding !== 'RLE_DICTIONARY' && encoding !== 'RLE')
      return slice(await this.whole(offset, wanted.all()))

    // hyparquet's own arrays would grow to whatever length a run claims.
    this.source.memory.spend(4 * wanted.end)
    const numbers = new Uint32Array(wanted.end)
    await this.decodeBeginning(offset, (reader) => {
      if (encoding === 'RLE') return readRleBitPackedHybrid(reader, 1, numbers)
      const width = reader.view.getUint8(reader.offset++)
      if (width) readRleBitPackedHybrid(reader, width, numbers, 0)
    })
    const indices = Array.from(numbers.subarray(wanted.start))
    if (encoding === 'RLE') return indices.map(Boolean)

    if (!dictionary) throw new Error('its dictionary is missing')
    const words = new PageDecoder(dictionary, this.leaf, this.source)
    const needed = indices.reduce((most, index) => Math.max(most, index + 1), 0)
    if (needed > words.entryCount) throw new Error('a value is not in its dictionary')
    const values = await words.plain(0, needed)
    return indices.map((index) => values[index])
  }

  /** The first `count` values. */
  private plain(offset: number, count: number): Promise<ArrayLike<unknown>> {
    const { type, type_length } = this.leaf.element
    if (type_length !== undefined && type_length < 0) throw new Error('its values have a negative length')

    // Numbers stay in the page's buffer, or in a copy of it.
    const isNumber = ['INT32', 'INT64', 'FLOAT', 'DOUBLE'].includes(type!)
    if (!isNumber) this.source.memory.spend(count * VALUE_BYTES)
    else if (4 * count > this.page.header.uncompressed_page_size) throw new Error('a page is too short for its values')
    return this.decodeBeginning(offset, (reader) => readPlain(reader, type!, count, type_length))
  }

  /** All values of an encoding that cannot stop early. */
  private async whole(offset: number, count: number): Promise<ArrayLike<unknown>> {
    const { element, codec } = this.leaf
    const { memory } = this.source
    memory.spend(count * (VALUE_BYTES + Math.max(element.type_length ?? 0, 0)))
    const data = (await this.decompressed(Infinity)).subarray(offset)

    // Each value repeats a part of the one before, so they can take far more than the page.
    if (this.encoding === 'DELTA_BYTE_ARRAY') {
      const reader = readerOf(data)
      for (const lengths of [new Int32Array(count), new Int32Array(count)]) {
        deltaBinaryUnpack(reader, count, lengths)
        for (const length of lengths) memory.spend(length)
      }
    }

    // With an empty path, hyparquet expects no levels before the values.
    const header = { ...this.page.header.data_page_header!, num_values: count, encoding: this.encoding! }
    const column = { type: element.type!, element, codec, schemaPath: [], pathInSchema: [], parsers: DEFAULT_PARSERS }
    return readDataPage(data, header, column).dataPage
  }

  /** Tries `decode` on ever longer beginnings of the page, since only decoding tells how many bytes it needs. */
  private async decodeBeginning<T>(offset: number, decode: (reader: DataReader) => T): Promise<T> {
    const size = this.page.header.uncompressed_page_size - this.levelBytes
    for (let length = FIRST_BEGINNING_BYTES; ; length *= 4) {
      try {
        return decode({ ...readerOf(await this.decompressed(length)), offset })
      } catch (error) {
        if (error instanceof LimitError || error instanceof GatewayError || !(length < size)) throw error
      }
    }
  }

  /** About the first `length` bytes, in a buffer that ends with them: hyparquet notices only the end of a buffer. */
  private async decompressed(length: number): Promise<Uint8Array> {
    const { header, start, end } = this.page
    const size = header.uncompressed_page_size - this.levelBytes
    const stored = end - start - this.levelBytes
    const codec = header.data_page_header_v2?.is_compressed === false ? 'UNCOMPRESSED' : this.leaf.codec

    const wanted = canStopEarly(codec) ? Math.min(length, size) : size
    if (this.beginning && this.beginning.length >= wanted) return this.beginning
    this.source.memory.spend(wanted)

    // The beginning may compress worse than the whole.
    const share = wanted === size ? 1 : Math.min((1.25 * wanted) / size, 1)
    const input = await this.source.read(start + this.levelBytes, Math.ceil(stored * share))
    const output = await decompress(codec, input, wanted, wanted === size)
    if (wanted === size && output.length !== size) throw new Error('a page does not have the size that it states')
    return (this.beginning = output)
  }
}
