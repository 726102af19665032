/** Says why a file cannot be shown, and what was left out of one that can. */
import { FileWarning, Info } from 'lucide-preact'
import type { ComponentChildren } from 'preact'
import { count } from '../format'
import { Loaded, Notice } from '../parts/basics'
import type { Query } from '../state/query'
import type { Reading } from './file'

const MAX_NOTES = 5

export function Notes({ notes }: { notes: string[] }) {
  if (!notes.length) return null
  return (
    <Notice tone="warn" icon={Info}>
      {notes.slice(0, MAX_NOTES).map((note) => (
        <p key={note}>{note}</p>
      ))}
      {notes.length > MAX_NOTES && <p>And {count(notes.length - MAX_NOTES)} more.</p>}
    </Notice>
  )
}

export function Readable<T>({
  query,
  title,
  children,
}: {
  query: Query<Reading<T>>
  /** Stands above the reason why the content cannot be shown. */
  title: string
  children: (value: T) => ComponentChildren
}) {
  return (
    <Loaded query={query}>
      {(reading) =>
        reading.problem === undefined ? (
          children(reading.value)
        ) : (
          <Notice tone="warn" icon={FileWarning} title={title}>
            {reading.problem}
          </Notice>
        )
      }
    </Loaded>
  )
}
