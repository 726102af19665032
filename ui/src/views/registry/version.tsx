/** One version: its files and README, its copies, how to fetch it, its metrics and parameters, and its lineage. */
import { FolderOpen, GitCompareArrows, Tag } from 'lucide-preact'
import { bytes, date } from '../../format'
import { Card, Heading, Id } from '../../parts/basics'
import { useQuery } from '../../state/query'
import { href } from '../../state/route'
import { FileBrowser } from '../files/browser'
import { Aliases, setAlias, useCanTag } from './aliases'
import { Copies } from './copies'
import { Lineage } from './lineage'
import {
  Author,
  type Kind,
  NameLinks,
  POLLING,
  type Version,
  compareHref,
  notices,
  readLog,
  readVersion,
  valuesOf,
} from './links'
import { LoadedOrMissing, existing } from './missing'
import { Usage } from './usage'

function Values({ title, values }: { title: string; values: unknown }) {
  const rows = [...valuesOf(values)]
  if (!rows.length) return null
  return (
    <Card title={title}>
      <dl class="values">
        {rows.map(([name, value]) => (
          <div key={name}>
            <dt>{name}</dt>
            <dd>{value}</dd>
          </div>
        ))}
      </dl>
    </Card>
  )
}

function About({ version }: { version: Version }) {
  const { message, aliases, size, author, created_ms } = version
  return (
    <Card>
      {message && <p class="message">{message}</p>}
      <div class="row">
        {aliases.length > 0 && (
          <div>
            <Aliases version={version} />
          </div>
        )}
        <p class="muted">
          {size != null && `${bytes(size)} · `}Pushed by <Author peer={author} /> on {date(created_ms)}
        </p>
      </div>
    </Card>
  )
}

/** `path` is a file or folder of the version, which gets the whole page. */
export function VersionPage({ kind, name, id, path }: { kind: Kind; name: string; id: string; path: string }) {
  const canTag = useCanTag()
  const query = useQuery((signal) => readVersion(kind, name, id, signal), [kind, name, id], POLLING)
  const log = useQuery((signal) => readLog(kind, name, signal), [kind, name], { once: true, paused: !query.data })

  const version = existing(query)
  const title = version ? `${version.name}@${version.version}` : name
  const others = log.data?.versions.filter((other) => other.id !== version?.id) ?? []
  // Migrated versions may share a number, which then means neither.
  const selector = others.some((other) => other.version === version?.version) ? id : String(version?.version)

  const files = version && (
    <Card title={path ? undefined : 'Files'}>
      <FileBrowser
        cid={version.cid}
        name={title}
        path={path}
        hrefOf={(path) => href('registry', { kind, name, id, path })}
      />
    </Card>
  )
  return (
    <>
      <Heading
        title={title}
        about={
          <>
            <NameLinks kind={kind} name={name} /> / <Id id={version?.id ?? id} />
          </>
        }
      >
        {version && (
          <a class="button" href={href('files', { path: `${kind}:${name}@${selector}${path && `/${path}`}` })}>
            <FolderOpen />
            Open in Files
          </a>
        )}
        {version && others.length > 0 && (
          <a class="button" href={compareHref(version)}>
            <GitCompareArrows />
            Compare
          </a>
        )}
        {version && canTag && (
          <button onClick={() => setAlias(version)}>
            <Tag />
            Set an alias
          </button>
        )}
      </Heading>
      <LoadedOrMissing kind={kind} name={name} query={query}>
        {(version) => (
          <>
            {notices(version.warnings)}
            {path ? (
              files
            ) : (
              <>
                <About version={version} />
                <div class="split">
                  <div class="stack">
                    <Usage version={version} selector={selector} />
                    {files}
                    <Lineage version={version} />
                  </div>
                  <div class="stack">
                    <Copies version={version} />
                    <Values title="Metrics" values={version.metrics} />
                    <Values title="Parameters" values={version.params} />
                  </div>
                </div>
              </>
            )}
          </>
        )}
      </LoadedOrMissing>
    </>
  )
}
