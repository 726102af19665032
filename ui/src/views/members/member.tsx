/** One member: its state, alerts, space, tasks, copies and events. */
import type { Schemas } from 'ipfs-kit-sdk'
import { ArrowLeftRight, Info, Pause, Play, Server, Trash2 } from 'lucide-preact'
import { count, date, plural, sentence } from '../../format'
import { Badge, Card, Empty, Figure, Heading, Id, Loaded, Notice } from '../../parts/basics'
import { type Member, useLive } from '../../state/live'
import { useQuery } from '../../state/query'
import { href } from '../../state/route'
import { api, useSession } from '../../state/session'
import { changeRole, drain, remove, undrain } from './actions'
import { MemberEvents } from './events'
import { Space } from './resources'
import { MemberCopies, MemberTasks } from './work'

export function MemberPage({ id }: { id: string }) {
  const { canManage } = useSession()
  const { status, members, nameOf, hasNoLeader } = useLive()
  const known = members.find(({ peer }) => peer === id)

  // Only this list has the leechers that run no daemon.
  const isWatched = !!known?.state
  const leechers = useQuery((signal) => api.call('GET /api/v2/cluster/leechers', { signal }), [], {
    on: /^(member|peer)\./,
    paused: isWatched || !status.data || hasNoLeader,
  })
  const leecher = isWatched ? undefined : leechers.data?.leechers.find((leecher) => leecher.id === id)
  const member = known ?? (leecher && { peer: id, name: leecher.name ?? nameOf(id), role: 'leecher', isLeader: false })

  return (
    <>
      <Heading
        title={member?.name ?? 'Member'}
        about={
          <>
            <a href={href('members')}>Members</a> / <Id id={id} />
          </>
        }
      >
        {canManage && member && <Actions member={member} />}
      </Heading>
      {isWatched ? (
        <MasterOrWorker member={known} />
      ) : member ? (
        <Leecher member={member} contact={leecher} />
      ) : hasNoLeader ? (
        <p class="muted">No master or worker has this ID, and leechers cannot be looked up without a leader.</p>
      ) : (
        <Loaded query={status.data ? leechers : { error: status.error }}>
          {({ truncated }) => (
            <Card>
              <Empty icon={Server} title="The cluster has no member with this ID">
                It may have left, or have been removed. {truncated && 'It may also be one of the unlisted leechers.'}
              </Empty>
            </Card>
          )}
        </Loaded>
      )}
      <MemberEvents peer={id} />
    </>
  )
}

function Actions({ member }: { member: Member }) {
  return (
    <>
      {member.state === 'draining' ? (
        <button onClick={() => undrain(member)}>
          <Play />
          Resume
        </button>
      ) : (
        member.state && (
          <button onClick={() => drain(member)}>
            <Pause />
            Drain
          </button>
        )
      )}
      <button onClick={() => changeRole(member)}>
        <ArrowLeftRight />
        Change role
      </button>
      <button onClick={() => remove(member)}>
        <Trash2 />
        Remove
      </button>
    </>
  )
}

function Labels({ member: { peer } }: { member: Member }) {
  const labels = useLive().labelsOf(peer)
  if (!labels.length) return null
  return (
    <p>
      <span class="muted">Labels: </span>
      {labels.map((label) => (
        <span key={label} class="chip">
          {label}
        </span>
      ))}
    </p>
  )
}

/** The leader tells only when it noticed a member's silence, which is after the last contact. */
function LastContact({ member: { state, resources }, alerts }: { member: Member; alerts: Schemas['AlertReply'][] }) {
  const silence = alerts.find(({ name }) => name === 'member-silent' || name === 'member-lost')
  if (silence)
    return (
      <Figure title="Last contact" value="Silent">
        since before {date(silence.since_ms)}
      </Figure>
    )
  if (state === 'alive')
    return (
      <Figure title="Last contact" value="Just now">
        it answers the leader
      </Figure>
    )
  // A draining member keeps its state when it falls silent.
  if (resources)
    return (
      <Figure title="Last contact" value="Recent">
        it has reported its load
      </Figure>
    )
  return <Figure title="Last contact" value="Unknown" />
}

function MasterOrWorker({ member }: { member: Member }) {
  const { peer, role, state = 'unknown', isLeader, resources } = member
  const { cluster, withNames, hasNoLeader } = useLive()
  const open = useQuery((signal) => api.call('GET /api/v2/cluster/alerts', { signal }), [], {
    on: /^(alert|member)\./,
    paused: hasNoLeader,
  })
  const alerts = open.data?.alerts.filter((alert) => alert.peer === peer) ?? []

  return (
    <>
      {alerts.map(({ message, since_ms }) => (
        <Notice key={message} tone="warn">
          {withNames(sentence(message))} (since {date(since_ms)})
        </Notice>
      ))}
      <div class="figures">
        <Figure title="State" value={<Badge state={state} />}>
          {open.data && !hasNoLeader && (alerts.length ? plural(alerts.length, 'open alert') : 'no open alert')}
        </Figure>
        <Figure title="Role" value={role}>
          {[isLeader && 'the leader', peer === cluster?.me.peer && 'this node'].filter(Boolean).join(' · ')}
        </Figure>
        {hasNoLeader ? (
          <Figure title="Last contact" value="Unknown" />
        ) : (
          <LastContact member={member} alerts={alerts} />
        )}
        <Figure title="Tasks running" value={resources ? count(resources.tasks) : '–'}>
          {resources && `on ${plural(resources.cores, 'core')}, at its last report`}
        </Figure>
      </div>
      <Labels member={member} />
      {!hasNoLeader && (
        <>
          <Space member={member} />
          <MemberTasks peer={peer} />
          <MemberCopies peer={peer} />
        </>
      )}
    </>
  )
}

const day = (time: number) => new Date(time).toLocaleDateString('en-GB', { dateStyle: 'medium' })

function Leecher({ member, contact }: { member: Member; contact?: Schemas['ListedLeecher'] }) {
  const { connected, seen_ms, expires_ms } = contact ?? {}
  return (
    <>
      <div class="figures">
        <Figure title="State" value={contact ? (connected ? 'Connected' : 'Not connected') : 'Unknown'}>
          {contact && 'to this node'}
        </Figure>
        <Figure title="Role" value={member.role} />
        <Figure title="Last contact" value={connected ? 'Just now' : seen_ms ? day(seen_ms) : 'Unknown'}>
          {!connected && seen_ms && 'masters record only the day'}
        </Figure>
        <Figure title="Certificate expires" value={expires_ms ? day(expires_ms) : 'Unknown'} />
      </div>
      <Labels member={member} />
      <Notice tone="plain" icon={Info}>
        A leecher reads content and submits work. It runs no tasks, keeps no copies, and does not report its space.
      </Notice>
    </>
  )
}
