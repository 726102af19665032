/** Pins: those of the cluster and those of this node. */
import { IPFSError, type Routes } from 'ipfs-kit-sdk'
import { Pin, PinOff, Plus } from 'lucide-preact'
import { date, short } from '../../format'
import { Badge, Card, Choice, Empty, Heading, IconButton, Id, Loaded, SearchBox, Tabs } from '../../parts/basics'
import { PAGE_ROWS, Pager, Table, usePages } from '../../parts/table'
import { useQuery } from '../../state/query'
import { type Params, contentHref, go, href } from '../../state/route'
import { api, useSession } from '../../state/session'
import { PinActions, addPin, removeLocalPin } from './actions'
import { Copies } from './copies'
import { Author, Owner, isOfJob, pinName } from './owners'

/** More than a page, since some are hidden. */
const LOCAL_PINS_PER_READ = 4 * PAGE_ROWS
const STATES = { '': 'Any state', pinned: 'Pinned', 'under-replicated': 'Under-replicated', unavailable: 'Unavailable' }

export function Pins({ params }: { params: Params }) {
  const { can, role, canPinInCluster } = useSession()
  const inCluster = !!role && params.of !== 'node'
  const { jobs } = params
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
          links={{ Cluster: href('pins', { jobs }), 'This node': href('pins', { of: 'node', jobs }) }}
          current={inCluster ? 'Cluster' : 'This node'}
        />
      )}
      {inCluster ? <ClusterPins params={params} /> : <LocalPins params={params} />}
    </>
  )
}

const NoPins = () => (
  <Empty icon={Pin} title="No pins yet">
    Pin something from <a href={href('files')}>Files</a>, or add a pin by its CID.
  </Empty>
)

const JobsSwitch = ({ params }: { params: Params }) => (
  <small>
    The pins of jobs are {params.jobs ? 'included' : 'hidden'}.{' '}
    <a href={href('pins', { ...params, jobs: params.jobs ? undefined : 'shown' })}>
      {params.jobs ? 'Hide them' : 'Show them'}
    </a>
  </small>
)

type PinQuery = Routes['GET /api/v2/cluster/pins']['request']['query']

/** The reply may have pins of jobs all the same. */
async function readClusterPins(query: PinQuery, withJobs: boolean, signal: AbortSignal) {
  const read = (query: PinQuery) => api.call('GET /api/v2/cluster/pins', { query, signal })
  if (withJobs) return read(query)

  return read({ ...query, without_jobs: true }).catch((error: unknown) => {
    // A leader of an earlier release refuses this filter.
    if (error instanceof IPFSError && error.status === 400) return read(query)
    throw error
  })
}

function ClusterPins({ params }: { params: Params }) {
  const { q, state, jobs } = params
  const { canPinInCluster } = useSession()
  const pages = usePages<string>(q, state, jobs)
  const read = async (signal: AbortSignal) => {
    const filter = q?.includes('=') ? { label: q } : { name: q && `${q}*` }
    const query = {
      ...filter,
      state: state as Exclude<keyof typeof STATES, ''> | undefined,
      limit: PAGE_ROWS,
      after: pages.after,
    }
    for (;;) {
      const { pins, next } = await readClusterPins(query, !!jobs, signal)
      const shown = (pins ?? []).filter((pin) => jobs || !isOfJob(pin))
      // With a filter, pages before the last may be empty.
      if (shown.length || !next) return { pins: shown, next }
      query.after = next
    }
  }
  const query = useQuery(read, [q, state, jobs, pages.after], { on: /^(cluster_pin|copy)\./, everyMs: 700 })
  const search = (text: string) => go('pins', /^(Qm|ba)\w{44,}$/.test(text) ? { cid: text } : { q: text, state, jobs })
  return (
    <Card
      aside={
        <>
          <SearchBox label="Name, label=value or CID" value={q} onSubmit={search} />
          <Choice label="State" value={state} options={STATES} onChange={(state) => go('pins', { q, state, jobs })} />
        </>
      }
    >
      <JobsSwitch params={params} />
      <Loaded query={query}>
        {({ pins }) => (
          <Table
            rows={pins}
            rowKey={({ revision }) => revision}
            columns={{
              Name: (pin) => (
                <>
                  <a href={href('pins', { cid: pin.cid })}>{pinName(pin)}</a>
                  {pin.owner && (
                    <small>
                      held by <Owner pin={pin} />
                    </small>
                  )}
                  {pin.author && (
                    <small>
                      pinned by <Author pin={pin} />
                    </small>
                  )}
                </>
              ),
              CID: ({ cid }) => <Id id={cid} />,
              State: ({ state }) => state && <Badge state={state} />,
              Copies: ({ complete, target, copies }) => (
                <>
                  {complete} of {target}
                  {!!copies && copies !== target && <small>this pin asks for {copies}</small>}
                </>
              ),
              Labels: ({ labels }) =>
                Object.entries(labels)
                  .map((label) => label.join('='))
                  .map((q) => (
                    <a key={q} class="chip" href={href('pins', { q, jobs })}>
                      {q}
                    </a>
                  )),
              Expires: ({ expires_ms }) => (expires_ms ? date(expires_ms) : 'never'),
              Actions: canPinInCluster && ((pin) => !pin.owner && <PinActions pin={pin} />),
            }}
          >
            {q || state || pages.after ? (
              <Empty icon={Pin} title={pages.after ? 'No further pins' : 'No pin matches'}>
                <a href={href('pins', { jobs })} onClick={() => pages.setTrail([])}>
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

/** A full page, however many pins of jobs lie between the others. */
async function readLocalPins(after: string | undefined, withJobs: boolean, signal: AbortSignal) {
  const shown = []
  do {
    const page = await api.call('GET /api/v2/pins', { query: { limit: LOCAL_PINS_PER_READ, after }, signal })
    shown.push(...page.pins.filter((pin) => withJobs || !isOfJob(pin)))
    after = page.next ?? undefined
  } while (after && shown.length <= PAGE_ROWS)

  const pins = shown.slice(0, PAGE_ROWS)
  return { pins, next: shown.length > PAGE_ROWS ? pins.at(-1)?.cid : undefined }
}

function LocalPins({ params }: { params: Params }) {
  const { can } = useSession()
  const withJobs = !!params.jobs
  const pages = usePages<string>(withJobs)
  const query = useQuery((signal) => readLocalPins(pages.after, withJobs, signal), [pages.after, withJobs], {
    on: /^pin\./,
  })
  return (
    <Card>
      <JobsSwitch params={params} />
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
                    onClick={() => removeLocalPin(pin)}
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
