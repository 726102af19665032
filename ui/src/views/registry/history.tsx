/** The versions of one name with their metrics, and the moves of its aliases. */
import { GitCompareArrows, Tag } from 'lucide-preact'
import { bytes, date } from '../../format'
import { Card, Heading, IconButton } from '../../parts/basics'
import { PagedTable } from '../../parts/table'
import { useQuery } from '../../state/query'
import { href } from '../../state/route'
import { Aliases, setAlias, useCanTag } from './aliases'
import {
  Author,
  type Kind,
  POLLING,
  SourceLink,
  TITLES,
  type Version,
  compareHref,
  notices,
  readLog,
  valuesOf,
  versionHref,
} from './links'
import { MetricCharts, metricNames, rounded } from './metrics'
import { LoadedOrMissing, existing } from './missing'

/** A version's own page has all its metrics. */
const MAX_METRIC_COLUMNS = 4

function metricColumns(versions: Version[]) {
  const shown = metricNames(versions).slice(0, MAX_METRIC_COLUMNS)
  const cell = (name: string) => (version: Version) => {
    const value = valuesOf<number>(version.metrics).get(name)
    return value !== undefined && <span title={String(value)}>{rounded(value)}</span>
  }

  // The space keeps a metric that is named like another column from replacing it.
  return Object.fromEntries(shown.map((name) => [`${name} `, cell(name)]))
}

function targetOf(id: string | null | undefined, versions: Version[]): string {
  if (!id) return 'removed'
  const target = versions.find((version) => version.id === id)
  return target ? `moved to @${target.version}` : 'moved to a removed version'
}

function CompareLink({ version }: { version: Version }) {
  const label = `Compare @${version.version} with the version before`
  return (
    <a class="button icon" href={compareHref(version)} aria-label={label} title={label}>
      <GitCompareArrows />
    </a>
  )
}

export function History({ kind, name }: { kind: Kind; name: string }) {
  const canTag = useCanTag()
  const query = useQuery((signal) => readLog(kind, name, signal), [kind, name], POLLING)
  const [latest, previous] = existing(query)?.versions ?? []
  return (
    <>
      <Heading title={name} about={<a href={href('registry', { kind })}>{TITLES[kind]}</a>}>
        {latest && previous && (
          <a class="button" href={compareHref(latest)}>
            <GitCompareArrows />
            Compare versions
          </a>
        )}
      </Heading>
      <LoadedOrMissing kind={kind} name={name} query={query}>
        {({ versions, moves, warnings }) => (
          <>
            {notices(warnings)}
            <MetricCharts versions={versions} />
            <Card
              title="Versions"
              aside={
                metricNames(versions).length > MAX_METRIC_COLUMNS && (
                  <small>With the first {MAX_METRIC_COLUMNS} metrics. A version’s page has all.</small>
                )
              }
            >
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
                  Aliases: (version) => <Aliases version={version} />,
                  ...metricColumns(versions),
                  'Made from': ({ sources }) =>
                    sources.map((source, index) => (
                      <div key={index}>
                        <SourceLink source={source} />
                      </div>
                    )),
                  Size: ({ size }) => size != null && bytes(size),
                  Pushed: ({ created_ms }) => date(created_ms),
                  Actions:
                    (canTag || !!previous) &&
                    ((version) => (
                      <>
                        {version !== versions.at(-1) && <CompareLink version={version} />}
                        {canTag && (
                          <IconButton
                            label={`Set an alias for @${version.version}`}
                            icon={Tag}
                            onClick={() => setAlias(version)}
                          />
                        )}
                      </>
                    )),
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
                    By: ({ author }) => <Author peer={author} />,
                    When: ({ created_ms }) => date(created_ms),
                  }}
                />
              </Card>
            )}
          </>
        )}
      </LoadedOrMissing>
    </>
  )
}
