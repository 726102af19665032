/** How far a job or a stage is. */
import type { Schemas } from 'ipfs-kit-sdk'
import { count, plural, span } from '../../format'
import { Bar, toneOf } from '../../parts/basics'

export function Progress({ state, ended, tasks }: { state: string; ended: number; tasks: number }) {
  return (
    <>
      <Bar label="Progress" share={state === 'completed' ? 1 : ended / tasks} tone={toneOf(state)} />
      <small>
        {count(ended)} of {plural(tasks, 'task')}
      </small>
    </>
  )
}

export const timeLeft = (seconds: number | null) =>
  seconds === null ? '' : `${span(Math.max(seconds, 1) * 1000)} left`

export const timeOf = ({ created_ms, ended_ms, seconds_left }: Schemas['JobStatus']) =>
  ended_ms ? span(ended_ms - created_ms) : timeLeft(seconds_left)
