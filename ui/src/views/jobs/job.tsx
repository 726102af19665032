/** One job: its stages, timeline, failures and log. */
import type { Schemas } from 'ipfs-kit-sdk'
import { FolderOpen, Info, RotateCw, X } from 'lucide-preact'
import { count, date, sentence, short } from '../../format'
import { Badge, Card, Figure, Heading, Id, Loaded, Notice } from '../../parts/basics'
import { ask, perform } from '../../parts/dialog'
import { Log } from '../../parts/log'
import { PagedTable } from '../../parts/table'
import { useLive } from '../../state/live'
import { useQuery } from '../../state/query'
import { contentHref, href } from '../../state/route'
import { api, useSession } from '../../state/session'
import { Progress, timeLeft, timeOf } from './progress'
import { Timeline } from './timeline'

export const titleOf = ({ name, id }: Schemas['JobStatus']) => name || short(id)

function cancel(job: Schemas['JobStatus']) {
  ask({
    title: `Cancel ${titleOf(job)}?`,
    body: <p>Its running tasks are stopped. A retry continues with what is left.</p>,
    verb: 'Cancel the job',
    isDestructive: true,
    async run() {
      await api.call('POST /api/v2/jobs/cancel', { query: { id: job.id } })
      return 'The job was cancelled'
    },
  })
}

export function Job({ id }: { id: string }) {
  const { can } = useSession()
  const { nameOf, withNames, members } = useLive()
  const query = useQuery((signal) => api.call('GET /api/v2/jobs/status', { query: { id }, signal }), [id], {
    on: /^job\./,
    everyMs: 700,
  })
  const job = query.data
  async function* readLog(signal: AbortSignal) {
    for await (const { stage, worker, text } of api.lines('GET /api/v2/jobs/logs', {
      query: { id, follow: true },
      signal,
    })) {
      yield text.trimEnd().replace(/^/gm, () => `${stage} ${nameOf(worker ?? '')} │ `) + '\n'
    }
  }
  return (
    <>
      <Heading
        title={job ? titleOf(job) : 'Job'}
        about={
          <>
            <a href={href('jobs')}>Jobs</a> / <Id id={id} />
          </>
        }
      >
        {can('tasks') && job && !job.ended_ms && (
          <button onClick={() => cancel(job)}>
            <X />
            Cancel
          </button>
        )}
        {can('tasks') && (job?.state === 'failed' || job?.state === 'cancelled') && (
          <button onClick={() => perform(api.call('POST /api/v2/jobs/retry', { query: { id } }), 'The job runs again')}>
            <RotateCw />
            Retry
          </button>
        )}
        {can('read') && job?.cid && (
          <a class="button primary" href={contentHref(job.cid)}>
            <FolderOpen />
            Open the result
          </a>
        )}
      </Heading>
      <Loaded query={query}>
        {(job) => (
          <>
            {job.error && <Notice tone="bad">{sentence(withNames(job.error))}</Notice>}
            {[job.waiting ?? [], job.notes].flat().map((note) => (
              <Notice key={note} tone="busy" icon={Info}>
                {sentence(withNames(note))}
              </Notice>
            ))}
            <div class="figures">
              <Figure title="State" value={<Badge state={job.state} />}>
                submitted by {nameOf(job.author)}
              </Figure>
              <Figure title="Tasks ended" value={`${count(job.ended)} of ${count(job.tasks)}`}>
                {count(job.stages.reduce((sum, { failed }) => sum + failed, 0))} failed
              </Figure>
              <Figure title="Entries" value={count(job.entries)}>
                {count(job.reused)} reused
              </Figure>
              <Figure title="Time" value={timeOf(job) || '–'}>
                from {date(job.created_ms)}
              </Figure>
            </div>
            <Card title="Stages">
              <PagedTable
                rows={job.stages}
                rowKey={({ name }) => name}
                columns={{
                  Stage: ({ name }) => <b>{name}</b>,
                  State: ({ state }) => <Badge state={state} />,
                  Progress: (stage) => <Progress {...stage} />,
                  Result: ({ cid, seconds_left }) =>
                    cid ? <a href={contentHref(cid)}>{short(cid)}</a> : timeLeft(seconds_left),
                }}
              />
            </Card>
            {job.failed.length > 0 && (
              <Card title="Failures">
                <PagedTable
                  rows={job.failed}
                  rowKey={({ id, entries }) => id ?? entries.join()}
                  columns={{
                    Entries: ({ entries }) => entries.slice(0, 5).join(', ') + (entries.length > 5 ? ', …' : ''),
                    Error: ({ error }) => withNames(error),
                    Task: ({ id }) => id && <a href={href('jobs', { task: id })}>{short(id)}</a>,
                  }}
                />
              </Card>
            )}
            <Timeline job={job} />
            {can('read') ? (
              <Log read={readLog} inputs={[job.ended_ms, members.length > 0]} />
            ) : (
              <p>The log needs a token with the scope read.</p>
            )}
          </>
        )}
      </Loaded>
    </>
  )
}
