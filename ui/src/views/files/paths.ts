/** Paths of content: in the files tree, under `/ipfs/` and `/ipns/`, or in a dataset or model. */
import type { DirectoryEntry } from 'ipfs-kit-sdk'
import { api, client } from '../../state/session'

export const isInTree = (path: string) => !/^(\/ip[fn]s\/|dataset:|model:)/.test(path)
export const join = (folder: string, name: string) => `${folder.replace(/\/$/, '')}/${name}`

/** Nothing for a CID, a name or a version by itself. */
export function parentOf(path: string): string | undefined {
  const parent = path.replace(/\/?[^/]+\/*$/, '')
  if (isInTree(path)) return parent || '/'
  return /^(\/ip[fn]s)?$/.test(parent) ? undefined : parent
}

/** The path that a user means by a CID, an `ipfs://` address, a gateway's link or a path. */
export function contentPath(text: string): string {
  const [, space, rest = ''] = /^(?:https?:\/\/[^/]+\/)?(ip[fn]s)(?::\/)?\/([^?#]+)/.exec(text) ?? []
  if (space) return `/${space}/${percentDecoded(rest)}`
  if (/^(\/|dataset:|model:)/.test(text)) return text.replace(/^(\w+:)\/\//, '$1')
  return /^(Qm\w{44}|ba\w{30,})(\/|$)/.test(text) ? `/ipfs/${text}` : `/${text}`
}

export function percentDecoded(text: string): string {
  try {
    return decodeURIComponent(text)
  } catch {
    return text
  }
}

export async function stat(path: string, signal?: AbortSignal): Promise<DirectoryEntry> {
  const arg = path.startsWith('/ipns/') ? await client.resolve(path, { signal }) : path
  const { Hash, Type, Size, CumulativeSize } = await api.call('POST /api/v0/files/stat', {
    query: { arg, timeout: '30s' },
    signal,
  })
  const name = path.split('/').findLast(Boolean) ?? ''
  return Type === 'directory'
    ? { cid: Hash, name, type: Type, size: CumulativeSize }
    : { cid: Hash, name, type: 'file', size: Size }
}

/** The CID of what a user has typed. A bare CID needs no block, and no scope `read`. */
export async function cidOf(text: string): Promise<string> {
  const path = contentPath(text)
  return /^\/ipfs\/(\w+)\/?$/.exec(path)?.[1] ?? (await stat(path)).cid
}

export async function namesIn(folder: string): Promise<Set<string>> {
  const { Entries } = await api.call('POST /api/v0/files/ls', { query: { arg: folder } })
  return new Set(Entries?.map(({ Name }) => Name))
}
