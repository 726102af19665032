/** The events about one member that this node still has, and those that follow. */
import type { Schemas } from 'ipfs-kit-sdk'
import { useState } from 'preact/hooks'
import { clock, date, reason } from '../../format'
import { Card } from '../../parts/basics'
import { useLive } from '../../state/live'
import { sleep, useWhileVisible } from '../../state/query'
import { client } from '../../state/session'
import { describe } from '../overview/activity'

const MAX_EVENTS = 50
const RETRY_MS = 3000
/** These alerts only repeat the events about a member's state. */
const STATE_ALERTS = ['member-silent', 'member-lost']

interface History {
  /** The newest first. */
  events: Schemas['Event'][]
  /** The time of the oldest event about any peer, or else of the stream's start. */
  since?: string
  isCut?: boolean
  error?: unknown
}

function withEvent(history: History, event: Schemas['Event'], peer: string): History {
  const { events } = history
  const since = history.since && history.since <= event.time ? history.since : event.time

  // A stream from the beginning always reports that earlier events are gone.
  const isGap = event.type === 'missed' && events.length > 0 && events[0]?.type !== 'missed'
  const isShown = event.data.peer === peer && !STATE_ALERTS.includes(event.data.name ?? '')
  if (!isShown && !isGap) return since === history.since ? history : { ...history, since }

  return { events: [event, ...events].slice(0, MAX_EVENTS), since, isCut: events.length === MAX_EVENTS }
}

function useHistory(peer: string): History {
  const [history, setHistory] = useState<History>({ events: [] })
  useWhileVisible(
    async (signal) => {
      while (!signal.aborted) {
        let read: History = { events: [] }
        try {
          for await (const event of client.events({ topics: ['members', 'alerts', 'peers'], after: 0, signal })) {
            read = withEvent(read, event, peer)
            setHistory(read)
          }
        } catch (error) {
          if (signal.aborted) return
          setHistory({ ...read, error })
          await sleep(RETRY_MS)
        }
      }
    },
    [peer],
  )
  return history
}

function textAndTone(event: Schemas['Event']): [string, string, string?] {
  if (event.type === 'missed') return ['Events may be missing here', 'warn']
  if (event.type === 'peer.connected') return [`${event.data.peer} connected to this node`, 'plain']
  if (event.type === 'peer.disconnected') return [`${event.data.peer} disconnected from this node`, 'plain']
  return describe(event, [])
}

const isToday = (time: string) => new Date(time).toDateString() === new Date().toDateString()

export function MemberEvents({ peer }: { peer: string }) {
  const { withNames } = useLive()
  const { events, since, isCut, error } = useHistory(peer)
  return (
    <Card title="Events" aside={<small>{error ? reason(error) : isCut && `The latest ${MAX_EVENTS}`}</small>}>
      {events.length > 0 && (
        <ol class="member-events">
          {events.map((event) => {
            const [text, tone] = textAndTone(event)
            return (
              <li key={`${event.id} ${event.type}`}>
                <i class={tone} />
                <span>{withNames(text)}</span>
                <small>{isToday(event.time) ? clock(event.time) : date(event.time)}</small>
              </li>
            )
          })}
        </ol>
      )}
      {since && (
        <small>
          {!events.length && 'None about this member. '}
          This node’s events go back to {date(since)}. It records them only while a dashboard or another reader follows
          them, and keeps the last 4,096 of each topic.
        </small>
      )}
    </Card>
  )
}
