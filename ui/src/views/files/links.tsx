/** Links to content at the gateway, and the dialog that shares them. In a private cluster they are signed, and expire. */
import type { DirectoryEntry } from 'ipfs-kit-sdk'
import { useMemo } from 'preact/hooks'
import { date } from '../../format'
import { Snippet } from '../../parts/basics'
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

async function sign(entry: DirectoryEntry, ttl_seconds: number, signal?: AbortSignal) {
  const body = { path: `/ipfs/${entry.cid}`, ttl_seconds }
  const { path, expires_ms } = await api.call('POST /api/v2/share', { body, signal })
  return { path: path + suffix(entry), expires_ms }
}

/** The path at which the page itself reads an entry. */
export function useGatewayPath(entry: DirectoryEntry): Query<string> {
  const { isPrivate } = useSession()
  const inputs = [entry.cid, entry.name, isPrivate]

  // A link is kept until it nearly expires, because another would restart a video.
  const kept = useMemo(() => ({ path: '', renewAt: 0 }), inputs)
  const read = async (signal: AbortSignal) => {
    if (Date.now() >= kept.renewAt) {
      kept.path = (await sign(entry, HOUR, signal)).path
      kept.renewAt = Date.now() + RENEW_AFTER_MS
    }
    return kept.path
  }

  const signed = useQuery(read, inputs, { paused: !isPrivate })
  return isPrivate ? signed : { data: publicPath(entry) }
}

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
      const { path, expires_ms } = await sign(entry, Number(values('lifetime')))
      return <Links address={address} path={path} expiresMs={expires_ms} />
    },
  })
}
