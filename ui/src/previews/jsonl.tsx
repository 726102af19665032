/** JSON Lines: a column for each key. Values are taken from the text, since `JSON.parse` rounds 64-bit integers. */
import { useMemo } from 'preact/hooks'
import type { RemoteFile } from './file'
import { type Extent, type Format, type Found, RecordRows, firstLine } from './records'
import { type Cell, MAX_COLUMNS, cell, rowsNamed } from './rows'
import { DataTable } from './table'

/** The columns for lines that have no keys. */
const VALUE = Symbol('(value)')
const INVALID = Symbol('(not JSON)')
type Key = string | symbol

const STRING = /"[^"\\]*(?:\\.[^"\\]*)*"/g
const STRING_OR_PUNCTUATION = new RegExp(`${STRING.source}|[[\\]{}:,]`, 'g')

function isJson(line: string): boolean {
  try {
    // Python writes these words, which JSON lacks.
    JSON.parse(line.replace(/NaN|Infinity/g, '0'))
    return true
  } catch {
    return false
  }
}

/** The keys of a valid JSON object, each with the text of its value. */
function* membersOf(object: string): Generator<[string, string]> {
  let depth = 0
  let keyStart = 1
  let colon = 0
  for (const { 0: token, index } of object.matchAll(STRING_OR_PUNCTUATION)) {
    if (depth === 1 && token === ':') colon = index
    if (depth === 1 && colon && (token === ',' || token === '}')) {
      yield [JSON.parse(object.slice(keyStart, colon)) as string, object.slice(colon + 1, index).trim()]
      keyStart = index + 1
    }
    if (token === '{' || token === '[') depth++
    if (token === '}' || token === ']') depth--
  }
}

function cellOf(json: string): Cell {
  if (json === 'null') return cell(json, 'absent')
  if (json.startsWith('"')) return cell(JSON.parse(json) as string)
  if (/^[-\dNI]/.test(json)) return cell(json, 'number')
  // Writers escape what is not ASCII.
  return cell(json.replace(STRING, (string) => JSON.stringify(JSON.parse(string))))
}

export class JsonLines implements Format<string> {
  find(text: string, extent: Extent): Found<string> | undefined {
    const blank = /^\s+/.exec(text)
    return blank ? { length: blank[0].length } : firstLine(text, extent)
  }

  tabulate(lines: string[], first: number) {
    const columns = new Map<Key, number>()
    const invalid: number[] = []
    const repeating = new Set<number>()
    let hasMoreColumns = false

    const rows = lines.map((line, index) => {
      const row: Cell[] = []
      const put = (key: Key, read: () => Cell) => {
        if (!columns.has(key) && columns.size < MAX_COLUMNS) columns.set(key, columns.size)
        const column = columns.get(key)
        if (column === undefined) return void (hasMoreColumns = true)
        if (row[column]) repeating.add(first + index + 1)
        row[column] = read()
      }

      if (!isJson(line)) {
        invalid.push(first + index + 1)
        put(INVALID, () => cell(line))
      } else if (line.startsWith('{')) {
        for (const [key, value] of membersOf(line)) put(key, () => cellOf(value))
      } else {
        put(VALUE, () => cellOf(line.trimEnd()))
      }
      return row
    })

    const notes = []
    if (invalid.length) notes.push(`${rowsNamed(invalid)}: the line is not JSON.`)
    if (repeating.size) notes.push(`${rowsNamed([...repeating])}: a key is repeated; its last value is shown.`)
    if (hasMoreColumns) notes.push(`The first ${MAX_COLUMNS} keys of this page are shown.`)

    const nameOf = (key: Key) => (typeof key === 'string' ? key : (key.description ?? ''))
    return { columns: [...columns.keys()].map((key) => ({ name: nameOf(key) })), rows, facts: [], notes }
  }
}

export function JsonLinesTable({ file }: { file: RemoteFile }) {
  const rows = useMemo(() => new RecordRows(file, new JsonLines()), [file])
  return <DataTable rows={rows} format="JSON Lines" />
}
