/** The versions of one name with their metrics side by side, and the moves of its aliases. */
import { bytes, date } from '../../format'
import { Card, Heading, Loaded } from '../../parts/basics'
import { PagedTable } from '../../parts/table'
import { useLive } from '../../state/live'
import { useQuery } from '../../state/query'
import { href } from '../../state/route'
import { api } from '../../state/session'
import { type Kind, POLLING, SourceLink, TITLES, type Version, chips, notices, valuesOf, versionHref } from './links'

/** A version's own page has all its metrics. */
const MAX_METRIC_COLUMNS = 4

function metricColumns(versions: Version[]) {
  const names = new Set(versions.flatMap(({ metrics }) => [...valuesOf(metrics).keys()]))
  const shown = [...names].slice(0, MAX_METRIC_COLUMNS)

  // The space keeps a metric that is named like another column from replacing it.
  return Object.fromEntries(shown.map((name) => [`${name} `, ({ metrics }: Version) => valuesOf(metrics).get(name)]))
}

function targetOf(id: string | null | undefined, versions: Version[]): string {
  if (!id) return 'removed'
  const target = versions.find((version) => version.id === id)
  return target ? `moved to @${target.version}` : 'moved to a removed version'
}

export function History({ kind, name }: { kind: Kind; name: string }) {
  const { nameOf } = useLive()
  const query = useQuery(
    (signal) => api.call('GET /api/v2/registry/log', { query: { kind, arg: name }, signal }),
    [kind, name],
    POLLING,
  )
  return (
    <>
      <Heading title={name} about={<a href={href('registry', { kind })}>{TITLES[kind]}</a>} />
      <Loaded query={query}>
        {({ versions, moves, warnings }) => (
          <>
            {notices(warnings)}
            <Card title="Versions">
              <PagedTable
                rows={versions}
                rowKey={({ id }) => id}
                columns={{
                  Version: ({ reference, id, version, message }) => (
                    <>
                      <a href={versionHref(reference, id)}>@{version}</a>
                      <small>{message}</small>
                    </>
                  ),
                  Aliases: ({ aliases }) => chips(aliases),
                  ...metricColumns(versions),
                  'Made from': ({ sources }) =>
                    sources.map((source, index) => (
                      <div key={index}>
                        <SourceLink source={source} />
                      </div>
                    )),
                  Size: ({ size }) => size != null && bytes(size),
                  Pushed: ({ created_ms }) => date(created_ms),
                }}
              />
            </Card>
            {moves.length > 0 && (
              <Card title="Changes of aliases">
                <PagedTable
                  rows={moves}
                  rowKey={({ sequence, alias, id }) => `${sequence} ${alias} ${id}`}
                  columns={{
                    Alias: ({ alias }) => alias,
                    Change: ({ id }) => targetOf(id, versions),
                    By: ({ author }) => nameOf(author),
                    When: ({ created_ms }) => date(created_ms),
                  }}
                />
              </Card>
            )}
          </>
        )}
      </Loaded>
    </>
  )
}
