/** The cluster's tasks, and one of them with its output. */
import { FolderOpen, Info, ListChecks, RotateCw, X } from 'lucide-preact'
import { date, sentence, short } from '../../format'
import { Badge, Card, Choice, Empty, Figure, Heading, Id, Loaded, Notice } from '../../parts/basics'
import { ActionButton, ask } from '../../parts/dialog'
import { Log } from '../../parts/log'
import { PAGE_ROWS, Pager, Table, usePages } from '../../parts/table'
import { useLive } from '../../state/live'
import { useQuery } from '../../state/query'
import { contentHref, go, href } from '../../state/route'
import { api, useSession } from '../../state/session'
import { MemberLink } from '../members/link'

const STATES = {
  open: 'Not ended',
  pending: 'Pending',
  running: 'Running',
  completed: 'Completed',
  failed: 'Failed',
  cancelled: 'Cancelled',
  timed_out: 'Timed out',
}

/** A page of the API, and how many of its tasks were shown before. */
interface Cursor {
  after?: string
  skip: number
}

/** The API's pages have other lengths than the table's, and end with each state. */
async function readPage(state: string, { after, skip }: Cursor, signal: AbortSignal) {
  const tasks = []
  for (; ; skip = 0) {
    const page = await api.call('GET /api/v2/tasks', {
      query: { state: state === 'open' ? undefined : state, after },
      signal,
    })
    const end: number = skip + PAGE_ROWS - tasks.length
    tasks.push(...page.tasks.slice(skip, end))
    if (page.tasks.length > end) return { tasks, next: { after, skip: end } }
    if (!page.next) return { tasks }
    after = page.next
  }
}

export function Tasks({ state }: { state: string }) {
  const pages = usePages<Cursor>(state)
  const query = useQuery((signal) => readPage(state, pages.after ?? { skip: 0 }, signal), [state, pages.after], {
    on: /^task\./,
  })
  return (
    <Card aside={<Choice label="State" value={state} options={STATES} onChange={(tasks) => go('jobs', { tasks })} />}>
      <Loaded query={query}>
        {({ tasks }) => (
          <Table
            rows={tasks}
            rowKey={({ id, state }) => id + state}
            columns={{
              Task: ({ id }) => <a href={href('jobs', { task: id })}>{short(id)}</a>,
              Kind: ({ kind }) => kind,
              State: ({ state }) => <Badge state={state} />,
              Worker: ({ worker }) => worker && <MemberLink peer={worker} />,
              Attempts: ({ attempts }) => attempts,
            }}
          >
            <Empty icon={ListChecks} title="No such tasks">
              Choose another state, or run a job.
            </Empty>
          </Table>
        )}
      </Loaded>
      <Pager pages={pages} next={query.data?.next} />
    </Card>
  )
}

async function* readOutput(id: string, signal: AbortSignal) {
  let position = {}
  for (;;) {
    const { text, next, attempt, printed, running } = await api.call('GET /api/v2/tasks/output', {
      query: { id, wait_ms: 10_000, ...position },
      signal,
    })
    yield { task: id, text }
    if (!running && (next >= printed || !text)) return
    position = { offset: next, attempt }
  }
}

function cancel(id: string) {
  ask({
    title: 'Cancel this task?',
    verb: 'Cancel the task',
    isDestructive: true,
    async run() {
      await api.call('POST /api/v2/tasks/cancel', { body: { id } })
      return 'The task was cancelled'
    },
  })
}

const retry = (id: string) =>
  api.call('POST /api/v2/tasks/retry', { body: { id } }).then((task) => go('jobs', { task: task.id }))

export function Task({ id }: { id: string }) {
  const { can } = useSession()
  const { withNames } = useLive()
  const query = useQuery((signal) => api.call('GET /api/v2/tasks/status', { query: { id }, signal }), [id])
  const task = query.data
  return (
    <>
      <Heading
        title={`Task ${task?.kind ?? ''}`}
        about={
          <>
            <a href={href('jobs', { tasks: 'open' })}>Tasks</a> / <Id id={id} />
          </>
        }
      >
        {can('tasks') &&
          task &&
          (['pending', 'assigned', 'running'].includes(task.state) ? (
            <button onClick={() => cancel(id)}>
              <X />
              Cancel
            </button>
          ) : (
            <ActionButton run={() => retry(id)} done="It runs again as a new task">
              <RotateCw />
              Retry
            </ActionButton>
          ))}
        {can('read') && task?.input && (
          <a class="button" href={contentHref(task.input)}>
            Open the input
          </a>
        )}
        {can('read') && task?.result && (
          <a class="button primary" href={contentHref(task.result)}>
            <FolderOpen />
            Open the result
          </a>
        )}
      </Heading>
      <Loaded query={query}>
        {({ state, error, waiting, worker, author, attempts, accepted_ms, changed_ms }) => (
          <>
            {error && <Notice tone="bad">{withNames(error)}</Notice>}
            {waiting && (
              <Notice tone="busy" icon={Info}>
                {withNames(sentence(waiting))}
              </Notice>
            )}
            <div class="figures">
              <Figure title="State" value={<Badge state={state} />}>
                {changed_ms && `since ${date(changed_ms)}`}
              </Figure>
              <Figure title="Worker" value={worker ? <MemberLink peer={worker} /> : '–'} />
              <Figure title="Attempts" value={attempts} />
              <Figure title="Submitted by" value={author ? <MemberLink peer={author} /> : '–'}>
                {accepted_ms && date(accepted_ms)}
              </Figure>
            </div>
            {worker && <Log read={(signal) => readOutput(id, signal)} inputs={[]} />}
          </>
        )}
      </Loaded>
    </>
  )
}
