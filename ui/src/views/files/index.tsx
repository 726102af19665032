/** Files: the node's files tree, and any content by its CID or name. */
import type { DirectoryEntry } from 'ipfs-kit-sdk'
import { File, Folder, FolderOpen, FolderPlus, Link, Pencil, Pin, Radio, Tag, Trash2, Workflow } from 'lucide-preact'
import { bytes, short } from '../../format'
import { Card, Empty, Heading, IconButton, Id, Loaded, SearchBox } from '../../parts/basics'
import { PAGE_ROWS, Pager, Table, usePages } from '../../parts/table'
import { useQuery } from '../../state/query'
import { type Params, go, href } from '../../state/route'
import { client, useSession } from '../../state/session'
import { submitJob } from '../jobs/submit'
import { addPin } from '../pins/actions'
import { createFolder, describe, publish, remove, rename } from './actions'
import { share } from './links'
import { contentPath, isInTree, join, stat } from './paths'
import { Preview } from './preview'
import { DropZone, UploadButtons, Uploads } from './upload'

export function Files({ params: { path = '/', name } }: { params: Params }) {
  const { can } = useSession()
  const query = useQuery((signal) => stat(path, signal), [path], { once: !isInTree(path) })
  const entry = query.data && { ...query.data, name: name ?? query.data.name }
  const isWritable = can('write') && isInTree(path) && entry?.type === 'directory'
  return (
    <>
      <Heading title="Files" about="This node’s files, and any content by its CID.">
        {isWritable && (
          <>
            <button onClick={() => createFolder(path)}>
              <FolderPlus />
              New folder
            </button>
            <UploadButtons folder={path} />
          </>
        )}
      </Heading>
      <SearchBox
        key={path}
        label="A CID, /ipns/ name or path"
        button="Open"
        onSubmit={(text) => go('files', { path: contentPath(text) })}
      />
      <Uploads />
      <Card
        aside={
          <>
            <div>
              <Crumbs path={path} />
              {entry && (
                <small>
                  {name && `${name} · `}
                  {bytes(entry.size)} · <Id id={entry.cid} />
                </small>
              )}
            </div>
            {entry && path !== '/' && <Actions entry={entry} />}
          </>
        }
      >
        <Loaded query={query}>
          {() =>
            entry &&
            (entry.type === 'directory' ? (
              <Listing path={path} cid={entry.cid} isWritable={isWritable} />
            ) : (
              <Preview key={entry.cid} entry={entry} />
            ))
          }
        </Loaded>
      </Card>
      {isWritable && <DropZone folder={path} />}
    </>
  )
}

function Crumbs({ path }: { path: string }) {
  const names = path.split('/').filter(Boolean)
  const lead = path.startsWith('/') ? '/' : ''
  const hasNamespace = lead && !isInTree(path)
  const crumbs = names.map((name, index) => ({
    name: index === 1 && hasNamespace ? short(name) : name,
    path: lead + names.slice(0, index + 1).join('/'),
  }))
  return (
    <nav class="crumbs" aria-label="Path">
      <a href={href('files')}>Home</a>
      {crumbs.slice(hasNamespace ? 1 : 0).map(({ name, path }) => (
        <a key={path} href={href('files', { path })}>
          {name}
        </a>
      ))}
    </nav>
  )
}

function Actions({ entry }: { entry: DirectoryEntry }) {
  const { can, role, isPrivate, canPinInCluster } = useSession()
  return (
    <div class="row">
      <button onClick={() => share(entry, isPrivate)}>
        <Link />
        Share
      </button>
      {can('write') && (
        <button onClick={() => addPin(canPinInCluster, entry)}>
          <Pin />
          Pin
        </button>
      )}
      {can('write') && (
        <button onClick={() => describe(entry)}>
          <Tag />
          Tag
        </button>
      )}
      {can('admin') && (
        <button onClick={() => publish(entry, isPrivate)}>
          <Radio />
          Publish
        </button>
      )}
      {can('tasks') && entry.type === 'directory' && (
        <button onClick={() => submitJob(!!role, entry.cid)}>
          <Workflow />
          Run a job
        </button>
      )}
    </div>
  )
}

/** Reads no further than one entry beyond the page. */
async function readPage(cid: string, first: number, signal: AbortSignal) {
  const entries = []
  let index = 0
  for await (const entry of client.ls(cid, { signal })) {
    if (entries.length === PAGE_ROWS) return { entries, next: index }
    if (index++ >= first) entries.push(entry)
  }
  return { entries }
}

function Listing({ path, cid, isWritable }: { path: string; cid: string; isWritable: boolean }) {
  const { can, isPrivate, canPinInCluster } = useSession()
  const pages = usePages<number>(path)
  const query = useQuery((signal) => readPage(cid, pages.after ?? 0, signal), [cid, pages.after], { once: true })
  return (
    <>
      <Loaded query={query}>
        {({ entries }) => (
          <Table
            rows={entries}
            rowKey={({ name }) => name}
            columns={{
              Name: ({ name, type }) => (
                <a class="named" href={href('files', { path: join(path, name) })}>
                  {type === 'directory' ? <Folder class="folder" /> : <File />}
                  {name}
                </a>
              ),
              CID: ({ cid }) => <Id id={cid} />,
              Size: ({ type, size }) => type === 'file' && bytes(size),
              Actions: (entry) => (
                <>
                  <IconButton label={`Share ${entry.name}`} icon={Link} onClick={() => share(entry, isPrivate)} />
                  {can('write') && (
                    <IconButton label={`Pin ${entry.name}`} icon={Pin} onClick={() => addPin(canPinInCluster, entry)} />
                  )}
                  {isWritable && (
                    <IconButton label={`Rename ${entry.name}`} icon={Pencil} onClick={() => rename(path, entry.name)} />
                  )}
                  {isWritable && (
                    <IconButton label={`Delete ${entry.name}`} icon={Trash2} onClick={() => remove(path, entry.name)} />
                  )}
                </>
              ),
            }}
          >
            <Empty icon={FolderOpen} title="This folder is empty">
              {isWritable &&
                'Drop files or folders anywhere on this page. Content from the command line is under Pins.'}
            </Empty>
          </Table>
        )}
      </Loaded>
      <Pager pages={pages} next={query.data?.next} />
    </>
  )
}
