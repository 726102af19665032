/** The dialogs for a file or folder. */
import type { DirectoryEntry } from 'ipfs-kit-sdk'
import { Field, ask } from '../../parts/dialog'
import { api, client } from '../../state/session'
import { Links } from './links'
import { join, namesIn } from './paths'

export function publish({ cid, name }: DirectoryEntry, isPrivate: boolean) {
  ask({
    title: `Publish ${name}`,
    body: (
      <>
        <p>
          An IPNS name is an address that stays when the content changes. Publishing replaces what the key’s name
          pointed to.
        </p>
        <Field
          name="key"
          label="Key"
          value="self"
          hint="Each key has one name. A key that does not exist is created."
          required
        />
      </>
    ),
    verb: 'Publish',
    async run(values) {
      const key = values('key')
      const { Keys } = await api.call('POST /api/v0/key/list')
      if (!Keys.some(({ Name, Id }) => Name === key || Id === key))
        await api.call('POST /api/v0/key/gen', { query: { arg: key } })
      const path = await client.publish(cid, { key })
      return <Links address={path.replace('/ipns/', 'ipns://')} path={isPrivate ? undefined : path} />
    },
  })
}

export function describe({ cid, name, size, type }: DirectoryEntry) {
  ask({
    title: `Tag ${name}`,
    body: (
      <>
        <p>Search then finds it, on every member.</p>
        <Field name="tags" label="Tags to add" hint="Separated by commas" />
        <Field name="title" label="Title" />
      </>
    ),
    verb: 'Save',
    async run(values) {
      // A new record replaces this node's earlier one.
      const { ID } = await api.call('POST /api/v0/id')
      const [earlier] = await client.search(`cid=${cid} author=${ID}`)
      const tags = [
        ...(earlier?.tags ?? []),
        ...values('tags')
          .split(/\s*,\s*/)
          .filter(Boolean),
      ]
      const record = {
        cid,
        name,
        size,
        type: type === 'directory' ? 'inode/directory' : null,
        ...earlier,
        tags,
        title: values('title') || earlier?.title,
      }
      await api.call('POST /api/v2/meta', { body: { records: [record] } })
      return `${name} was tagged`
    },
  })
}

/** `files/mv` would replace a file of that name. */
async function freePath(folder: string, name: string): Promise<string> {
  if (/^\.{0,2}$|\//.test(name)) throw new Error('A name cannot be empty, . or .., or have a slash')
  if ((await namesIn(folder)).has(name)) throw new Error(`This folder has ${name} already`)
  return join(folder, name)
}

export function createFolder(parent: string) {
  ask({
    title: 'New folder',
    body: <Field name="name" label="Name" required />,
    verb: 'Create',
    async run(values) {
      await api.call('POST /api/v0/files/mkdir', { query: { arg: await freePath(parent, values('name')) } })
      return 'The folder was created'
    },
  })
}

export function rename(folder: string, name: string) {
  ask({
    title: `Rename ${name}`,
    body: <Field name="name" label="Name" value={name} required />,
    verb: 'Rename',
    async run(values) {
      await api.call('POST /api/v0/files/mv', {
        query: { arg: [join(folder, name), await freePath(folder, values('name'))] },
      })
      return `${name} was renamed`
    },
  })
}

export function remove(folder: string, name: string) {
  ask({
    title: `Delete ${name}?`,
    body: <p>Unless it is pinned, the next garbage collection removes its content from this node.</p>,
    verb: 'Delete',
    isDestructive: true,
    async run() {
      await api.call('POST /api/v0/files/rm', { query: { arg: [join(folder, name)], recursive: true } })
      return `${name} was deleted`
    },
  })
}
