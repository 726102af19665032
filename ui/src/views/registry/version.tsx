/** One version: its metrics, its parameters, and what it was made from, directly or not. */
import { IPFSError } from 'ipfs-kit-sdk'
import { FolderOpen } from 'lucide-preact'
import { date } from '../../format'
import { Card, Heading, Id, Loaded, Snippet } from '../../parts/basics'
import { PagedTable } from '../../parts/table'
import { useLive } from '../../state/live'
import { useQuery } from '../../state/query'
import { contentHref, href } from '../../state/route'
import { api } from '../../state/session'
import { type Kind, POLLING, type Source, SourceLink, type Version, chips, notices, split, valuesOf } from './links'

/** Each takes a request. */
const MAX_ANCESTORS = 100

interface Ancestor {
  source: Source
  usedBy: Set<string>
  /** Null if it was removed; missing for content that is no version. */
  version?: Version | null
}

const readVersion = (kind: Kind, name: string, id: string, signal: AbortSignal) =>
  api.call('GET /api/v2/registry/version', { query: { kind, arg: `${name}@${id}` }, signal })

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

function Lineage({ version }: { version: Version }) {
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

function Values({ title, values }: { title: string; values: unknown }) {
  const rows = [...valuesOf(values)]
  if (!rows.length) return null
  return (
    <Card title={title}>
      <PagedTable
        rows={rows}
        rowKey={([name]) => name}
        columns={{ Name: ([name]) => name, Value: ([, value]) => value }}
      />
    </Card>
  )
}

export function VersionPage({ kind, name, id }: { kind: Kind; name: string; id: string }) {
  const { nameOf } = useLive()
  const query = useQuery((signal) => readVersion(kind, name, id, signal), [kind, name, id], POLLING)
  const title = query.data ? `${query.data.name}@${query.data.version}` : name
  return (
    <>
      <Heading
        title={title}
        about={
          <>
            <a href={href('registry', { kind, name })}>All versions</a> / <Id id={id} />
          </>
        }
      >
        {query.data && (
          <a class="button" href={contentHref(query.data.cid, title)}>
            <FolderOpen />
            Browse
          </a>
        )}
      </Heading>
      <Loaded query={query}>
        {(version) => (
          <>
            {notices(version.warnings)}
            <Card title="About" aside={<div>{chips(version.aliases)}</div>}>
              {version.message && <p>{version.message}</p>}
              <p class="muted">
                Pushed by {nameOf(version.author)} on {date(version.created_ms)}
              </p>
              <Snippet text={`ipfs-kit ${kind} pull ${title}`} />
            </Card>
            <Values title="Metrics" values={version.metrics} />
            <Values title="Parameters" values={version.params} />
            <Lineage version={version} />
          </>
        )}
      </Loaded>
    </>
  )
}
