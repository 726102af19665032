/** What all views share: the event stream, the node and its cluster, and the history for the charts. */
import { IPFSError, type Routes, type Schemas } from 'ipfs-kit-sdk'
import { createContext } from 'preact'
import { useContext } from 'preact/hooks'
import { short } from '../format'
import { refresh, sleep, useQuery, useWhileVisible } from './query'
import { api, client, useSession } from './session'

const MAX_SAMPLES = 600
const MAX_ACTIVITY = 8
/** Events that are too frequent for the list of recent activity. */
const ROUTINE = /^(task\.(submitted|assigned|completed)|job\.running|copy\.|peer\.)/

export type Cluster = Routes['GET /api/v2/cluster/status']['json']
export type Resources = Routes['GET /api/v2/cluster/resources']['json']['members'][number]

export interface Member {
  peer: string
  name: string
  role: string
  isLeader: boolean
  /** The cluster does not watch leechers. */
  state?: string
  zone?: string | null
  resources?: Resources
}

/** Totals at one time, in seconds since 1970. */
export type Sample = Record<'time' | 'received' | 'sent' | 'stored' | 'completed' | 'failed', number>

const ended = { completed: 0, failed: 0 }
const loads = new Map<string, number[]>()
/** Also of members that have left, which events and jobs still mention. */
const names = new Map<string, string>()
let samples: Sample[] = []
let activity: Schemas['Event'][] = []

async function followEvents(signal: AbortSignal) {
  while (!signal.aborted) {
    try {
      for await (const event of client.events({ signal })) {
        const { type } = event
        if (type === 'heartbeat' || type === 'missed') {
          refresh()
          continue
        }
        if (type === 'task.completed') ended.completed++
        if (type === 'task.failed' || type === 'task.timed_out') ended.failed++
        if (!ROUTINE.test(type)) activity = [event, ...activity].slice(0, MAX_ACTIVITY)
        refresh(type)
      }
    } catch {
      // The query of the session reports a lost node or token.
      await sleep(1000)
    }
  }
}

async function sample(signal: AbortSignal) {
  const { block_bytes: stored } = await api.call('GET /status', { signal })
  for await (const { TotalIn: received, TotalOut: sent } of api.lines('POST /api/v0/stats/bw', { signal })) {
    samples = [...samples, { time: Date.now() / 1000, received, sent, stored, ...ended }].slice(-MAX_SAMPLES)
  }
  return samples
}

async function readResources(signal: AbortSignal) {
  const { members } = await api.call('GET /api/v2/cluster/resources', { signal })
  for (const { peer, load, cores } of members) loads.set(peer, [...(loads.get(peer) ?? []), load / cores].slice(-120))
  return new Map(members.map((member) => [member.peer, member]))
}

export function useLiveSource() {
  const { can, role } = useSession()
  const canRead = can('read')
  const paused = !canRead || !role
  useWhileVisible(async (signal) => void (canRead && (await followEvents(signal))), [canRead])
  useQuery(sample, [], { paused: !canRead })
  const status = useQuery((signal) => client.clusterStatus({ signal }), [paused], {
    on: /^(member|alert)\./,
    everyMs: 700,
    paused,
  })
  const cluster = status.data
  const reachesNoMaster = status.error instanceof IPFSError && ['offline', 'timeout'].includes(status.error.kind)
  const leader = reachesNoMaster ? null : cluster?.leader
  const resources = useQuery(readResources, [paused], { everyMs: 1000, paused: !leader }).data
  const named =
    useQuery((signal) => api.call('GET /api/v2/cluster/names', { signal }), [paused], {
      on: /^member\./,
      paused: !leader,
    }).data?.members ?? []

  const watched = cluster?.members ?? []
  const watchedPeers = new Set(watched.map(({ peer }) => peer))
  const leechers = named.filter(({ peer, role }) => !watchedPeers.has(peer) && role !== 'master' && role !== 'worker')
  const rank = ({ role }: Member) => ['worker', 'master'].indexOf(role)
  const members = [...watched, ...leechers]
    .map((member): Member => ({
      ...member,
      name: member.name ?? short(member.peer),
      isLeader: member.peer === leader,
      ...(reachesNoMaster && 'state' in member && { state: 'unknown' }),
      resources: leader ? resources?.get(member.peer) : undefined,
    }))
    .sort((a, b) => rank(b) - rank(a) || a.name.localeCompare(b.name))
  for (const { peer, name } of members) names.set(peer, name)
  for (const { node, peer } of watched) names.set(node, names.get(peer) ?? node)
  /** The name of a member with this peer ID or node ID. */
  const nameOf = (id: string) => names.get(id) ?? short(id)
  /** A message with names for its peer IDs, but for those in quoted commands. */
  const withNames = (text: string) =>
    text.replace(/'ipfs-kit [^']*'|\b\w{46,}\b/g, (id) => (id.startsWith("'") ? id : nameOf(id)))
  return { status, cluster, hasNoLeader: leader === null, members, nameOf, withNames, samples, activity, loads }
}

export const LiveContext = createContext<(ReturnType<typeof useLiveSource> & { isDisconnected: boolean }) | null>(null)

export const useLive = () => useContext(LiveContext)!
