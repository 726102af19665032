/** The client of the node that served the page, its token, and what that allows. */
import { IPFSClient, IPFSError, type Schemas } from 'ipfs-kit-sdk'
import { createContext } from 'preact'
import { useContext } from 'preact/hooks'

const TOKEN_KEY = 'token'
const ANSWER_MS = 10_000
const apiUrl = new URL('..', location.href).href
const token = sessionStorage.getItem(TOKEN_KEY) ?? undefined

export const hasToken = token !== undefined
export const client = new IPFSClient({ apiUrl, token })
export const api = client.api

let isAdmitted = hasToken

/** Null if the user has to sign in. */
export async function readSession(): Promise<Schemas['Session'] | null> {
  const signal = AbortSignal.timeout(ANSWER_MS)
  // A browser logs every 401 as an error; this route leaves out the ID instead.
  isAdmitted ||= 'id' in (await api.call('GET /health', { signal }))
  try {
    return isAdmitted ? await api.call('GET /api/v2/session', { signal }) : null
  } catch (error) {
    if (error instanceof IPFSError && error.status === 401) return null
    throw error
  }
}

/** Both reload the page, so that nothing read with one token remains for the next. */
export async function signIn(token: string) {
  await new IPFSClient({ apiUrl, token }).api.call('GET /api/v2/session')
  sessionStorage.setItem(TOKEN_KEY, token)
  location.reload()
}

export function signOut() {
  sessionStorage.removeItem(TOKEN_KEY)
  location.reload()
}

export const isLoopback = (host: string) => /^(localhost|127\.[\d.]+|\[::1\])$/.test(host)

/** The gateway as this browser reaches it: on the page's host, unless it has an address of its own. */
function reachable(gateway: string): string {
  const url = new URL(gateway)
  if (isLoopback(url.hostname) && !isLoopback(location.hostname)) url.hostname = location.hostname
  return url.origin
}

export const SessionContext = createContext<Schemas['Session'] | null>(null)

export function useSession() {
  const session = useContext(SessionContext)
  const can = (scope: Schemas['Scope']) => session?.scopes.includes(scope) ?? false
  const role = session?.role
  return {
    can,
    role,
    tokenName: session?.token,
    gateway: session?.gateway ? reachable(session.gateway) : undefined,
    isPrivate: session?.private ?? false,
    /** Only masters change members and the cluster's settings. */
    canManage: can('admin') && role === 'master',
    canPinInCluster: can('write') && (role === 'master' || role === 'worker'),
  }
}
