/** In place of a name or a version that the registry lacks: why, and how to restore it. */
import { IPFSError } from 'ipfs-kit-sdk'
import type { ComponentChildren } from 'preact'
import { reason, shellWord } from '../../format'
import { Loaded, Notice, Snippet } from '../../parts/basics'
import { API_OPTION, TokenNote } from '../../parts/command'
import { type Query, useQuery } from '../../state/query'
import { api } from '../../state/session'
import { type Kind, POLLING } from './links'

const MAX_NAMED_VERSIONS = 10

const isNotFound = (error: unknown): error is IPFSError => error instanceof IPFSError && error.kind === 'not_found'

/** A query keeps its last value after a failure, which must not be shown once it is removed. */
export const existing = <T,>({ data, error }: Query<T>) => (isNotFound(error) ? undefined : data)

function Missing({ kind, name, error }: { kind: Kind; name: string; error: IPFSError }) {
  const list = useQuery(
    (signal) => api.call('GET /api/v2/registry/removed', { query: { kind }, signal }),
    [kind],
    POLLING,
  )
  const removed =
    list.data?.removed.filter((version) => version.name === name).map(({ version }) => `@${version}`) ?? []

  // Links have a version's id, which the list lacks. Only the message tells its number.
  const selector = /(@\d+) was removed/.exec(error.message)?.[1]
  const title = selector ? `${name}${selector} was removed` : reason(error)
  const isRestorable = selector ? removed.includes(selector) : removed.length > 0
  const named = removed.slice(0, MAX_NAMED_VERSIONS).join(', ') + (removed.length > MAX_NAMED_VERSIONS ? ', …' : '')
  return (
    <Notice tone="warn" title={title}>
      {isRestorable && (
        <div class="field">
          {selector
            ? 'This command restores it, while its files last:'
            : `Removed: ${named}. This command restores those that were removed last, while their files last:`}
          <Snippet text={`ipfs-kit ${kind} restore ${shellWord(name + (selector ?? ''))} ${API_OPTION}`} />
          <TokenNote scopes={['write']} />
        </div>
      )}
    </Notice>
  )
}

interface Props<T> {
  kind: Kind
  name: string
  query: Query<T>
  children: (data: T) => ComponentChildren
}

/** As `Loaded`, for a query of a name or of one of its versions. */
export function LoadedOrMissing<T>({ kind, name, query, children }: Props<T>) {
  if (isNotFound(query.error)) return <Missing kind={kind} name={name} error={query.error} />
  return <Loaded query={query}>{children}</Loaded>
}
