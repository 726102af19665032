/** Pins: those of the cluster and those of this node. */
import { Pin, PinOff, Plus } from 'lucide-preact'
import { date, short } from '../../format'
import { Badge, Card, Choice, Empty, Heading, IconButton, Id, Loaded, SearchBox, Tabs } from '../../parts/basics'
import { PAGE_ROWS, Pager, Table, usePages } from '../../parts/table'
import { useQuery } from '../../state/query'
import { type Params, contentHref, go, href } from '../../state/route'
import { api, useSession } from '../../state/session'
import { addPin, removePin } from './actions'
import { Copies } from './copies'

const STATES = { '': 'Any state', pinned: 'Pinned', 'under-replicated': 'Under-replicated', unavailable: 'Unavailable' }

export function Pins({ params }: { params: Params }) {
  const { can, role, canPinInCluster } = useSession()
  const inCluster = !!role && params.of !== 'node'
  if (params.cid) return <Copies cid={params.cid} />
  return (
    <>
      <Heading title="Pins" about="Pinned content is kept until you unpin it.">
        {(inCluster ? canPinInCluster : can('write')) && (
          <button class="primary" onClick={() => addPin(inCluster)}>
            <Plus />
            Add a pin
          </button>
        )}
      </Heading>
      {role && (
        <Tabs
          links={{ Cluster: href('pins'), 'This node': href('pins', { of: 'node' }) }}
          current={inCluster ? 'Cluster' : 'This node'}
        />
      )}
      {inCluster ? <ClusterPins params={params} /> : <LocalPins />}
    </>
  )
}

const NoPins = () => (
  <Empty icon={Pin} title="No pins yet">
    Pin something from <a href={href('files')}>Files</a>, or add a pin by its CID.
  </Empty>
)

function ClusterPins({ params: { q, state } }: { params: Params }) {
  const { canPinInCluster } = useSession()
  const pages = usePages<string>(q, state)
  const read = async (signal: AbortSignal) => {
    const filter = q?.includes('=') ? { label: q } : { name: q && `${q}*` }
    const query = {
      ...filter,
      state: state as Exclude<keyof typeof STATES, ''> | undefined,
      limit: PAGE_ROWS,
      after: pages.after,
    }
    for (;;) {
      const { pins, next } = await api.call('GET /api/v2/cluster/pins', { query, signal })
      // With a filter, pages before the last may be empty.
      if (pins?.length || !next) return { pins: pins ?? [], next }
      query.after = next
    }
  }
  const query = useQuery(read, [q, state, pages.after], { on: /^(cluster_pin|copy)\./, everyMs: 700 })
  const search = (text: string) => go('pins', /^(Qm|ba)\w{44,}$/.test(text) ? { cid: text } : { q: text, state })
  return (
    <Card
      aside={
        <>
          <SearchBox label="Name, label=value or CID" value={q} onSubmit={search} />
          <Choice label="State" value={state} options={STATES} onChange={(state) => go('pins', { q, state })} />
        </>
      }
    >
      <Loaded query={query}>
        {({ pins }) => (
          <Table
            rows={pins}
            rowKey={({ cid, owner }) => `${cid} ${owner}`}
            columns={{
              Name: ({ cid, name, owner }) => (
                <>
                  <a href={href('pins', { cid })}>{name || short(cid)}</a>
                  {owner && <small>held by {short(owner)}</small>}
                </>
              ),
              CID: ({ cid }) => <Id id={cid} />,
              State: ({ state }) => state && <Badge state={state} />,
              Copies: ({ complete, target }) => `${complete} of ${target}`,
              Labels: ({ labels }) =>
                Object.entries(labels)
                  .map((label) => label.join('='))
                  .map((q) => (
                    <a key={q} class="chip" href={href('pins', { q })}>
                      {q}
                    </a>
                  )),
              Expires: ({ expires_ms }) => (expires_ms ? date(expires_ms) : 'never'),
              Actions:
                canPinInCluster &&
                ((pin) =>
                  !pin.owner && (
                    <IconButton
                      label={`Unpin ${pin.name || short(pin.cid)}`}
                      icon={PinOff}
                      onClick={() => removePin(true, pin)}
                    />
                  )),
            }}
          >
            {q || state || pages.after ? (
              <Empty icon={Pin} title={pages.after ? 'No further pins' : 'No pin matches'}>
                <a href={href('pins')} onClick={() => pages.setTrail([])}>
                  Show all pins
                </a>
              </Empty>
            ) : (
              <NoPins />
            )}
          </Table>
        )}
      </Loaded>
      <Pager pages={pages} next={query.data?.next} />
    </Card>
  )
}

function LocalPins() {
  const { can } = useSession()
  const pages = usePages<string>()
  const query = useQuery(
    (signal) => api.call('GET /api/v2/pins', { query: { limit: PAGE_ROWS, after: pages.after }, signal }),
    [pages.after],
    { on: /^pin\./ },
  )
  return (
    <Card>
      <Loaded query={query}>
        {({ pins }) => (
          <Table
            rows={pins}
            rowKey={({ cid }) => cid}
            columns={{
              Name: ({ cid, name }) => <a href={contentHref(cid, name)}>{name || short(cid)}</a>,
              CID: ({ cid }) => <Id id={cid} />,
              Type: ({ recursive }) => (recursive ? 'recursive' : 'direct'),
              Actions:
                can('write') &&
                ((pin) => (
                  <IconButton
                    label={`Unpin ${pin.name || short(pin.cid)}`}
                    icon={PinOff}
                    onClick={() => removePin(false, pin)}
                  />
                )),
            }}
          >
            <NoPins />
          </Table>
        )}
      </Loaded>
      <Pager pages={pages} next={query.data?.next} />
    </Card>
  )
}
