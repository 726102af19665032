/** The dialogs that add and remove pins. */
import { short } from '../../format'
import { Field, ask } from '../../parts/dialog'
import { go } from '../../state/route'
import { client } from '../../state/session'
import { cidOf } from '../files/paths'

export function addPin(inCluster: boolean, content?: { cid: string; name: string }) {
  ask({
    title: inCluster ? 'Pin in the cluster' : 'Pin on this node',
    body: (
      <>
        {!content && <Field name="cid" label="CID or path" required />}
        <Field name="name" label="Name" value={content?.name} />
        {inCluster && (
          <div class="pair">
            <Field name="copies" label="Copies" type="number" hint="By default as the cluster’s settings say" />
            <Field name="expiry" label="Expires in" hint="Such as 30d; by default never" />
          </div>
        )}
      </>
    ),
    verb: 'Pin',
    async run(values) {
      const cid = content?.cid ?? (await cidOf(values('cid')))
      const name = values('name') || undefined
      if (inCluster)
        await client.clusterPin(cid, {
          name,
          copies: Number(values('copies')) || undefined,
          expire_in: values('expiry') || undefined,
        })
      else await client.pin(cid, { name })
      return `${name ?? short(cid)} is pinned${inCluster ? '; its copies follow' : ''}`
    },
  })
}

export function removePin(inCluster: boolean, { cid, name }: { cid: string; name?: string | null }) {
  ask({
    title: `Unpin ${name || short(cid)}?`,
    body: (
      <p>
        Unless something else holds the content, garbage collection removes it from{' '}
        {inCluster ? 'every member' : 'this node'}.
      </p>
    ),
    verb: 'Unpin',
    isDestructive: true,
    async run() {
      await (inCluster ? client.clusterUnpin(cid) : client.unpin(cid))
      if (location.hash.includes(`cid=${cid}`)) go('pins')
      return 'The pin was removed'
    },
  })
}
