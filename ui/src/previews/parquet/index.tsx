/**
 * Parquet as a table. hyparquet decodes the footer and the values, but would read whole column chunks, and rounds
 * decimals and times. So `chunk.ts` finds the pages that the rows need, `page.ts` decodes their beginnings, and
 * `values.ts` writes the values exactly.
 */
import { type FileMetaData, type SchemaTree, parquetMetadata, parquetSchema } from 'hyparquet'
import { assembleColumn } from 'hyparquet/src/assemble.js'
import { DEFAULT_PARSERS } from 'hyparquet/src/convert.js'
import { useMemo } from 'preact/hooks'
import { bytes, count, plural } from '../../format'
import { PAGE_ROWS } from '../../parts/table'
import { GatewayError, type RemoteFile } from '../file'
import { type Cell, MAX_COLUMNS, type RowPage, type Rows, cell, columnsCut } from '../rows'
import { DataTable } from '../table'
import { Chunk } from './chunk'
import { Budget, LimitError, RangeCache, Source } from './source'
import { structLength } from './thrift'
import { cellOf, presenterOf, typeOf } from './values'

const MiB = 1024 * 1024
/** The footer's length, and `PAR1`. */
const TRAILER_BYTES = 8
const MAX_FOOTER_BYTES = 16 * MiB
const MAX_FIELDS_OF_COLUMN = 200
/** For one page of the table. DuckDB writes pages of up to 100 MB. */
const MAX_READ_BYTES = 512 * MiB
const MAX_COLUMN_MEMORY_BYTES = 256 * MiB
const COLUMNS_AT_ONCE = 4

interface Column {
  schema: SchemaTree
  /** The stored columns of its fields: each one's path from the schema's root, and its index in a row group. */
  leaves: { path: SchemaTree[]; index: number }[]
}

interface Footer {
  metadata: FileMetaData
  columns: Column[]
  total: number
}

/** The rows of a page that are in one row group, counted from the group's start. */
interface Part {
  group: number
  start: number
  end: number
}

/** Decoders stumble over damage with errors that say nothing about the file. */
const damageOf = (error: Error) =>
  error instanceof TypeError || error instanceof RangeError ? 'its bytes cannot be decoded' : error.message

async function readFooter(file: RemoteFile, signal: AbortSignal): Promise<Footer> {
  const trailer = await file.read(Math.max(file.size - TRAILER_BYTES, 0), file.size, signal)
  const magic = String.fromCharCode(...trailer.subarray(4))
  if (magic === 'PARE') throw new Error('It is encrypted.')
  if (magic !== 'PAR1') throw new Error('It does not end as Parquet does: it is cut off, or of another format.')

  const length = new DataView(trailer.buffer).getUint32(0, true) + TRAILER_BYTES
  if (length > file.size) throw new Error('Its footer is damaged: it would be longer than the file.')
  if (length > MAX_FOOTER_BYTES)
    throw new Error(`Its footer has ${bytes(length)}; a preview reads at most ${bytes(MAX_FOOTER_BYTES)}.`)

  const footer = await file.read(file.size - length, file.size, signal)
  try {
    if (structLength(footer) === undefined) throw new Error('it ends too early')
    const metadata = parquetMetadata(footer, { geoparquet: false })
    const sizes = metadata.row_groups.map(({ num_rows }) => Number(num_rows))
    if (!sizes.every((size) => Number.isSafeInteger(size) && size >= 0)) throw new Error('a row count is invalid')
    return { metadata, columns: columnsOf(metadata), total: sizes.reduce((sum, size) => sum + size, 0) }
  } catch (error) {
    throw new Error(`Its footer is damaged: ${damageOf(error as Error)}.`, { cause: error })
  }
}

function columnsOf(metadata: FileMetaData): Column[] {
  let index = 0
  function leavesOf(node: SchemaTree, above: SchemaTree[]): Column['leaves'] {
    const path = [...above, node]
    if (typeof node.element.name !== 'string') throw new Error('a field has no name')
    // A variant is shown as it is stored, because its decoder has no limits.
    if (node.element.logical_type?.type === 'VARIANT') delete node.element.logical_type
    return node.children.length ? node.children.flatMap((child) => leavesOf(child, path)) : [{ path, index: index++ }]
  }

  const root = parquetSchema(metadata)
  return root.children.map((schema) => ({ schema, leaves: leavesOf(schema, [root]) }))
}

