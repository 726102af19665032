/** The jobs of a lone peer. Each lasts as long as its request, and so as long as this page. */
import type { Routes } from 'ipfs-kit-sdk'
import { Workflow, X } from 'lucide-preact'
import { reason } from '../../format'
import { Badge, Card, Empty, IconButton } from '../../parts/basics'
import { ask } from '../../parts/dialog'
import { PagedTable } from '../../parts/table'
import { contentHref } from '../../state/route'
import { api } from '../../state/session'
import { Store, useStore } from '../../state/store'
import { Progress, timeLeft } from './progress'

interface LocalJob {
  id: number
  title?: string
  state: string
  tasks: number
  ended: number
  note?: string
  cid?: string
  request: AbortController
}

const jobs = new Store<LocalJob[]>([])
/** One at a time: each holds one of the browser's six connections. */
let queue = Promise.resolve()

const isOpen = ({ state }: LocalJob) => state === 'pending' || state === 'running'
addEventListener('beforeunload', (event) => jobs.value.some(isOpen) && event.preventDefault())

export function runLocally(spec: Routes['POST /api/v2/jobs']['request']['body']) {
  const id = jobs.value.length
  const request = new AbortController()
  const { signal } = request
  const update = (change: Partial<LocalJob>) =>
    jobs.set(jobs.value.map((job) => (job.id === id ? { ...job, ...change } : job)))
  jobs.set([{ id, title: spec.name ?? spec.kind, state: 'pending', tasks: 0, ended: 0, request }, ...jobs.value])
  signal.onabort = () => update({ state: 'cancelled', note: '' })
  const run = async () => {
    for await (const line of api.lines('POST /api/v2/jobs', { body: { ...spec, parallel: 0 }, signal })) {
      if ('progress' in line) {
        const { tasks, ended, seconds_left } = line.progress
        update({ state: 'running', tasks, ended, note: timeLeft(seconds_left) })
      } else {
        const { tasks, cid, failed } = line.done
        update({ state: failed.length ? 'failed' : 'completed', tasks, ended: tasks, cid, note: failed[0]?.error })
      }
    }
  }
  queue = queue.then(run).catch((error) => void (signal.aborted || update({ state: 'failed', note: reason(error) })))
}

function cancel({ title, request }: LocalJob) {
  ask({
    title: `Cancel ${title}?`,
    verb: 'Cancel the job',
    isDestructive: true,
    run() {
      request.abort()
      return Promise.resolve('The job was cancelled')
    },
  })
}

export function LocalJobs() {
  return (
    <Card>
      <PagedTable
        rows={useStore(jobs)}
        rowKey={({ id }) => id}
        columns={{
          Job: ({ title, note }) => (
            <>
              <b>{title}</b>
              <small>{note}</small>
            </>
          ),
          State: ({ state }) => <Badge state={state} />,
          Progress: (job) => <Progress {...job} />,
          Actions: (job) =>
            job.cid ? (
              <a href={contentHref(job.cid)}>Open the result</a>
            ) : (
              isOpen(job) && <IconButton label="Cancel the job" icon={X} onClick={() => cancel(job)} />
            ),
        }}
      >
        <Empty icon={Workflow} title="No jobs yet">
          On a lone peer a job runs while this page is open. In a cluster, even of one machine, it continues without the
          page.
        </Empty>
      </PagedTable>
    </Card>
  )
}
