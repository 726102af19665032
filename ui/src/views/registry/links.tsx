/** What the pages of the registry share: links to versions, and the notices of a reply. */
import type { Schemas } from 'ipfs-kit-sdk'
import { sentence, short } from '../../format'
import { Notice } from '../../parts/basics'
import { contentHref, href } from '../../state/route'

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
export const versionHref = (reference: string, id: string) => href('registry', { ...split(reference), id })

export function SourceLink({ source: { cid, reference } }: { source: Source }) {
  return <a href={reference ? versionHref(reference, cid) : contentHref(cid)}>{reference ?? short(cid)}</a>
}

export const chips = (texts: string[]) =>
  texts.map((text) => (
    <span key={text} class="chip">
      {text}
    </span>
  ))

export const notices = (warnings: string[] = []) =>
  warnings.map((warning) => <Notice key={warning} tone="warn" title={sentence(warning)} />)

/** The metrics or the parameters of a version. */
export const valuesOf = (values: unknown) => new Map(Object.entries(values as Record<string, number | string>))
