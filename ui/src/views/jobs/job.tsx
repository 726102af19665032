/** One job: why it has failed, its stages, timeline and log. */
import type { Schemas } from 'ipfs-kit-sdk'
import { FolderOpen, Info, RotateCw, X } from 'lucide-preact'
import { count, date, sentence, short } from '../../format'
import { Badge, Card, Figure, Heading, Id, Loaded, Notice } from '../../parts/basics'
import { ActionButton, ask } from '../../parts/dialog'
import { Log } from '../../parts/log'
import type { Output } from '../../parts/log-lines'
import { PagedTable } from '../../parts/table'
import { useLive } from '../../state/live'
import { useQuery } from '../../state/query'
import { contentHref, href } from '../../state/route'
import { api, useSession } from '../../state/session'
import { MemberLink } from '../members/link'
import { Failures } from './failures'
import { endsWithThisPage } from './local'
import { Progress, timeLeft, timeOf } from './progress'
import { Timeline } from './timeline'

const MAX_PREFIX_CHARACTERS = 40

export const titleOf = ({ name, id }: Schemas['JobStatus']) => name || short(id)

function cancel(job: Schemas['JobStatus']) {
  ask({
    title: `Cancel ${titleOf(job)}?`,
    body: <p>Its running tasks are stopped. {!job.foreground && 'A retry continues with what is left.'}</p>,
    verb: 'Cancel the job',
    isDestructive: true,
    async run() {
      await api.call('POST /api/v2/jobs/cancel', { query: { id: job.id } })
      return 'The job was cancelled'
    },
  })
}

/** The end of an input's path, on one line. */
function prefixOf(input: string): string {
  const characters = [...input.replace(/\p{Cc}/gu, ' ')]
  const end = characters.slice(-MAX_PREFIX_CHARACTERS).join('')
  return characters.length > MAX_PREFIX_CHARACTERS ? `…${end}` : end
}

async function* readLog({ id, stages }: Schemas['JobStatus'], signal: AbortSignal): AsyncGenerator<Output> {
  const query = { id, follow: true }
  for await (const { task, stage, first, text } of api.lines('GET /api/v2/jobs/logs', { query, signal })) {
    const prefix = stages.length > 1 ? `${stage} ${prefixOf(first)}` : prefixOf(first)
    yield { task, prefix, text }
  }
}

export function Job({ id }: { id: string }) {
  const { can } = useSession()
  const { withNames } = useLive()
  const query = useQuery((signal) => api.call('GET /api/v2/jobs/status', { query: { id }, signal }), [id], {
    on: /^job\./,
    everyMs: 700,
  })
  const job = query.data
  const canRetry = !job?.foreground && (job?.state === 'failed' || job?.state === 'cancelled')
  return (
    <>
      <Heading
        title={job ? titleOf(job) : 'Job'}
        about={
          <>
            <a href={href('jobs')}>Jobs</a> / <Id id={id} /> {job?.foreground && <span class="chip">foreground</span>}
          </>
        }
      >
        {can('tasks') && job && !job.ended_ms && (
          <button onClick={() => cancel(job)}>
            <X />
            Cancel
          </button>
        )}
        {can('tasks') && canRetry && (
          <ActionButton run={() => api.call('POST /api/v2/jobs/retry', { query: { id } })} done="The job runs again">
            <RotateCw />
            Retry
          </ActionButton>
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
            {job.error && <Notice tone="bad">{withNames(job.error)}</Notice>}
            {job.failed.length > 0 && <Failures job={job} />}
            {job.foreground && !job.ended_ms && (
              <Notice tone="busy" icon={Info}>
                {endsWithThisPage(id)
                  ? 'This job stops if you close or reload this tab. You can open other views meanwhile.'
                  : 'This job stops with the command, program or page that started it.'}
              </Notice>
            )}
            {[job.waiting ?? [], job.notes].flat().map((note) => (
              <Notice key={note} tone="busy" icon={Info}>
                {withNames(sentence(note))}
              </Notice>
            ))}
            <div class="figures">
              <Figure title="State" value={<Badge state={job.state} />}>
                submitted by <MemberLink peer={job.author} />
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
                  Stage: ({ name, script }) => (
                    <>
                      <b>{name}</b>
                      <small>{script}</small>
                    </>
                  ),
                  State: ({ state }) => <Badge state={state} />,
                  Progress: (stage) => <Progress {...stage} />,
                  Result: ({ cid, seconds_left }) =>
                    cid ? <a href={contentHref(cid)}>{short(cid)}</a> : timeLeft(seconds_left),
                }}
              />
            </Card>
            {/* The tasks of a foreground job have no start times. */}
            {!job.foreground && <Timeline job={job} />}
            {can('read') ? (
              <Log read={(signal) => readLog(job, signal)} inputs={[job.ended_ms]} />
            ) : (
              <p>The log needs a token with the scope read.</p>
            )}
          </>
        )}
      </Loaded>
    </>
  )
}
