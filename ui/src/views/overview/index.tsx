/** Overview: health, the members, charts and recent events. */
import { CircleCheck } from 'lucide-preact'
import { bytes, clock, count, plural, sentence, span } from '../../format'
import { Card, Figure, Heading, Id, Loaded, Notice } from '../../parts/basics'
import { COLORS, Chart } from '../../parts/chart'
import { type Cluster, type Sample, useLive } from '../../state/live'
import { useQuery } from '../../state/query'
import { api, useSession } from '../../state/session'
import { MemberLink } from '../members/link'
import { NoCluster } from '../members/no-cluster'
import { useDoctor } from '../network'
import { Activity } from './activity'
import { Topology } from './topology'

/** A longer time between two samples is a gap in the charts. */
const MAX_GAP_SECONDS = 15
const PRIVACY: Record<string, string> = {
  open: 'Open: content and topics are public',
  topics: 'Content is public; topics are for members only',
  private: 'Private: content and topics are for members only',
}

export function Overview() {
  const { role } = useSession()
  const { status, cluster, members, hasNoLeader, isDisconnected } = useLive()
  const node = useQuery((signal) => api.call('GET /status', { signal })).data
  const total = (key: 'tasks' | 'cores') => members.reduce((sum, { resources }) => sum + (resources?.[key] ?? 0), 0)
  const withRole = (role: string) => plural(members.filter((member) => member.role === role).length, role)
  return (
    <>
      <Heading
        title="Overview"
        about={
          cluster ? (
            <>
              Cluster <Id id={cluster.cluster} />{' '}
              {cluster.privacy && <span class="chip">{PRIVACY[cluster.privacy]}</span>}
            </>
          ) : (
            node && (
              <>
                Peer <Id id={node.id} />
              </>
            )
          )
        }
      />
      {!isDisconnected &&
        !hasNoLeader &&
        (role ? cluster && <ClusterHealth cluster={cluster} /> : node && <PeerHealth hasPeers={node.peers > 0} />)}
      <div class="figures">
        {cluster && (
          <>
            <Figure
              title="Leader"
              value={cluster.leader && !hasNoLeader ? <MemberLink peer={cluster.leader} /> : 'None'}
            >
              term {cluster.term}
            </Figure>
            <Figure
              title="Members alive"
              value={
                hasNoLeader
                  ? '–'
                  : `${members.filter(({ state }) => state === 'alive').length} of ${cluster.members.length}`
              }
            >
              {withRole('master')}, {withRole('worker')}
            </Figure>
            <Figure title="Tasks running" value={hasNoLeader ? '–' : count(total('tasks'))}>
              {total('cores') > 0 && `on ${plural(total('cores'), 'core')}`}
            </Figure>
          </>
        )}
        {node && !role && (
          <>
            <Figure title="Uptime" value={span(node.uptime * 1000)}>
              {node.agent_version}
            </Figure>
            <Figure title="Peers" value={count(node.peers)}>
              connected
            </Figure>
            <Figure title="API requests" value={count(node.requests.total_requests)}>
              {count(node.requests.failed_requests)} failed
            </Figure>
          </>
        )}
        {node && (
          <Figure title="Stored on this node" value={bytes(node.block_bytes)}>
            {plural(node.blocks, 'block')}
          </Figure>
        )}
      </div>
      <div class="split">
        <Card title="Cluster">
          {role ? <Loaded query={status}>{() => <Topology members={members} />}</Loaded> : <NoCluster />}
        </Card>
        <Card title="Activity">
          <Activity />
        </Card>
      </div>
      <Charts hasTasks={!!role} />
    </>
  )
}

function ClusterHealth({ cluster }: { cluster: Cluster }) {
  const { withNames } = useLive()
  const alerts =
    useQuery((signal) => api.call('GET /api/v2/cluster/alerts', { signal }), [], { on: /^(alert|member)\./ }).data
      ?.alerts ?? []
  const since = new Map(alerts.map(({ message, since_ms }) => [message, ` (since ${clock(since_ms)})`]))
  const problems = [...new Set([...cluster.warnings, ...since.keys(), ...cluster.notes])]
  const list = (
    <ul>
      {problems.map((text) => (
        <li key={text}>
          {withNames(sentence(text))}
          {since.get(text)}
        </li>
      ))}
    </ul>
  )
  if (!cluster.healthy)
    return (
      <Notice tone="warn" title="The cluster needs attention">
        {list}
      </Notice>
    )
  return (
    <Notice tone="good" icon={CircleCheck} title="The cluster is healthy">
      {problems.length ? list : 'It has a leader, and no alert is open.'}
    </Notice>
  )
}

function PeerHealth({ hasPeers }: { hasPeers: boolean }) {
  const doctor = useDoctor(hasPeers).data
  if (!doctor) return null
  if (doctor.healthy)
    return (
      <Notice tone="good" icon={CircleCheck} title="This node is healthy">
        It is well connected.
      </Notice>
    )
  return (
    <Notice tone="warn" title="This node runs, but needs attention">
      <ul>
        {doctor.findings
          .filter(({ ok }) => !ok)
          .map(({ found, advice }) => (
            <li key={found}>
              {found} {advice}
            </li>
          ))}
      </ul>
    </Notice>
  )
}

function Charts({ hasTasks }: { hasTasks: boolean }) {
  const { samples } = useLive()
  const times = samples.map(({ time_ms }) => time_ms / 1000)
  const rate = (total: (sample: Sample) => number | undefined) =>
    samples.map((now, index) => {
      // Over three samples, because tasks end in bursts. Totals start anew with the daemon.
      const before = samples[Math.max(index - 3, 0)] ?? now
      const seconds = (now.time_ms - before.time_ms) / 1000
      const growth = (total(now) ?? NaN) - (total(before) ?? NaN)
      return seconds > 0 && seconds < MAX_GAP_SECONDS && growth >= 0 ? growth / seconds : null
    })
  return (
    <div class="charts">
      <Chart
        title="Traffic of this node"
        times={times}
        format={bytes}
        unit="/s"
        series={[
          { label: 'In', color: COLORS.teal, values: rate(({ received }) => received) },
          { label: 'Out', color: COLORS.indigo, values: rate(({ sent }) => sent) },
        ]}
      />
      <Chart
        title="Storage of this node"
        times={times}
        format={bytes}
        series={[{ label: 'Blocks', color: COLORS.indigo, values: samples.map(({ stored }) => stored) }]}
      />
      {hasTasks && (
        <Chart
          title="Tasks of the cluster"
          times={times}
          format={count}
          unit="/s"
          series={[
            { label: 'Completed', color: COLORS.teal, values: rate(({ tasks }) => tasks?.completed) },
            { label: 'Failed', color: COLORS.red, values: rate(({ tasks }) => tasks?.failed) },
          ]}
        />
      )}
    </div>
  )
}
