/** Links to content at the gateway, and the dialog that shares them. In a private cluster they are signed, and expire. */
import type { DirectoryEntry } from 'ipfs-kit-sdk'
import { EyeOff } from 'lucide-preact'
import { date, shellWord } from '../../format'
import { Empty, Snippet } from '../../parts/basics'
import { API_OPTION, TokenNote } from '../../parts/command'
import { Field, ask } from '../../parts/dialog'
import { type Query, useQuery } from '../../state/query'
import { api, isLoopback, useSession } from '../../state/session'

const HOUR = 3600
const DAY = 24 * HOUR
/** Lifetimes in seconds. The long ones need the scope `write`. */
const SHORT_LIFETIMES = { [HOUR / 6]: '10 minutes', [HOUR]: '1 hour' }
const LIFETIMES = { ...SHORT_LIFETIMES, [DAY]: '1 day', [7 * DAY]: '7 days', [30 * DAY]: '30 days' }
const RENEW_AFTER_MS = 55 * 60_000

const suffix = ({ name, type }: DirectoryEntry) =>
  type === 'directory' ? '/' : `?filename=${encodeURIComponent(name)}`

const publicPath = (entry: DirectoryEntry) => `/ipfs/${entry.cid}${suffix(entry)}`

const sign = (cid: string, ttl_seconds: number) =>
  api.call('POST /api/v2/share', { body: { path: `/ipfs/${cid}`, ttl_seconds } })

/** By CID. A link is kept until it nearly expires, because another would restart a video and load pictures again. */
const keptLinks = new Map<string, { path: Promise<string>; renewAt: number }>()

function signedPath(cid: string): Promise<string> {
  const kept = keptLinks.get(cid)
  if (kept && Date.now() < kept.renewAt) return kept.path

  const path = sign(cid, HOUR).then(({ path }) => path)
  keptLinks.set(cid, { path, renewAt: Date.now() + RENEW_AFTER_MS })
  path.catch(() => keptLinks.delete(cid))
  return path
}

/** The link at which the page itself reads a CID, followed by `ending`. It needs a gateway and a CID. */
function useLink(cid: string | undefined, ending: string): Query<string> {
  const { gateway, isPrivate } = useSession()
  const linkOf = (path: string) => `${gateway}${path}${ending}`

  const paused = !isPrivate || !gateway || !cid
  const signed = useQuery(async () => linkOf(await signedPath(cid!)), [cid, linkOf('')], { paused })
  if (!gateway || !cid) return {}
  return isPrivate ? signed : { data: linkOf(`/ipfs/${cid}`) }
}

export const useEntryLink = (entry: DirectoryEntry) => useLink(entry.cid, suffix(entry))

/** One signature serves everything `below` the folder. */
export const useFolderLink = (cid?: string) => useLink(cid, '/')

export const below = (folderLink: string, path: string) =>
  folderLink + path.split('/').map(encodeURIComponent).join('/')

export const NoGateway = ({ path }: { path: string }) => (
  <Empty icon={EyeOff} title="Previews need the gateway">
    <p>Set gateway.address and restart the daemon, or fetch the file with:</p>
    <Snippet text={`ipfs-kit get ${shellWord(path)} ${API_OPTION}`} />
    <TokenNote scopes={['read']} />
  </Empty>
)

export function Links({ address, path, expiresMs }: { address: string; path?: string; expiresMs?: number | null }) {
  const { gateway, isPrivate } = useSession()
  return (
    <>
      {path && (gateway || isPrivate) && (
        <div class="field">
          <b>{gateway ? 'For a browser' : 'For a browser, after the address of a member’s gateway'}</b>
          <Snippet text={(gateway ?? '') + path} />
          {expiresMs && <small>It expires on {date(expiresMs)}.</small>}
          {gateway && isLoopback(new URL(gateway).hostname) && (
            <small>
              This link works on this machine only. The setting gateway.address opens the gateway to others.
            </small>
          )}
        </div>
      )}
      <div class="field">
        <b>{isPrivate ? 'For members of the cluster' : 'For any IPFS node that reaches this one'}</b>
        <Snippet text={address} />
      </div>
    </>
  )
}

function Lifetime() {
  const { can } = useSession()
  const field = { name: 'lifetime', label: 'Valid for', value: String(HOUR) }
  if (can('write')) return <Field {...field} options={LIFETIMES} />
  return <Field {...field} options={SHORT_LIFETIMES} hint="A longer time needs a token with the scope write." />
}

export function share(entry: DirectoryEntry, isPrivate: boolean) {
  const title = `Share ${entry.name}`
  const address = `ipfs://${entry.cid}`
  if (!isPrivate) return ask({ title, body: <Links address={address} path={publicPath(entry)} /> })

  ask({
    title,
    body: (
      <>
        <p>
          The cluster is private. Anyone with the link can read{' '}
          {entry.type === 'directory' ? 'everything in this folder' : 'this file'} until the link expires.
        </p>
        <Lifetime />
      </>
    ),
    verb: 'Create link',
    async run(values) {
      const { path, expires_ms } = await sign(entry.cid, Number(values('lifetime')))
      return <Links address={address} path={path + suffix(entry)} expiresMs={expires_ms} />
    },
  })
}
