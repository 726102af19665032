/** What a version was made from, directly or not. */
import { IPFSError } from 'ipfs-kit-sdk'
import { Card, Loaded } from '../../parts/basics'
import { PagedTable } from '../../parts/table'
import { useQuery } from '../../state/query'
import { type Source, SourceLink, type Version, readVersion, split } from './links'

/** Each takes a request. */
const MAX_ANCESTORS = 100

interface Ancestor {
  source: Source
  usedBy: Set<string>
  /** Null if it was removed; missing for content that is no version. */
  version?: Version | null
}

async function readSource({ cid, reference }: Source, signal: AbortSignal): Promise<Ancestor['version']> {
  if (!reference) return undefined
  const { kind, name } = split(reference)
  try {
    return await readVersion(kind, name, cid, signal)
  } catch (error) {
    if (error instanceof IPFSError && error.status === 404) return null
    throw error
  }
}

/** The nearest first. */
async function readAncestors(start: Version, signal: AbortSignal): Promise<Ancestor[]> {
  const found = new Map<string, Ancestor>()
  const queue = [start]
  for (const { reference, sources } of queue) {
    for (const source of sources) {
      if (!found.has(source.cid) && found.size < MAX_ANCESTORS) {
        const version = await readSource(source, signal)
        found.set(source.cid, { source, version, usedBy: new Set() })
        if (version) queue.push(version)
      }
      found.get(source.cid)?.usedBy.add(reference)
    }
  }
  return [...found.values()]
}

export function Lineage({ version }: { version: Version }) {
  const query = useQuery((signal) => readAncestors(version, signal), [version.id], { once: true })
  return (
    <Card title="Lineage">
      <Loaded query={query}>
        {(ancestors) => (
          <PagedTable
            rows={ancestors}
            rowKey={({ source }) => source.cid}
            columns={{
              Source: ({ source, version }) =>
                version === null ? `${source.reference} (removed)` : <SourceLink source={source} />,
              'Used by': ({ usedBy }) => [...usedBy].join(', '),
              Message: ({ version }) => version?.message,
            }}
          >
            <p class="muted">
              No sources were recorded. Name them with <code>push --from</code>.
            </p>
          </PagedTable>
        )}
      </Loaded>
      {query.data?.length === MAX_ANCESTORS && <small>Only the nearest {MAX_ANCESTORS} sources are shown.</small>}
    </Card>
  )
}
