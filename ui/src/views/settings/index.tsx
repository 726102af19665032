/** Settings: those of the cluster, and those of this node with their origin. */
import type { Schemas } from 'ipfs-kit-sdk'
import { Plus, SearchX } from 'lucide-preact'
import { sentence } from '../../format'
import { Card, Empty, Heading, Loaded, SearchBox, Tabs } from '../../parts/basics'
import { PagedTable } from '../../parts/table'
import { useQuery } from '../../state/query'
import { type Params, go, href } from '../../state/route'
import { api, useSession } from '../../state/session'
import { ClusterSettings, change } from './cluster'
import { readable } from './units'

export function Settings({ params: { of, q = '' } }: { params: Params }) {
  const { role, canManage } = useSession()
  const ofCluster = !!role && of !== 'node'
  const query = useQuery((signal) => api.call('GET /api/v2/config', { signal }), [], { everyMs: 10_000 })
  const shared = query.data?.settings.filter(({ unit }) => unit) ?? []
  const about = canManage
    ? 'They apply to every member that has no value of its own.'
    : 'To change them, open the dashboard of a master.'
  return (
    <>
      <Heading
        title="Settings"
        about={
          ofCluster ? (
            about
          ) : (
            <>
              As the daemon was started. Change one with <code>ipfs-kit config set KEY VALUE</code>, and restart it.
            </>
          )
        }
      >
        {ofCluster && canManage && (
          <button class="primary" onClick={() => change({ suggestions: shared.map(({ key }) => key) })}>
            <Plus />
            Set another value
          </button>
        )}
      </Heading>
      {role && (
        <Tabs
          links={{ Cluster: href('settings'), 'This node': href('settings', { of: 'node' }) }}
          current={ofCluster ? 'Cluster' : 'This node'}
        />
      )}
      <Loaded query={query}>
        {({ settings }) =>
          ofCluster ? <ClusterSettings shared={shared} /> : <NodeSettings settings={settings} q={q} />
        }
      </Loaded>
    </>
  )
}

function NodeSettings({ settings, q }: { settings: Schemas['DaemonSetting'][]; q: string }) {
  const found = settings
    .filter(({ key, about }) => `${key} ${about}`.toLowerCase().includes(q.toLowerCase()))
    .sort((a, b) => Number(a.origin === 'default') - Number(b.origin === 'default'))
  return (
    <Card
      aside={<SearchBox label="Name or description" value={q} onSubmit={(q) => go('settings', { of: 'node', q })} />}
    >
      <PagedTable
        key={q}
        rows={found}
        rowKey={({ key }) => key}
        columns={{
          Setting: ({ key, about }) => (
            <>
              <b>{key}</b>
              <small>{sentence(about)}</small>
            </>
          ),
          // The node prints a size without a unit if no unit divides it.
          Value: ({ value, unit }) => (
            <code>{unit === 'bytes' && /^\d+$/.test(value) ? readable(Number(value), unit) : value}</code>
          ),
          Origin: ({ origin }) => <span class={origin === 'default' ? 'muted' : 'chip'}>{origin}</span>,
        }}
      >
        <Empty icon={SearchX} title="No setting matches">
          Clear the search to see all.
        </Empty>
      </PagedTable>
    </Card>
  )
}
