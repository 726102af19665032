/** CSV and TSV, as programs and spreadsheets write them. The first row names the columns; values stay as written. */
import { type Parsed, Parser } from 'papaparse'
import { useMemo } from 'preact/hooks'
import { plural } from '../format'
import type { RemoteFile } from './file'
import { type Extent, type Format, type Found, RecordRows, firstLine } from './records'
import { MAX_COLUMNS, cell, columnsCut, rowsNamed } from './rows'
import { DataTable } from './table'

/** With their names. Of those that fit equally well, the first is the least likely within a value. */
const DELIMITERS: Record<string, string> = { '\t': 'tabs', ';': 'semicolons', ',': 'commas', '|': 'bars' }
const SAMPLE_ROWS = 30

interface Row {
  /** Those that are shown. */
  values: string[]
  width: number
  /** `stray` quotes are read as text. `joining` ones make one row of lines that may be meant as several. */
  quotes?: 'stray' | 'joining'
}

const QUOTE_NOTES = {
  stray: 'a quote is not closed at the end of its cell, so the quotes of that line were read as text.',
  joining: 'quotes join several lines into one row. View the file as text to see its lines.',
}

function parse(text: string, delimiter: string, rows: number, extent: Extent): Parsed {
  return new Parser({ delimiter, newline: '\n', preview: rows, fastMode: false }).parse(text, 0, extent !== 'all')
}

/**
 * The delimiter that splits the most rows like the header, or else the most rows alike.
 * Papa Parse's own guess takes decimal commas for delimiters when a title or a short row comes first.
 */
function guessDelimiter(text: string, extent: Extent): string | undefined {
  let best: { delimiter?: string; score: number } = { score: 0 }
  for (const delimiter of Object.keys(DELIMITERS)) {
    const widths = parse(text, delimiter, SAMPLE_ROWS, extent).data.map((row) => row.length)
    const rowsOf = (width: number) => (width > 1 ? widths.filter((other) => other === width).length : 0)
    const score = Math.max(rowsOf(widths[0] ?? 0), ...widths.map((width) => rowsOf(width) / 2))
    // The bars or semicolons in some values of a single column are no delimiters.
    const isCommon = (widths[0] ?? 0) > 1 || 4 * score > widths.length
    if (isCommon && score > best.score) best = { delimiter, score }
  }
  return best.delimiter
}

const isNumber = (value: string) => /^[-+]?\d[\d.,]{0,40}(e[-+]?\d+)?$/i.test(value)

export class Csv implements Format<Row> {
  private delimiter?: string
  private header?: Row
  /** Whether a row so far has shown that the file's writer does not escape quotes. */
  private hasStrayQuotes = false

  find(text: string, extent: Extent): Found<Row> | undefined {
    // In a single column, a blank line is a row without a value.
    const blank = this.header?.width === 1 ? undefined : /^\n+/.exec(text)
    if (blank) return { length: blank[0].length }

    // Excel's way to name the delimiter.
    const named = this.delimiter ? undefined : /^"?sep=([^"\n])(?:"|\1*)\n/i.exec(text)
    if (named) {
      this.delimiter = named[1]
      return { length: named[0].length }
    }

    const delimiter = this.delimiter ?? guessDelimiter(text, extent) ?? ','
    const found = this.findRow(text, delimiter, extent)
    if (!found || this.header) return found

    this.delimiter = delimiter
    this.header = found.record
    return { length: found.length }
  }

  tabulate(records: Row[], first: number) {
    const { header, delimiter = ',' } = this
    const named = header?.width ?? 0
    const width = Math.max(named, ...records.map((row) => row.width))
    const numbersOf = (test: (row: Row) => boolean) =>
      records.flatMap((row, index) => (test(row) ? [first + index + 1] : []))

    const notes = []
    const uneven = numbersOf((row) => row.width !== named)
    if (uneven.length) notes.push(`${rowsNamed(uneven)}: not the ${plural(named, 'cell')} that the first line has.`)
    if (header?.quotes) notes.push(`The first line: ${QUOTE_NOTES[header.quotes]}`)
    for (const [quotes, note] of Object.entries(QUOTE_NOTES)) {
      const numbers = numbersOf((row) => row.quotes === quotes)
      if (numbers.length) notes.push(`${rowsNamed(numbers)}: ${note}`)
    }
    if (width > MAX_COLUMNS) notes.push(columnsCut(width))

    return {
      columns: Array.from({ length: Math.min(width, MAX_COLUMNS) }, (_, index) => ({
        name: header?.values[index] ?? '',
      })),
      rows: records.map(({ values }) => values.map((value) => cell(value, isNumber(value) ? 'number' : undefined))),
      facts: width > 1 ? [`separated by ${DELIMITERS[delimiter] ?? `“${delimiter}”`}`] : [],
      notes,
    }
  }

  private findRow(text: string, delimiter: string, extent: Extent): Required<Found<Row>> | undefined {
    const row = (values: string[], quotes?: Row['quotes']): Row => ({
      values: values.slice(0, MAX_COLUMNS),
      width: values.length,
      quotes,
    })

    const { data, errors, meta } = parse(text, delimiter, 1, extent)
    const [values] = data
    if (!values && extent === 'part') return undefined

    if (values && !errors.length) {
      const length = meta.cursor
      const lines = text.slice(0, length).replace(/\n$/, '').split('\n')
      if (lines.length === 1) return { record: row(values), length }

      // Two stray quotes look like one cell with line breaks. It takes both signs to read them as text.
      const width = this.header?.width ?? values.length
      const looksLikeRows = lines.every((line) => !line || line.split(delimiter).length === width)
      if (!looksLikeRows && !this.hasStrayQuotes) return { record: row(values), length }
      if (!looksLikeRows || !this.hasStrayQuotes) return { record: row(values, 'joining'), length }
    }

    // A stray quote would swallow the lines that follow.
    this.hasStrayQuotes = true
    const line = firstLine(text, extent)
    return line && { record: row(line.record.split(delimiter), 'stray'), length: line.length }
  }
}

export function CsvTable({ file }: { file: RemoteFile }) {
  const rows = useMemo(() => new RecordRows(file, new Csv()), [file])
  return <DataTable rows={rows} format="CSV" />
}
