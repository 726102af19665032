/** Where the files of a version are: on members of the cluster, or on a lone peer. */
import { IPFSError } from 'ipfs-kit-sdk'
import { bytes, count, plural, sentence } from '../../format'
import { Badge, Card, Loaded } from '../../parts/basics'
import { useLive } from '../../state/live'
import { useQuery } from '../../state/query'
import { href } from '../../state/route'
import { api, useSession } from '../../state/session'
import { POLLING, type Version } from './links'

/** The node looks at every block of the version. */
const LOCAL_CHECK = { everyMs: 10_000 }

/** Turns the error for something that is not there into null. */
function nullIfMissing(error: unknown): null {
  if (error instanceof IPFSError && error.kind === 'not_found') return null
  throw error
}

const State = ({ state, text }: { state: string; text: string }) => (
  <div class="named">
    <Badge state={state} />
    <div>{text}</div>
  </div>
)

function ClusterCopies({ version: { id } }: { version: Version }) {
  const { nameOf, withNames } = useLive()
  const query = useQuery(
    (signal) => api.call('GET /api/v2/cluster/pins/status', { query: { cid: id }, signal }).catch(nullIfMissing),
    [id],
    { ...POLLING, on: /^(copy|member)\./ },
  )
  return (
    <Card title="Copies" aside={query.data && <a href={href('pins', { cid: id })}>Details</a>}>
      <Loaded query={query}>
        {(status) => {
          if (!status) return <State state="unavailable" text="The cluster keeps no copy." />

          const { complete, target, copies, parts, notes } = status
          const lacking = complete ? 'under-replicated' : 'unavailable'
          return (
            <>
              <State state={complete >= target ? 'pinned' : lacking} text={`${complete} of ${target} complete`} />
              {parts && (
                <small>
                  Spread in {plural(parts.total, 'part')} over {plural(parts.members, 'member')}; {count(parts.lacking)}{' '}
                  lack copies. These members have the part with the fewest:
                </small>
              )}
              {copies.map(({ peer, state, reason }) => (
                <div key={peer} class="named holder">
                  <div>
                    <a href={href('members', { id: peer })}>{nameOf(peer)}</a>
                    {reason && <small>{withNames(sentence(reason))}</small>}
                  </div>
                  <Badge state={state} />
                </div>
              ))}
              {notes.map((note) => (
                <small key={note}>{withNames(sentence(note))}</small>
              ))}
            </>
          )
        }}
      </Loaded>
    </Card>
  )
}

/** A node keeps what it has pushed. Only other versions are worth `why`, which searches all that the node keeps. */
async function isKept({ author, cid, warnings }: Version, signal: AbortSignal): Promise<boolean> {
  const { ID } = await api.call('POST /api/v0/id', { signal })
  if (author === ID && !warnings.length) return true

  const { node } = await api.call('GET /api/v2/why', { query: { cid }, signal })
  return node.some(({ kind }) => kind !== 'running_operation')
}

async function archivedBytes({ cid }: Version, signal: AbortSignal): Promise<number> {
  const { tiers } = await api.call('GET /api/v2/tiers', { signal })
  if (!tiers.length) return 0
  return (await api.call('GET /api/v2/tiers/status', { query: { arg: cid }, signal })).archived_bytes
}

async function readLocalCopy(version: Version, signal: AbortSignal) {
  const query = { arg: `/ipfs/${version.cid}`, 'with-local': true, offline: true }
  const stat = await api.call('POST /api/v0/files/stat', { query, signal }).catch(nullIfMissing)

  if (!stat) return { state: 'unavailable', text: 'This node does not have the files.' }
  if (!stat.Local) {
    const share = `${bytes(stat.SizeLocal ?? 0)} of ${bytes(stat.CumulativeSize)}`
    return { state: 'incomplete', text: `This node has only ${share}.` }
  }
  if (!(await isKept(version, signal)))
    return { state: 'cached', text: 'This node has the files until its next garbage collection.' }

  const archived = await archivedBytes(version, signal)
  const place = archived ? `of which this node has moved ${bytes(archived)} to S3` : 'on this node'
  return { state: 'pinned', text: `One complete copy, ${place}.` }
}

function LocalCopy({ version }: { version: Version }) {
  const query = useQuery((signal) => readLocalCopy(version, signal), [version.id], LOCAL_CHECK)
  return (
    <Card title="Copies">
      <Loaded query={query}>{(copy) => <State {...copy} />}</Loaded>
      <small>
        For copies on other machines, <a href={href('members')}>create a cluster</a>.
      </small>
    </Card>
  )
}

export function Copies({ version }: { version: Version }) {
  return useSession().role ? <ClusterCopies version={version} /> : <LocalCopy version={version} />
}
