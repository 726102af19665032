/** Network: reachability, and the peers with their reputation. */
import { Ban, Globe, Plus, Undo2 } from 'lucide-preact'
import { plural } from '../format'
import { Badge, Bar, Card, Empty, Heading, IconButton, Id, Loaded, Snippet } from '../parts/basics'
import { Field, ask, perform } from '../parts/dialog'
import { PagedTable } from '../parts/table'
import { useLive } from '../state/live'
import { useQuery } from '../state/query'
import { api, client, useSession } from '../state/session'

const NEUTRAL_SCORE = 0.5
const OF_NETWORK = ['peers', 'dht', 'reachability', 'peering', 'router', 'gateway']

/** The connected peers, then the others that have a reputation. */
async function readPeers(signal: AbortSignal) {
  const [peers, scores] = await Promise.all([
    client.peers({ signal }),
    api.call('GET /api/v2/peers/scores', { signal }),
  ])
  const connections = new Map(peers.map((peer) => [peer.Peer, peer]))
  const reputations = new Map(scores.map((score) => [score.id, score]))
  const ids = new Set([...[...connections.keys()].sort(), ...[...reputations.keys()].sort()])
  return [...ids].map((id) => ({
    id,
    score: NEUTRAL_SCORE,
    reasons: [],
    ...reputations.get(id),
    connection: connections.get(id),
  }))
}

/** Rarely repeated, because the node then sends requests to its routers and gateways. */
export function useDoctor(hasPeers?: boolean) {
  return useQuery((signal) => api.call('GET /api/v2/doctor', { signal }), [hasPeers], {
    everyMs: 30_000,
    paused: hasPeers === undefined,
  })
}

function connect() {
  ask({
    title: 'Connect to a peer',
    body: (
      <Field
        name="address"
        label="Address"
        hint="As /ip4/HOST/tcp/4001/p2p/ID; ipfs-kit id shows it on the other node"
        required
      />
    ),
    verb: 'Connect',
    async run(values) {
      await api.call('POST /api/v0/swarm/connect', { query: { arg: [values('address')] } })
      return 'Connected'
    },
  })
}

function ban(peer: string, name: string) {
  ask({
    title: `Ban ${name}?`,
    body: <p>This node exchanges no content with it for a day.</p>,
    verb: 'Ban',
    isDestructive: true,
    async run() {
      await api.call('POST /api/v2/peers/ban', { body: { peer } })
      return `${name} is banned`
    },
  })
}

const unban = (peer: string) => perform(api.call('POST /api/v2/peers/unban', { body: { peer } }), 'The ban has ended')

export function Network() {
  const { can } = useSession()
  const { members, nameOf } = useLive()

  const peers = useQuery(readPeers, [], { on: /^peer\./ })
  const doctor = useDoctor(peers.data?.some(({ connection }) => connection))
  const identity = useQuery((signal) => api.call('POST /api/v0/id', { signal }), [], { everyMs: 5000 })
  return (
    <>
      <Heading title="Network" about="How this node reaches others, and how they reach it.">
        {can('admin') && (
          <button class="primary" onClick={connect}>
            <Plus />
            Connect to a peer
          </button>
        )}
      </Heading>
      <div class="split">
        <Card title="Reachability">
          <Loaded query={doctor}>
            {({ findings }) =>
              findings
                .filter(({ about }) => OF_NETWORK.includes(about))
                .map(({ ok, found, advice }) => (
                  <div key={found} class="named">
                    <Badge state={ok ? 'ok' : 'check'} />
                    <div>
                      {found}
                      <small>{advice}</small>
                    </div>
                  </div>
                ))
            }
          </Loaded>
        </Card>
        <Card title="Addresses">
          <Loaded query={identity}>
            {({ Addresses }) => (
              <div class="addresses">
                {Addresses.map((address) => (
                  <Snippet key={address} text={address} />
                ))}
              </div>
            )}
          </Loaded>
        </Card>
      </div>
      <Card
        title="Peers"
        aside={
          peers.data && (
            <span class="muted">
              {plural(peers.data.filter(({ connection }) => connection).length, 'connected peer')}
            </span>
          )
        }
      >
        <Loaded query={peers}>
          {(rows) => (
            <PagedTable
              rows={rows}
              rowKey={({ id }) => id}
              columns={{
                Peer: ({ id }) => (
                  <>
                    <b>{members.find(({ peer }) => peer === id)?.name}</b>
                    <small>
                      <Id id={id} />
                    </small>
                  </>
                ),
                Connection: ({ connection }) =>
                  connection ? (
                    <>
                      <code>{connection.Addr}</code>
                      <small>
                        {[connection.Identify.AgentVersion, connection.Latency.replace(/(\.\d)\d+/, '$1')]
                          .filter(Boolean)
                          .join(' · ')}
                      </small>
                    </>
                  ) : (
                    <span class="muted">not connected</span>
                  ),
                Reputation: ({ score }) =>
                  score ? (
                    <>
                      <Bar label="Reputation" share={score} tone={score < NEUTRAL_SCORE ? 'warn' : 'good'} />
                      <small>{score.toFixed(2)}</small>
                    </>
                  ) : (
                    <Badge state="banned" />
                  ),
                Reasons: ({ reasons }) => <small>{reasons.join('; ') || 'nothing observed yet'}</small>,
                Actions:
                  can('admin') &&
                  (({ id, score }) =>
                    score ? (
                      !members.some(({ peer }) => peer === id) && (
                        <IconButton label={`Ban ${nameOf(id)}`} icon={Ban} onClick={() => ban(id, nameOf(id))} />
                      )
                    ) : (
                      <IconButton label={`Unban ${nameOf(id)}`} icon={Undo2} onClick={() => unban(id)} />
                    )),
              }}
            >
              <Empty icon={Globe} title="No peers">
                Connect to one by its address, or start the daemon with <code>--profile public</code>.
              </Empty>
            </PagedTable>
          )}
        </Loaded>
      </Card>
    </>
  )
}
