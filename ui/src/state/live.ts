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

export type Sample = Schemas['NodeSample']

/** Only masters count tasks. On other members the page does, from their events. */
const ended = { completed: 0, failed: 0 }
const loads = new Map<string, number[]>()
/** Also of members that have left, which events and jobs still mention. */
const names = new Map<string, string>()
let samples: Sample[] = []
let activity: Schemas['Event'][] = []
/** The stream begins with the events that the node still has. */
let lastEventId = 0

async function followEvents(signal: AbortSignal) {
  while (!signal.aborted) {
    try {
      let openedAt: string | undefined
      for await (const event of client.events({ after: lastEventId, signal })) {
        const { id, type, time } = event
        lastEventId = id
        openedAt ??= time
        if (type === 'heartbeat' || type === 'missed') {
          refresh()
          continue
        }
        if (time >= openedAt) {
          if (type === 'task.completed') ended.completed++
          if (type === 'task.failed' || type === 'task.timed_out') ended.failed++
        }
        if (!ROUTINE.test(type)) activity = [event, ...activity].slice(0, MAX_ACTIVITY)
        refresh(type)
      }
    } catch {
      // The query of the session reports a lost node or token.
      await sleep(1000)
    }
  }
}

async function readSamples(signal: AbortSignal) {
  const query = { after: samples.at(-1)?.time_ms }
  const { samples: added } = await api.call('GET /api/v2/history', { query, signal })

  // The page's own count says nothing about older samples.
  for (const sample of added.slice(-3)) sample.tasks ??= { ...ended }

  // They overlap after the node's clock was set back.
  const earlier = samples.filter(({ time_ms }) => time_ms < (added[0]?.time_ms ?? Infinity))
  samples = [...earlier, ...added].slice(-MAX_SAMPLES)
  return samples
}

/** Members on one machine have its name by default. Equal names get the end of the peer ID. */
function withDistinctNames<T extends { peer: string; name?: string | null }>(members: T[]) {
  const counts = new Map<T['name'], number>()
  for (const { name } of members) counts.set(name, (counts.get(name) ?? 0) + 1)

  const distinct = ({ peer, name }: T) => {
    if (!name) return short(peer)
    return counts.get(name) === 1 ? name : `${name} (${peer.slice(-6)})`
  }
  return members.map((member) => ({ ...member, name: distinct(member) }))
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
  useQuery(readSamples, [], { paused: !canRead })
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
  const members = withDistinctNames([...watched, ...leechers])
    .map((member): Member => ({
      ...member,
      isLeader: member.peer === leader,
      ...(reachesNoMaster && 'state' in member && { state: 'unknown' }),
      resources: leader ? resources?.get(member.peer) : undefined,
    }))
    .sort((a, b) => rank(b) - rank(a) || a.name.localeCompare(b.name))
  for (const { peer, name } of members) names.set(peer, name)
  for (const { node, peer } of watched) names.set(node, names.get(peer) ?? node)
  /** The name of a member with this peer ID or node ID. */
  const nameOf = (id: string) => names.get(id) ?? short(id)
  /** A message with names for its peer IDs, except in commands: in backticks, or quotes from older members. */
  const withNames = (text: string) =>
    text.replace(/(['`])ipfs-kit .*?\1|(?<!\/)\b\w{46,}\b/g, (match, quote) => (quote ? match : nameOf(match)))
  const labelsOf = (id: string) => named.find(({ peer }) => peer === id)?.labels ?? []
  return {
    status,
    cluster,
    hasNoLeader: leader === null,
    members,
    nameOf,
    withNames,
    labelsOf,
    samples,
    activity,
    loads,
  }
}

export const LiveContext = createContext<(ReturnType<typeof useLiveSource> & { isDisconnected: boolean }) | null>(null)

export const useLive = () => useContext(LiveContext)!
