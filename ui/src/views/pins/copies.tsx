/** One pin of the cluster: where each copy is, and why one is missing. */
import { FolderOpen, PinOff, RotateCw } from 'lucide-preact'
import { date, plural, sentence } from '../../format'
import { Badge, Card, Heading, Id, Loaded, Notice } from '../../parts/basics'
import { perform } from '../../parts/dialog'
import { PagedTable } from '../../parts/table'
import { useLive } from '../../state/live'
import { useQuery } from '../../state/query'
import { contentHref, href } from '../../state/route'
import { api, useSession } from '../../state/session'
import { versionHref } from '../registry/links'
import { PinActions, removeClusterPin } from './actions'
import { Author, Owner, pinName, versionsOwning } from './owners'

/** For copies about which the cluster says no more than their state. */
const EXPLANATIONS: Record<string, string> = {
  pinned: 'Has every block',
  queued: 'Waits for the member’s earlier copies',
  copying: 'Is fetching blocks',
  away: 'The member does not answer',
}

export function Copies({ cid }: { cid: string }) {
  const { canPinInCluster } = useSession()
  const { nameOf, withNames } = useLive()
  const query = useQuery((signal) => api.call('GET /api/v2/cluster/pins/status', { query: { cid }, signal }), [cid])
  const entries = query.data?.entries ?? []
  const version = entries.find((entry) => entry.name && versionsOwning(entry))
  const named = version ?? entries.find(({ name }) => name) ?? entries[0]
  const name = named?.name
  // An entry of another CID is an update that keeps this one until it is copied.
  const usersPins = entries.filter((entry) => !entry.owner && entry.cid === query.data?.cid)
  const onlyPin = usersPins.length === 1 ? usersPins[0] : undefined
  return (
    <>
      <Heading
        title={pinName({ ...named, cid })}
        about={
          <>
            <a href={href('pins')}>Pins</a> / <Id id={cid} />
          </>
        }
      >
        <a class="button" href={version?.name ? versionHref(version.name, version.cid) : contentHref(cid, name)}>
          <FolderOpen />
          Browse
        </a>
        {canPinInCluster && query.data?.copies.some(({ state }) => state === 'failed') && (
          <button onClick={() => perform(api.call('POST /api/v2/cluster/pins/recover'), 'The members try again')}>
            <RotateCw />
            Retry failed copies
          </button>
        )}
        {canPinInCluster && onlyPin && (
          <button onClick={() => removeClusterPin(onlyPin, entries.length === 1)}>
            <PinOff />
            Unpin
          </button>
        )}
      </Heading>
      <Loaded query={query}>
        {({ copies, complete, target, min, notes, shared_buckets }) => (
          <>
            {copies.length < target && (
              <Notice tone="warn" title={`No member for ${plural(target - copies.length, 'copy', 'copies')}`}>
                Each copy needs its own master or worker that is not draining or full.{' '}
                <a href={href('members')}>Add a machine</a>, or pin with fewer copies.
              </Notice>
            )}
            {notes.map((note) => (
              <Notice key={note} tone="warn" title={shared_buckets.length ? 'No copy outside one bucket' : undefined}>
                {withNames(sentence(note))}
              </Notice>
            ))}
            <Card
              title="Copies"
              aside={
                <span class="muted">
                  {complete} of {target} complete; the minimum is {min}
                </span>
              }
            >
              <PagedTable
                rows={copies}
                rowKey={({ peer }) => peer}
                columns={{
                  Member: ({ peer }) => <a href={href('members', { id: peer })}>{nameOf(peer)}</a>,
                  Zone: copies.some(({ zone }) => zone) && (({ zone }) => zone),
                  State: ({ state }) => <Badge state={state} />,
                  'Depends on': copies.some(({ buckets }) => buckets?.length) && (({ buckets }) => buckets?.join(', ')),
                  Details: ({ state, reason }) => (reason ? withNames(sentence(reason)) : EXPLANATIONS[state]),
                }}
              />
            </Card>
            <Card title="Held by">
              <PagedTable
                rows={entries}
                rowKey={({ revision }) => revision}
                columns={{
                  Owner: (entry) => (entry.owner ? <Owner pin={entry} /> : <Author pin={entry} />),
                  Name: usersPins.length > 1 && (({ name }) => name),
                  Follows: entries.some(({ follows }) => follows) && (({ follows }) => follows),
                  Since: ({ created_ms }) => !!created_ms && date(created_ms),
                  Expires: ({ expires_ms }) => (expires_ms ? date(expires_ms) : 'never'),
                  Actions:
                    canPinInCluster &&
                    usersPins.length > 1 &&
                    ((pin) => usersPins.includes(pin) && <PinActions pin={pin} />),
                }}
              />
            </Card>
          </>
        )}
      </Loaded>
    </>
  )
}
