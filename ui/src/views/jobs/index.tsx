/** Jobs: the cluster's detached jobs and tasks, and this node's foreground jobs. */
import type { Schemas } from 'ipfs-kit-sdk'
import { Plus, Workflow } from 'lucide-preact'
import { date } from '../../format'
import { Badge, Card, Empty, Heading, Loaded, Tabs } from '../../parts/basics'
import { PAGE_ROWS, Pager, Table, usePages } from '../../parts/table'
import { useQuery } from '../../state/query'
import { type Params, href } from '../../state/route'
import { api, useSession } from '../../state/session'
import { Job, titleOf } from './job'
import { Progress, timeOf } from './progress'
import { submitJob } from './submit'
import { Task, Tasks } from './tasks'

export function Jobs({ params: { id, task, tasks } }: { params: Params }) {
  const { can, role } = useSession()
  if (id) return <Job key={id} id={id} />
  if (task) return <Task key={task} id={task} />
  return (
    <>
      <Heading title="Jobs" about="A job runs a program over the entries of a folder, as many tasks.">
        {can('tasks') && (
          <button class="primary" onClick={() => submitJob(!!role)}>
            <Plus />
            Run a job
          </button>
        )}
      </Heading>
      {role && (
        <Tabs
          links={{ Jobs: href('jobs'), Tasks: href('jobs', { tasks: 'open' }) }}
          current={tasks ? 'Tasks' : 'Jobs'}
        />
      )}
      {role && tasks ? <Tasks state={tasks} /> : <JobList />}
    </>
  )
}

const stagesOf = ({ stages }: Schemas['JobStatus']) => stages.map(({ name, script }) => script ?? name).join(' → ')

function JobList() {
  const { role } = useSession()
  const pages = usePages<string>()
  const query = useQuery(
    (signal) =>
      api.call('GET /api/v2/jobs', { query: { foreground: true, limit: PAGE_ROWS, after: pages.after }, signal }),
    [pages.after],
    { on: /^job\./, everyMs: 700 },
  )
  return (
    <Card>
      <Loaded query={query}>
        {({ jobs }) => (
          <Table
            rows={jobs}
            rowKey={({ id }) => id}
            columns={{
              Job: (job) => (
                <>
                  <a href={href('jobs', { id: job.id })}>{titleOf(job)}</a>{' '}
                  {job.foreground && <span class="chip">foreground</span>}
                  {stagesOf(job) !== job.name && <small>{stagesOf(job)}</small>}
                </>
              ),
              State: ({ state }) => <Badge state={state} />,
              Progress: (job) => <Progress {...job} />,
              Time: timeOf,
              Submitted: ({ created_ms }) => date(created_ms),
            }}
          >
            <Empty icon={Workflow} title="No jobs yet">
              Run one from here, or with <code>ipfs-kit job run</code>.{' '}
              {role
                ? 'Jobs without --detach are listed only on the node that ran them.'
                : 'On a lone peer, a job ends with the page or command that started it.'}
            </Empty>
          </Table>
        )}
      </Loaded>
      <Pager pages={pages} next={query.data?.next} />
    </Card>
  )
}
