/** The dialogs that add, edit and remove pins. */
import type { Schemas } from 'ipfs-kit-sdk'
import { Pencil, PinOff } from 'lucide-preact'
import { date, short } from '../../format'
import { IconButton, Notice } from '../../parts/basics'
import { Field, ask } from '../../parts/dialog'
import { refresh } from '../../state/query'
import { go } from '../../state/route'
import { api, client } from '../../state/session'
import { cidOf } from '../files/paths'
import { Author } from './owners'

type ClusterPin = Schemas['ClusterPinEntry']

const DEFAULT_COPIES = 'By default as the cluster’s settings say'

export function addPin(inCluster: boolean, content?: { cid: string; name: string }) {
  ask({
    title: inCluster ? 'Pin in the cluster' : 'Pin on this node',
    body: (
      <>
        {!content && <Field name="cid" label="CID or path" required />}
        <Field name="name" label="Name" value={content?.name} />
        {inCluster && (
          <div class="pair">
            <Field name="copies" label="Copies" type="number" hint={DEFAULT_COPIES} />
            <Field name="expiry" label="Expires in" hint="Such as 30d; by default never" />
          </div>
        )}
      </>
    ),
    verb: 'Pin',
    async run(values) {
      const cid = content?.cid ?? (await cidOf(values('cid')))
      const name = values('name') || undefined
      const done = `${name ?? short(cid)} is pinned`
      if (!inCluster) {
        await client.pin(cid, { name })
        return done
      }

      const details = { name, copies: Number(values('copies')) || undefined, expire_in: values('expiry') || undefined }
      const { notes } = await api.call('POST /api/v2/cluster/pins', { body: { cids: [cid], ...details } })
      if (!notes?.length) return `${done}; its copies follow`

      refresh()
      return (
        <Notice tone="warn" title={`${done} already`}>
          It keeps the later of the two expiries, and the higher number of copies. To lower them, edit it in Pins.
        </Notice>
      )
    },
  })
}

function editPin({ cid, follows, name, copies, expires_ms, revision }: ClusterPin) {
  ask({
    title: `Edit ${name || short(cid)}`,
    body: (
      <>
        <Field name="name" label="Name" value={name ?? ''} />
        <div class="pair">
          <Field name="copies" label="Copies" type="number" value={copies?.toString()} hint={DEFAULT_COPIES} />
          <Field
            name="expiry"
            label="Expires in"
            hint={`Such as 30d, or never; if empty, ${expires_ms ? date(expires_ms) : 'never'}`}
          />
        </div>
      </>
    ),
    verb: 'Save',
    async run(values) {
      // Sending an unchanged number would reset the pin's minimum and maximum.
      const wanted = Number(values('copies')) || null
      const numbers = wanted === copies ? {} : { copies: wanted, default_copies: !wanted }
      const details = { rename: values('name'), expire_in: values('expiry') || undefined, ...numbers }
      await api.call('POST /api/v2/cluster/pins/update', { body: { from: follows ?? cid, revision, ...details } })
      return 'The pin was changed'
    },
  })
}

export function removeClusterPin(pin: ClusterPin, isLast = false) {
  const { cid, follows, name, author, revision } = pin
  ask({
    title: `Unpin ${name || short(cid)}?`,
    body: (
      <p>
        {author && (
          <>
            This pin was made by <Author pin={pin} />.{' '}
          </>
        )}
        Other pins of the content stay. Unless something else holds it, every member deletes it.
      </p>
    ),
    verb: 'Unpin',
    isDestructive: true,
    async run() {
      await api.call('POST /api/v2/cluster/pins/rm', { body: { cids: [follows ?? cid], revision } })
      if (isLast) go('pins')
      return 'The pin was removed'
    },
  })
}

export function removeLocalPin({ cid, name }: { cid: string; name?: string | null }) {
  ask({
    title: `Unpin ${name || short(cid)}?`,
    body: <p>Unless something else holds the content, garbage collection removes it from this node.</p>,
    verb: 'Unpin',
    isDestructive: true,
    async run() {
      await client.unpin(cid)
      return 'The pin was removed'
    },
  })
}

/** The buttons in the row of a user's pin. */
export function PinActions({ pin }: { pin: ClusterPin }) {
  const name = pin.name || short(pin.cid)
  return (
    <>
      <IconButton label={`Edit ${name}`} icon={Pencil} onClick={() => editPin(pin)} />
      <IconButton label={`Unpin ${name}`} icon={PinOff} onClick={() => removeClusterPin(pin)} />
    </>
  )
}
