/** What the pages of the registry share: reads of versions, links to them, and the notices of a reply. */
import type { Schemas } from 'ipfs-kit-sdk'
import { sentence, short } from '../../format'
import { Notice } from '../../parts/basics'
import { useLive } from '../../state/live'
import { contentHref, href } from '../../state/route'
import { api } from '../../state/session'

export type Kind = 'model' | 'dataset'
export type Version = Schemas['RegistryVersion']
export type Source = Version['sources'][number]

export const TITLES: Record<Kind, string> = { model: 'Models', dataset: 'Datasets' }
/** In a cluster each read asks the leader. */
export const POLLING = { everyMs: 3000 }

/** The kind and the name in `model:NAME@3`. */
export function split(reference: string): { kind: Kind; name: string } {
  const [kind, name = ''] = reference.split(/[:@]/)
  return { kind: kind === 'dataset' ? 'dataset' : 'model', name }
}

/** By id, because migrated versions may share a number. */
export const versionHref = (reference: string, id: string, path?: string) =>
  href('registry', { ...split(reference), id, path })

/** Compares a version with the one before it. */
export const compareHref = ({ reference, id }: Version) => href('registry', { ...split(reference), to: id })

export const readLog = (kind: Kind, name: string, signal: AbortSignal) =>
  api.call('GET /api/v2/registry/log', { query: { kind, arg: name }, signal })

export const readVersion = (kind: Kind, name: string, id: string, signal: AbortSignal) =>
  api.call('GET /api/v2/registry/version', { query: { kind, arg: `${name}@${id}` }, signal })

export function SourceLink({ source: { cid, reference } }: { source: Source }) {
  return <a href={reference ? versionHref(reference, cid) : contentHref(cid)}>{reference ?? short(cid)}</a>
}

/** The node that made a change, with a link if it is a member. */
export function Author({ peer }: { peer: string }) {
  const { members, nameOf } = useLive()
  const isMember = members.some((member) => member.peer === peer)
  return isMember ? <a href={href('members', { id: peer })}>{nameOf(peer)}</a> : <>{nameOf(peer)}</>
}

/** The path to a name's pages, for their headings. */
export const NameLinks = ({ kind, name }: { kind: Kind; name: string }) => (
  <>
    <a href={href('registry', { kind })}>{TITLES[kind]}</a> /{' '}
    <a href={href('registry', { kind, name })}>All versions</a>
  </>
)

export const chips = (texts: string[]) =>
  texts.map((text) => (
    <span key={text} class="chip">
      {text}
    </span>
  ))

export const notices = (warnings: string[] = []) =>
  warnings.map((warning) => <Notice key={warning} tone="warn" title={sentence(warning)} />)

/** The metrics or the parameters of a version, or the properties of a record. */
export const valuesOf = <Value = number | string,>(values: unknown) =>
  new Map(Object.entries(values as Record<string, Value>))
