/** The rows of a file, a page at a time. */
import { Table2 } from 'lucide-preact'
import { useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks'
import { count, plural } from '../format'
import { Empty } from '../parts/basics'
import { PAGE_ROWS } from '../parts/table'
import { useReading } from './file'
import { Notes, Readable } from './notes'
import { type Cell, MAX_CELL_CHARACTERS, type RowPage, type Rows } from './rows'

/** A cell shows so much until it is expanded. */
const BEGINNING = /^(?:[^\n]{0,120}\n){0,2}[^\n]{0,120}/u
const MAX_NAME_CHARACTERS = 200

export function DataTable({ rows, format }: { rows: Rows; format: string }) {
  // The first rows of the pages that led here.
  const [trail, setTrail] = useState([0])
  const first = trail.at(-1) ?? 0
  const query = useReading(async (signal) => ({ first, ...(await rows.page(first, signal)) }), [first])

  // The last page stays while the next loads, so that the buttons keep their place and the focus.
  const last = useRef(query.data)
  if (query.data) last.current = query.data
  const isBusy = !query.data

  const goBack = () => setTrail(trail.length > 1 ? trail.slice(0, -1) : [Math.max(first - PAGE_ROWS, 0)])
  const goToRow = (event: Event) => {
    event.preventDefault()
    setTrail([Number(new FormData(event.currentTarget as HTMLFormElement).get('row')) - 1])
  }

  return (
    <Readable query={{ ...query, data: last.current }} title={`This file cannot be shown as ${format}`}>
      {(page) => (
        <div class="data">
          <small>{[format, ...sizeOf(page), ...page.facts].join(' · ')}</small>
          <Notes notes={notesOf(page)} />
          {page.columns.length > 0 && <Grid page={page} first={page.first} isBusy={isBusy} />}
          {!page.rows.length && <Empty icon={Table2} title="No rows" />}
          {(page.first > 0 || page.next !== undefined) && (
            <div class="pager">
              <span class="muted" role="status">
                {isBusy ? 'Loading…' : `Rows ${count(page.first + 1)} to ${count(page.first + page.rows.length)}`}
              </span>
              {rows.canSeek && (
                <form onSubmit={goToRow}>
                  <input
                    name="row"
                    type="number"
                    min={1}
                    max={page.total}
                    required
                    aria-label="Go to row"
                    placeholder="Go to row"
                  />
                </form>
              )}
              <button disabled={!first} onClick={goBack}>
                Previous
              </button>
              <button
                disabled={page.next === undefined}
                onClick={() => !isBusy && page.next && setTrail([...trail, page.next])}
              >
                Next
              </button>
            </div>
          )}
        </div>
      )}
    </Readable>
  )
}

function sizeOf({ total, columns }: RowPage): string[] {
  const width = plural(columns.length, 'column')
  return total === undefined ? [width] : [plural(total, 'row'), width]
}

function notesOf({ rows, notes }: RowPage): string[] {
  const cut = rows.flat().filter((cell) => cell?.isCut).length
  const note = `${plural(cut, 'cell')} on this page ${cut === 1 ? 'is' : 'are'} cut`
  return cut ? [...notes, `${note} after ${count(MAX_CELL_CHARACTERS)} characters.`] : notes
}

function Grid({ page, first, isBusy }: { page: RowPage; first: number; isBusy: boolean }) {
  const frame = useRef<HTMLDivElement>(null)
  useLayoutEffect(() => frame.current?.scrollTo({ top: 0 }), [first])

  // The views above poll, and a page has thousands of cells.
  const table = useMemo(() => tableOf(page, first), [page])
  return (
    <div ref={frame} class="scrolls" role="region" aria-label="Rows" aria-busy={isBusy} tabIndex={0}>
      {table}
    </div>
  )
}

function tableOf({ columns, rows }: RowPage, first: number) {
  const alignments = columns.map((_, column) => {
    const values = rows.flatMap((row) => (row[column]?.text && row[column].kind !== 'absent' ? [row[column]] : []))
    return values.length && values.every(({ kind }) => kind === 'number') ? 'right' : undefined
  })
  const shortened = (name: string) =>
    name.length > MAX_NAME_CHARACTERS ? `${name.slice(0, MAX_NAME_CHARACTERS)}…` : name

  return (
    <table>
      <thead>
        <tr>
          <th data-align="right">Row</th>
          {columns.map(({ name, type }, column) => (
            <th key={column} data-align={alignments[column]} title={shortened(`${name} ${type ?? ''}`.trim())}>
              {name.trim() ? <div>{shortened(name)}</div> : <div class="absent">no name</div>}
              {type && <small>{shortened(type)}</small>}
            </th>
          ))}
        </tr>
      </thead>
      <tbody>
        {rows.map((row, index) => (
          <tr key={first + index}>
            <th scope="row" data-align="right">
              {count(first + index + 1)}
            </th>
            {alignments.map((alignment, column) => (
              <td key={column} data-align={alignment}>
                {row[column] && <Value cell={row[column]} />}
              </td>
            ))}
          </tr>
        ))}
      </tbody>
    </table>
  )
}

function Value({ cell: { text, kind, isCut } }: { cell: Cell }) {
  const [isExpanded, setExpanded] = useState(false)
  const beginning = BEGINNING.exec(text)?.[0] ?? ''
  if (beginning === text) return <div class={kind}>{text}</div>
  return (
    <div>
      {isExpanded ? text : beginning}
      {(isCut || !isExpanded) && '…'}
      <button onClick={() => setExpanded(!isExpanded)}>{isExpanded ? 'less' : 'more'}</button>
    </div>
  )
}
