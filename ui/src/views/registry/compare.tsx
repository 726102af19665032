/** The differences between two versions of a name: metrics, parameters and files. */
import type { Schemas } from 'ipfs-kit-sdk'
import { bytes, count } from '../../format'
import { Card, Choice, Heading, Loaded, Notice } from '../../parts/basics'
import { PagedTable } from '../../parts/table'
import { useQuery } from '../../state/query'
import { go } from '../../state/route'
import { api } from '../../state/session'
import { type Kind, NameLinks, POLLING, type Version, notices, readLog, split, versionHref } from './links'
import { rounded } from './metrics'
import { LoadedOrMissing, existing } from './missing'

type FileChange = Schemas['RegistryFileChange']

interface Pair {
  from: Version
  to: Version
}

interface ValueChange {
  name: string
  from?: number | string | null
  to?: number | string | null
}

const TONES = { added: 'good', changed: 'busy', removed: 'bad' }
/** The path of a version that is one file. */
const WHOLE = '.'

function changeOf({ from_size, to_size }: FileChange): keyof typeof TONES {
  if (from_size == null) return 'added'
  return to_size == null ? 'removed' : 'changed'
}

function summaryOf(files: FileChange[]): string {
  const counts = Object.keys(TONES).map((change) => ({
    change,
    found: files.filter((file) => changeOf(file) === change).length,
  }))
  return counts.flatMap(({ change, found }) => (found ? `${count(found)} ${change}` : [])).join(', ')
}

const titlesOf = ({ from, to }: Pair) => [`From @${from.version}`, `To @${to.version}`] as const

function difference({ from, to }: ValueChange) {
  if (typeof from !== 'number' || typeof to !== 'number') return undefined
  return `${to > from ? '+' : ''}${rounded(to - from)}`
}

function Values({ title, changes, pair }: { title: string; changes: ValueChange[]; pair: Pair }) {
  const [before, after] = titlesOf(pair)
  const absent = <span class="muted">not recorded</span>
  return (
    <Card title={title}>
      <PagedTable
        rows={changes}
        rowKey={({ name }) => name}
        columns={{
          Name: ({ name }) => name,
          [before]: ({ from }: ValueChange) => from ?? absent,
          [after]: ({ to }: ValueChange) => to ?? absent,
          Difference: changes.some(difference) && difference,
        }}
      >
        <p class="muted">No {title.toLowerCase()} differ.</p>
      </PagedTable>
    </Card>
  )
}

function Files({ files, truncated, pair }: { files: FileChange[]; truncated: boolean; pair: Pair }) {
  const [before, after] = titlesOf(pair)
  const link = ({ reference, id }: Version, path: string, text: string) => (
    <a href={versionHref(reference, id, path === WHOLE ? undefined : path)}>{text}</a>
  )
  return (
    <Card
      title="Files"
      aside={
        <span class="muted">
          {truncated && files.length > 0 && 'At least '}
          {summaryOf(files)}
        </span>
      }
    >
      <PagedTable
        rows={files}
        rowKey={({ path }) => path}
        columns={{
          File: ({ path, to_size }) =>
            link(to_size == null ? pair.from : pair.to, path, path === WHOLE ? 'The version’s one file' : path),
          Change: (file) => <span class={`badge ${TONES[changeOf(file)]}`}>{changeOf(file)}</span>,
          [before]: ({ path, from_size }: FileChange) => from_size != null && link(pair.from, path, bytes(from_size)),
          [after]: ({ path, to_size }: FileChange) => to_size != null && link(pair.to, path, bytes(to_size)),
        }}
      >
        <p class="muted">{truncated ? 'The limit was reached before the first file.' : 'No files differ.'}</p>
      </PagedTable>
    </Card>
  )
}

function Differences({ pair }: { pair: Pair }) {
  const { kind, name } = split(pair.to.reference)
  const query = { kind, from: `${name}@${pair.from.id}`, to: `${name}@${pair.to.id}` }
  const diff = useQuery((signal) => api.call('GET /api/v2/registry/diff', { query, signal }), [query], { once: true })
  return (
    <Loaded query={diff}>
      {({ files, metrics, params, truncated, warnings }) => (
        <>
          {notices(warnings)}
          <div class="halves">
            <Values title="Metrics" changes={metrics} pair={pair} />
            <Values title="Parameters" changes={params} pair={pair} />
          </div>
          <Files files={files} truncated={truncated} pair={pair} />
        </>
      )}
    </Loaded>
  )
}

/** Without `from`, the version before `to`. The oldest one is compared with the next. */
function pairOf(versions: Version[], fromId: string | undefined, toId: string): Pair | undefined {
  const place = versions.findIndex(({ id }) => id === toId)
  const to = versions[place]
  if (!to) return undefined
  if (fromId) {
    const from = versions.find(({ id }) => id === fromId)
    return from && { from, to }
  }

  const earlier = versions[place + 1]
  return earlier ? { from: earlier, to } : { from: to, to: versions[place - 1] ?? to }
}

export function Comparison({ kind, name, from, to }: { kind: Kind; name: string; from?: string; to: string }) {
  const log = useQuery((signal) => readLog(kind, name, signal), [kind, name], POLLING)
  const versions = existing(log)?.versions ?? []
  const pair = pairOf(versions, from, to)
  const options = Object.fromEntries(
    versions.map(({ id, version, aliases }) => [id, [`@${version}`, ...aliases].join(' ')]),
  )
  const show = (from: string, to: string) => go('registry', { kind, name, from, to })
  return (
    <>
      <Heading title={`Compare ${name}`} about={<NameLinks kind={kind} name={name} />}>
        {pair && (
          <>
            <div class="named">
              From
              <Choice label="From" value={pair.from.id} options={options} onChange={(id) => show(id, pair.to.id)} />
            </div>
            <div class="named">
              to
              <Choice label="To" value={pair.to.id} options={options} onChange={(id) => show(pair.from.id, id)} />
            </div>
          </>
        )}
      </Heading>
      <LoadedOrMissing kind={kind} name={name} query={log}>
        {() =>
          pair ? (
            <Differences key={`${pair.from.id} ${pair.to.id}`} pair={pair} />
          ) : (
            <Notice tone="warn" title={`${name} has no such version`}>
              It may have been removed. Choose two others under All versions.
            </Notice>
          )
        }
      </LoadedOrMissing>
    </>
  )
}
