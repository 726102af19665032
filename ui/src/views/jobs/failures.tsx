/** Why a job has failed: the input, the end of its log, and the command that repeats it. */
import type { Schemas } from 'ipfs-kit-sdk'
import { useLayoutEffect, useRef } from 'preact/hooks'
import { count, plural, short } from '../../format'
import { Card, Snippet } from '../../parts/basics'
import { API_OPTION, TokenNote } from '../../parts/command'
import { PagedTable } from '../../parts/table'
import { useLive } from '../../state/live'
import { useQuery } from '../../state/query'
import { contentHref, href } from '../../state/route'
import { useSession } from '../../state/session'
import { stat } from '../files/paths'

type FailedTask = Schemas['FailedTask']

const MAX_NAMED_ENTRIES = 5

/** The input folder of each failed stage, by the stage's name. The entries of a list are lines, and have none. */
async function readFolders(stages: Schemas['JobStage'][], signal: AbortSignal) {
  const folders = new Map<string, string>()
  for (const { name, over } of stages) {
    if (over && (await stat(`/ipfs/${over}`, signal)).type === 'directory') folders.set(name, over)
  }
  return folders
}

interface Failure extends FailedTask {
  folder?: string
}

function Entries({ failure: { entries, folder } }: { failure: Failure }) {
  const unnamed = entries.length - MAX_NAMED_ENTRIES
  return (
    <>
      {entries.slice(0, MAX_NAMED_ENTRIES).map((entry, index) => (
        <span key={index}>
          {index > 0 && ', '}
          {folder ? <a href={contentHref(`/ipfs/${folder}/${entry}`)}>{entry}</a> : <bdi>{entry}</bdi>}
        </span>
      ))}
      {unnamed > 0 && ` and ${count(unnamed)} more`}
    </>
  )
}

/** A traceback ends with its cause, so the end is in view first. */
function LogEnd({ text }: { text: string }) {
  const box = useRef<HTMLPreElement>(null)
  useLayoutEffect(() => box.current?.scrollTo(0, box.current.scrollHeight), [text])
  return (
    <pre ref={box} class="log" tabIndex={0}>
      {text}
    </pre>
  )
}

function Repeat({ command }: { command: string }) {
  return (
    <div class="field">
      <h3>Run this input again</h3>
      <Snippet text={command.replace(/^ipfs-kit job run/, (start) => `${start} ${API_OPTION}`)} />
      <small>
        It runs on the node of this dashboard alone, wherever you paste it.{' '}
        {command.includes(' --program ') && (
          <>
            That node must allow programs by its setting <code>tasks.program_authors</code>.
          </>
        )}
      </small>
      <TokenNote scopes={['read', 'tasks']} />
    </div>
  )
}

function Explanation({ failure, hasTaskPages }: { failure: Failure; hasTaskPages: boolean }) {
  const { withNames } = useLive()
  const { id, entries, error, log, repeat } = failure
  return (
    <div class="card failure bad" role="group" aria-label="Why it failed">
      <header>
        <h2>
          {entries.length ? 'Failed on ' : 'A task has failed'}
          <Entries failure={failure} />
        </h2>
        {id && hasTaskPages && <a href={href('jobs', { task: id })}>Open the task</a>}
      </header>
      <p>{withNames(error)}</p>
      {log && (
        <div>
          <h3>The end of its log</h3>
          <LogEnd text={log} />
        </div>
      )}
      {repeat && <Repeat command={repeat} />}
    </div>
  )
}

export function Failures({ job }: { job: Schemas['JobStatus'] }) {
  const { can } = useSession()
  const { withNames } = useLive()
  const stages = job.stages.filter(({ failed }) => failed > 0)
  const folders = useQuery((signal) => readFolders(stages, signal), [stages.map(({ over }) => over)], {
    once: true,
    paused: !can('read'),
  }).data

  // The node explains one task of each failed stage. An older one explains none.
  const failures = job.failed.map((task): Failure => ({ ...task, folder: folders?.get(task.stage ?? '') }))
  const explained = failures.filter(({ log, repeat }, index) => log || repeat || index === 0)
  const others = failures.filter((failure) => !explained.includes(failure))
  const unlisted = stages.reduce((sum, { failed }) => sum + failed, 0) - failures.length

  // A foreground job may have run on this node alone, and the cluster does not know such tasks.
  const hasTaskPages = !job.foreground
  return (
    <>
      {explained.map((failure, index) => (
        <Explanation key={index} failure={failure} hasTaskPages={hasTaskPages} />
      ))}
      {others.length > 0 && (
        <Card
          title="Other failed inputs"
          aside={unlisted > 0 && <small>and {plural(unlisted, 'more failed task')}, not listed here</small>}
        >
          <PagedTable
            rows={others}
            rowKey={({ id, entries }) => id ?? entries.join()}
            columns={{
              Input: (failure) => <Entries failure={failure} />,
              Error: ({ error }) => withNames(error),
              Task: hasTaskPages && (({ id }) => id && <a href={href('jobs', { task: id })}>{short(id)}</a>),
            }}
          />
        </Card>
      )}
    </>
  )
}
