/** What a pin's owner and name say about its origin: a version, a job or a user. */
import { short } from '../../format'
import { useLive } from '../../state/live'
import { href } from '../../state/route'
import { split } from '../registry/links'

interface Pin {
  cid: string
  name?: string | null
  owner?: string | null
  author?: string | null
}

/** `dataset:NAME` or `model:NAME`, if the pin keeps one of its versions. */
export const versionsOwning = ({ owner }: Pin) => /^registry:((?:dataset|model):.+)/.exec(owner ?? '')?.[1]

/** The result of a foreground job has no owner, and is known by its name. */
export const isOfJob = ({ name, owner }: Pin) => (owner ? owner.startsWith('job:') : !!name?.startsWith('job result: '))

/** A version gets its number, and its pin a name, when its push ends. */
export const pinName = (pin: Pin) => pin.name || versionsOwning(pin) || short(pin.cid)

/** The member or token that made a user's pin. */
export function Author({ pin: { author } }: { pin: Pin }) {
  const { nameOf } = useLive()
  const [, kind, name = ''] = /^(member|token):(.+?)(?:@\w{46,})?$/.exec(author ?? '') ?? []
  return <>{kind === 'member' ? nameOf(name) : kind ? `the token ${name}` : 'A user'}</>
}

export function Owner({ pin }: { pin: Pin }) {
  const versions = versionsOwning(pin)
  if (versions) {
    const { kind, name } = split(versions)
    return (
      <a href={href('registry', { kind, name })}>
        {kind} {name}
      </a>
    )
  }

  const job = /^job:([a-z2-7]{16})(:checkpoint-\d)?$/.exec(pin.owner ?? '')?.[1]
  return job ? <a href={href('jobs', { id: job })}>job {job}</a> : <>{pin.owner}</>
}
