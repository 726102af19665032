/** Tables and their pages. On a phone each row becomes a block. */
import type { ComponentChildren } from 'preact'
import { useState } from 'preact/hooks'

export const PAGE_ROWS = 50

interface TableProps<T> {
  rows: T[]
  rowKey: (row: T) => string | number
  /** The cell of each column, by its title; false leaves it out. */
  columns: Record<string, false | ((row: T) => ComponentChildren)>
  /** Shown when there are no rows. */
  children?: ComponentChildren
}

export function Table<T>({ rows, rowKey, columns, children }: TableProps<T>) {
  if (!rows.length) return <>{children}</>
  const shown = Object.entries(columns).flatMap(([title, cell]) => (cell ? [{ title, cell }] : []))
  return (
    <table>
      <thead>
        <tr>
          {shown.map(({ title }) => (
            <th key={title} data-title={title}>
              {title}
            </th>
          ))}
        </tr>
      </thead>
      <tbody>
        {rows.map((row) => (
          <tr key={rowKey(row)}>
            {shown.map(({ title, cell }) => (
              <td key={title} data-title={title}>
                <div>{cell(row)}</div>
              </td>
            ))}
          </tr>
        ))}
      </tbody>
    </table>
  )
}

/** The cursors that led to the current page. A change of `filters` returns to the first. */
export function usePages<Cursor>(...filters: unknown[]) {
  const key = JSON.stringify(filters)
  const [state, setState] = useState({ key, trail: [] as Cursor[] })
  const trail = state.key === key ? state.trail : []
  return { trail, after: trail.at(-1), setTrail: (trail: Cursor[]) => setState({ key, trail }) }
}

export function Pager<Cursor>({
  pages: { trail, setTrail },
  next,
}: {
  pages: ReturnType<typeof usePages<Cursor>>
  next?: Cursor | null
}) {
  if (!trail.length && next == null) return null
  return (
    <div class="pager">
      <span class="muted">Page {trail.length + 1}</span>
      <button disabled={!trail.length} onClick={() => setTrail(trail.slice(0, -1))}>
        Previous
      </button>
      <button disabled={next == null} onClick={() => next != null && setTrail([...trail, next])}>
        Next
      </button>
    </div>
  )
}

/** For rows that the API sends all at once. */
export function PagedTable<T>({ rows, ...table }: TableProps<T>) {
  const pages = usePages<number>()
  const first = pages.after ?? 0
  const end = first + PAGE_ROWS
  return (
    <>
      <Table rows={rows.slice(first, end)} {...table} />
      <Pager pages={pages} next={end < rows.length ? end : null} />
    </>
  )
}