function partsOf({ row_groups }: FileMetaData, first: number, end: number): Part[] {
  let groupStart = 0
  return row_groups.flatMap(({ num_rows }, group) => {
    const part = { group, start: Math.max(first - groupStart, 0), end: Math.min(end - groupStart, Number(num_rows)) }
    groupStart += Number(num_rows)
    return part.start < part.end ? [part] : []
  })
}

export class ParquetRows implements Rows {
  readonly canSeek = true
  private footer?: Footer
  /** By row group and leaf. They remember where their pages are. */
  private readonly chunks = new Map<string, Chunk>()
  private readonly cache = new RangeCache()

  constructor(private readonly file: RemoteFile) {}

  async page(first: number, signal: AbortSignal): Promise<RowPage> {
    const { metadata, columns, total } = (this.footer ??= await readFooter(this.file, signal))
    const end = Math.min(first + PAGE_ROWS, total)
    const parts = partsOf(metadata, first, end)
    const shown = columns.slice(0, MAX_COLUMNS)
    const rows = Array.from({ length: end - first }, (): Cell[] => [])

    const problems: string[] = []
    const reads = new Budget(MAX_READ_BYTES, 'to be read for one page of the table')
    const waiting = shown.entries()
    const readColumns = async () => {
      for (const [index, column] of waiting) {
        const memory = new Budget(MAX_COLUMN_MEMORY_BYTES, 'of memory')
        const source = new Source(this.file, this.cache, signal, reads, memory)
        const cells = await this.readColumn(metadata, column, parts, source).catch((error: Error) => {
          if (error instanceof GatewayError || signal.aborted) throw error
          const problem = error instanceof LimitError ? 'is not shown' : 'is damaged'
          problems[index] = `The column ${cell(column.schema.element.name).text} ${problem}: ${damageOf(error)}.`
          return []
        })
        rows.forEach((row, number) => (row[index] = cells[number] ?? cell('not read', 'absent')))
      }
    }
    await Promise.all(Array.from({ length: COLUMNS_AT_ONCE }, readColumns))

    const notes = problems.filter(Boolean)
    if (columns.length > shown.length) notes.unshift(columnsCut(columns.length))
    const codec = metadata.row_groups[0]?.columns[0]?.meta_data?.codec
    return {
      columns: shown.map(({ schema }) => ({ name: schema.element.name, type: typeOf(schema) })),
      rows,
      next: end < total ? end : undefined,
      total,
      facts: [plural(metadata.row_groups.length, 'row group'), ...(codec ? [codec.toLowerCase()] : [])],
      notes,
    }
  }

  private async readColumn(metadata: FileMetaData, column: Column, parts: Part[], source: Source): Promise<Cell[]> {
    if (column.leaves.length > MAX_FIELDS_OF_COLUMN)
      throw new LimitError(`it has more than ${count(MAX_FIELDS_OF_COLUMN)} fields`)

    const cells = []
    for (const { group, start, end } of parts) {
      const leaves: Parameters<typeof assembleColumn>[1] = new Map()
      for (const { path, index } of column.leaves) {
        const { element, path: names } = path.at(-1)!
        const key = `${group} ${index}`
        const chunk = this.chunks.get(key) ?? new Chunk(metadata.row_groups[group]?.columns[index], path)
        this.chunks.set(key, chunk)

        const { values, ...levels } = await chunk.read(start, end, source)
        leaves.set(names.join('.'), { skipped: 0, data: [values.map(presenterOf(element))], ...levels })
      }
      cells.push(...assembleColumn(column.schema, leaves, DEFAULT_PARSERS, 0, end - start).map(cellOf))
    }
    return cells
  }
}

export function ParquetTable({ file }: { file: RemoteFile }) {
  const rows = useMemo(() => new ParquetRows(file), [file])
  return <DataTable rows={rows} format="Parquet" />
}
