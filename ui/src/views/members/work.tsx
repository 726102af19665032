/** What the cluster has assigned to one member: tasks and copies. */
import type { Schemas } from 'ipfs-kit-sdk'
import { ListChecks, Pin } from 'lucide-preact'
import { useState } from 'preact/hooks'
import { date, sentence, short } from '../../format'
import { Badge, Card, Empty, Id, Loaded } from '../../parts/basics'
import { Pager, Table, usePages } from '../../parts/table'
import { useLive } from '../../state/live'
import { useQuery } from '../../state/query'
import { href } from '../../state/route'
import { api } from '../../state/session'
import { Owner, pinName } from '../pins/owners'

/** Short, because the page has several lists. */
const PAGE_ROWS = 10
/** The API lists no more tasks of a member. */
const MAX_TASKS = 100
/** Not after each event, because a read takes a request for each row. */
const STATUS_POLLING = { everyMs: 3000 }

export function MemberTasks({ peer }: { peer: string }) {
  const pages = usePages<number>()
  const first = pages.after ?? 0
  const end = first + PAGE_ROWS
  const query = useQuery((signal) => api.call('GET /api/v2/tasks', { query: { worker: peer }, signal }), [peer], {
    on: /^task\./,
  })

  const listed = query.data?.tasks.length ?? 0
  return (
    <Card
      title="Tasks"
      aside={
        <small>Running ones first, then the latest{listed >= MAX_TASKS && `; only ${MAX_TASKS} are listed`}</small>
      }
    >
      <Loaded query={query}>
        {({ tasks }) => (
          <Table
            rows={tasks.slice(first, end)}
            rowKey={({ id }) => id}
            columns={{
              Task: ({ id }) => <a href={href('jobs', { task: id })}>{short(id)}</a>,
              Kind: ({ kind }) => kind,
              State: ({ state }) => <Badge state={state} />,
              Since: ({ changed_ms }) => changed_ms && date(changed_ms),
            }}
          >
            <Empty icon={ListChecks} title="No tasks">
              The cluster has no record of a task on this member.
            </Empty>
          </Table>
        )}
      </Loaded>
      <Pager pages={pages} next={end < listed ? end : null} />
    </Card>
  )
}

/** Fills a page. Those of the API may be short or empty. */
async function readCopies(member: string, withJobs: boolean, after: string | undefined, signal: AbortSignal) {
  const pins = []
  do {
    const limit: number = PAGE_ROWS - pins.length
    const query = { member, without_jobs: !withJobs, limit, after }
    const page = await api.call('GET /api/v2/cluster/pins', { query, signal })
    pins.push(...(page.pins ?? []))
    after = page.next ?? undefined
  } while (after && pins.length < PAGE_ROWS)
  return { pins, next: after }
}

/** The list of pins counts their copies, but does not say which members have them. One request for each pin does. */
function useStatuses(pins: Schemas['ClusterPin'][] = []) {
  const read = async (signal: AbortSignal) => {
    const statuses = new Map<string, Schemas['ReplicasReply'] | null>()
    for (const cid of new Set(pins.map(({ cid }) => cid))) {
      const status = api.call('GET /api/v2/cluster/pins/status', { query: { cid }, signal })
      statuses.set(cid, await status.catch(() => null))
    }
    return statuses
  }
  return useQuery(read, [pins.map(({ cid, complete }) => [cid, complete])], STATUS_POLLING).data
}

/** `status` is undefined while it loads, and null if it could not be read. */
function OwnCopy({ peer, status }: { peer: string; status?: Schemas['ReplicasReply'] | null }) {
  const { withNames } = useLive()
  if (!status) return <span class="muted">{status === null ? 'unknown' : '…'}</span>

  const copy = status.copies.find((copy) => copy.peer === peer)
  // The copies of a spread pin are those of one part.
  if (status.parts && (!copy || copy.state === 'pinned')) return <span class="muted">spread in parts</span>
  if (!copy) return <span class="muted">none</span>
  return (
    <>
      <Badge state={copy.state} />
      {copy.reason && <small>{withNames(sentence(copy.reason))}</small>}
    </>
  )
}

export function MemberCopies({ peer }: { peer: string }) {
  const [withJobs, setWithJobs] = useState(false)
  const pages = usePages<string>(withJobs)
  const query = useQuery((signal) => readCopies(peer, withJobs, pages.after, signal), [peer, withJobs, pages.after], {
    on: /^(cluster_pin|copy)\./,
  })
  const statuses = useStatuses(query.data?.pins)

  const choice = (
    <label class="checkbox">
      <input type="checkbox" checked={withJobs} onChange={() => setWithJobs(!withJobs)} />
      Show those of jobs
    </label>
  )
  return (
    <Card title="Copies" aside={choice}>
      <Loaded query={query}>
        {({ pins }) => (
          <Table
            rows={pins}
            rowKey={({ cid, owner }) => `${cid} ${owner}`}
            columns={{
              Pin: (pin) => (
                <>
                  <a href={href('pins', { cid: pin.cid })}>{pinName(pin)}</a>
                  {pin.owner && (
                    <small>
                      held by <Owner pin={pin} />
                    </small>
                  )}
                </>
              ),
              CID: ({ cid }) => <Id id={cid} />,
              'Its copy': ({ cid }) => <OwnCopy peer={peer} status={statuses?.get(cid)} />,
              'State of the pin': ({ state }) => state && <Badge state={state} />,
              'Copies in the cluster': ({ complete, target }) => `${complete} of ${target}`,
            }}
          >
            <Empty icon={Pin} title={pages.after ? 'No further copies' : 'No copies'}>
              {!pages.after && `No pin is assigned to this member${withJobs ? '' : ', except perhaps those of jobs'}.`}
            </Empty>
          </Table>
        )}
      </Loaded>
      <Pager pages={pages} next={query.data?.next} />
    </Card>
  )
}
