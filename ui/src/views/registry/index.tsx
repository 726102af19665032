/** Registry: the models and datasets, each with its latest version. */
import { Boxes } from 'lucide-preact'
import { bytes, date } from '../../format'
import { Card, Empty, Heading, Loaded, Tabs } from '../../parts/basics'
import { PagedTable } from '../../parts/table'
import { useQuery } from '../../state/query'
import { type Params, href } from '../../state/route'
import { api } from '../../state/session'
import { History } from './history'
import { type Kind, POLLING, TITLES, chips, notices, versionHref } from './links'
import { VersionPage } from './version'

export function Registry({ params }: { params: Params }) {
  const { name, id } = params
  const kind = params.kind === 'dataset' ? 'dataset' : 'model'

  if (!name) return <Names kind={kind} />
  return id ? <VersionPage kind={kind} name={name} id={id} /> : <History kind={kind} name={name} />
}

function Names({ kind }: { kind: Kind }) {
  const query = useQuery((signal) => api.call('GET /api/v2/registry', { query: { kind }, signal }), [kind], POLLING)
  return (
    <>
      <Heading title="Registry" about="Numbered versions of models and datasets" />
      <Tabs
        links={{ Models: href('registry'), Datasets: href('registry', { kind: 'dataset' }) }}
        current={TITLES[kind]}
      />
      {notices(query.data?.warnings)}
      <Card>
        <Loaded query={query}>
          {({ versions }) => (
            <PagedTable
              rows={versions}
              rowKey={({ name }) => name}
              columns={{
                Name: ({ name, message }) => (
                  <>
                    <a href={href('registry', { kind, name })}>{name}</a>
                    <small>{message}</small>
                  </>
                ),
                Latest: ({ reference, id, version }) => <a href={versionHref(reference, id)}>@{version}</a>,
                Aliases: ({ aliases }) => chips(aliases),
                Size: ({ size }) => size != null && bytes(size),
                Pushed: ({ created_ms }) => date(created_ms),
              }}
            >
              <Empty icon={Boxes} title={`No ${kind}s yet`}>
                Add one with <code>ipfs-kit {kind} push NAME FOLDER</code>.
              </Empty>
            </PagedTable>
          )}
        </Loaded>
      </Card>
    </>
  )
}
