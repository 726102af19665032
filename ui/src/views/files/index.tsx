/** Files: the node's files tree, and any content by its CID or name. */
import type { DirectoryEntry } from 'ipfs-kit-sdk'
import { FolderPlus, Link, Pencil, Pin, Radio, Tag, Trash2, Workflow } from 'lucide-preact'
import { bytes, short } from '../../format'
import { Card, Heading, IconButton, Id, Loaded, SearchBox } from '../../parts/basics'
import { useQuery } from '../../state/query'
import { type Params, go, href } from '../../state/route'
import { useSession } from '../../state/session'
import { submitJob } from '../jobs/submit'
import { addPin } from '../pins/actions'
import { createFolder, describe, publish, remove, rename } from './actions'
import { share } from './links'
import { Listing } from './listing'
import { contentPath, isInTree, join, parentOf, stat } from './paths'
import { Preview } from './preview'
import { DropZone, UploadButtons, Uploads } from './upload'

const hrefBelow = (folder: string) => (path: string) => href('files', { path: path ? join(folder, path) : folder })

export function Files({ params: { path = '/', name } }: { params: Params }) {
  const { can } = useSession()
  const query = useQuery((signal) => stat(path, signal), [path], { once: !isInTree(path) })
  const entry = query.data && { ...query.data, name: name ?? query.data.name }
  const parent = parentOf(path)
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
              <Listing
                key={path}
                cid={entry.cid}
                hrefOf={hrefBelow(path)}
                actions={(entry) => <EntryActions entry={entry} folder={path} isWritable={isWritable} />}
              >
                {isWritable &&
                  'Drop files or folders anywhere on this page. Content from the command line is under Pins.'}
              </Listing>
            ) : (
              <Preview
                key={`${path} ${entry.cid}`}
                entry={entry}
                parent={parent ? { path: parent, hrefOf: hrefBelow(parent) } : undefined}
              />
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

  // The name of a version may have slashes, as in `model:acme/net@2`.
  const version = /^(dataset|model):[^@]*@[^/]*/.exec(path)?.[0]
  if (version) crumbs.splice(0, version.split('/').length, { name: version, path: version })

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

function EntryActions({ entry, folder, isWritable }: { entry: DirectoryEntry; folder: string; isWritable: boolean }) {
  const { can, isPrivate, canPinInCluster } = useSession()
  const { name } = entry
  return (
    <>
      <IconButton label={`Share ${name}`} icon={Link} onClick={() => share(entry, isPrivate)} />
      {can('write') && <IconButton label={`Pin ${name}`} icon={Pin} onClick={() => addPin(canPinInCluster, entry)} />}
      {isWritable && <IconButton label={`Rename ${name}`} icon={Pencil} onClick={() => rename(folder, name)} />}
      {isWritable && <IconButton label={`Delete ${name}`} icon={Trash2} onClick={() => remove(folder, name)} />}
    </>
  )
}
