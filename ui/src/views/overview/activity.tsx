/** The latest events, in words. */
import type { Schemas } from 'ipfs-kit-sdk'
import { Activity as ActivityIcon } from 'lucide-preact'
import { clock, sentence, short } from '../../format'
import { Empty, toneOf } from '../../parts/basics'
import { useLive } from '../../state/live'
import { useQuery } from '../../state/query'
import { href } from '../../state/route'
import { api } from '../../state/session'

/** An event's text, tone and link. */
export function describe(
  { type, message, data }: Schemas['Event'],
  jobs: Schemas['JobStatus'][],
): [string, string, string?] {
  const { peer, role, state, name, cid, task, kind, job } = data
  const [subject, change = ''] = type.split('.')
  const memberPage = peer ? href('members', { id: peer }) : undefined
  const verb = change.replace('_', ' ')
  switch (subject) {
    case 'member': {
      const what =
        { joined: `joined as a ${role}`, changed: `is ${state}`, elected: 'is the new leader' }[change] ?? verb
      return [`${peer} ${what}`, toneOf(state ?? 'leader'), memberPage]
    }
    case 'alert': {
      // Its remedy is at the top of the page while it is open.
      const problem = message.split(/[:;] /, 1).join()
      return change === 'opened'
        ? [sentence(problem), 'warn', memberPage]
        : [`Resolved: ${problem}`, 'good', memberPage]
    }
    case 'pin':
      return [`Pin ${name || cid} ${verb}`, 'plain', href('pins', { of: 'node' })]
    case 'cluster_pin':
      return [`Cluster pin ${cid} ${verb}`, 'plain', href('pins')]
    case 'task':
      return [`Task ${kind} ${verb}`, toneOf(change), href('jobs', { task: task ?? '' })]
    case 'job':
      return [
        `Job ${jobs.find(({ id }) => id === job)?.name || short(job ?? '')} ${change === 'pending' ? 'submitted' : verb}`,
        change === 'pending' ? 'busy' : toneOf(change),
        href('jobs', { id: job ?? '' }),
      ]
    default:
      return [`${type} ${message}`, 'plain']
  }
}

export function Activity() {
  const { activity, withNames, hasNoLeader } = useLive()
  // Events have no names of jobs.
  const latest = useQuery((signal) => api.call('GET /api/v2/jobs', { query: { limit: 20 }, signal }), [], {
    on: /^job\.pending/,
    everyMs: 60_000,
    paused: hasNoLeader || !activity.some(({ data }) => data.job),
  }).data
  if (!activity.length)
    return (
      <Empty icon={ActivityIcon} title="All quiet">
        Changes of members, pins and jobs appear here as they happen.
      </Empty>
    )
  return (
    <ol class="activity">
      {activity.map((event) => {
        const [text, tone, link] = describe(event, latest?.jobs ?? [])
        return (
          <li key={event.id}>
            <i class={tone} />
            <a href={link} title={withNames(text)}>
              {withNames(text)}
            </a>
            <small>{clock(event.time)}</small>
          </li>
        )
      })}
    </ol>
  )
}
