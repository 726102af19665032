/** Registry: the models and datasets, each with its latest version. */
import { Boxes } from 'lucide-preact'
import { bytes, date } from '../../format'
import { Card, Empty, Heading, Loaded, Tabs } from '../../parts/basics'
import { PagedTable } from '../../parts/table'
import { useQuery } from '../../state/query'
import { type Params, href } from '../../state/route'
import { api } from '../../state/session'
import { Comparison } from './compare'
import { History } from './history'
import { type Kind, POLLING, TITLES, chips, notices, versionHref } from './links'
import { VersionPage } from './version'

export function Registry({ params }: { params: Params }) {
  const { name, id, path = '', from, to } = params
  const kind = params.kind === 'dataset' ? 'dataset' : 'model'

  if (!name) return <Names chosen={params.kind ? kind : undefined} />
  if (id) return <VersionPage key={`${kind}:${name}@${id}`} kind={kind} name={name} id={id} path={path} />
  if (to) return <Comparison kind={kind} name={name} from={from} to={to} />
  return <History key={`${kind}:${name}`} kind={kind} name={name} />
}

/** Unless a kind is `chosen`: the models, or the datasets if there are only those. */
async function readNames(chosen: Kind | undefined, signal: AbortSignal) {
  const read = async (kind: Kind) => ({
    kind,
    ...(await api.call('GET /api/v2/registry', { query: { kind }, signal })),
  })
  if (chosen) return read(chosen)

  const models = await read('model')
  if (models.versions.length) return models
  const datasets = await read('dataset')
  return datasets.versions.length ? datasets : models
}

function Names({ chosen }: { chosen?: Kind }) {
  const query = useQuery((signal) => readNames(chosen, signal), [chosen], POLLING)
  const kind = chosen ?? query.data?.kind
  return (
    <>
      <Heading title="Registry" about="Numbered versions of models and datasets" />
      <Tabs
        links={{ Models: href('registry', { kind: 'model' }), Datasets: href('registry', { kind: 'dataset' }) }}
        current={kind ? TITLES[kind] : ''}
      />
      {notices(query.data?.warnings)}
      <Card>
        <Loaded query={query}>
          {({ kind, versions }) => (
            <PagedTable
              key={kind}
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
