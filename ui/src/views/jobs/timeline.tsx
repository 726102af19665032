/** A job's tasks as bars over time, with a lane for each worker. */
import type { Schemas } from 'ipfs-kit-sdk'
import { plural, span } from '../../format'
import { Card, Loaded, toneOf } from '../../parts/basics'
import { Pager, usePages } from '../../parts/table'
import { useLive } from '../../state/live'
import { useQuery } from '../../state/query'
import { href } from '../../state/route'
import { api } from '../../state/session'
import { MemberLink } from '../members/link'

const PAGE_TASKS = 500

interface Run {
  task: Schemas['JobTask']
  from: number
  to: number
}

/** Tasks that overlap go into different rows of their worker's lane. */
function lanes(runs: Run[]): [string, Run[][]][] {
  const byWorker = new Map<string, Run[][]>()
  for (const run of [...runs].sort((a, b) => a.from - b.from)) {
    const worker = run.task.worker ?? ''
    const rows = byWorker.get(worker) ?? []
    const free = rows.find((row) => row.at(-1)!.to <= run.from)
    if (free) free.push(run)
    else byWorker.set(worker, [...rows, [run]])
  }
  return [...byWorker]
}

export function Timeline({ job }: { job: Schemas['JobStatus'] }) {
  const { nameOf } = useLive()
  const pages = usePages<number>()
  const query = useQuery(
    (signal) =>
      api.call('GET /api/v2/jobs/tasks', { query: { id: job.id, limit: PAGE_TASKS, after: pages.after }, signal }),
    [pages.after],
    { once: !!job.ended_ms },
  )
  const now = job.ended_ms ?? Date.now()
  const runs = (query.data?.tasks ?? []).flatMap((task) =>
    task.worker && task.started_ms
      ? [{ task, from: task.started_ms, to: Math.max(task.ended_ms ?? now, task.started_ms) }]
      : [],
  )
  const begin = Math.min(...runs.map(({ from }) => from))
  const length = Math.max(...runs.map(({ to }) => to - begin), 1)
  const percent = (share: number) => `${100 * share}%`
  const legend = (
    <div class="legend">
      {['completed', 'running', 'failed'].map((state) => (
        <span key={state}>
          <i class={toneOf(state)} />
          {state}
        </span>
      ))}
    </div>
  )
  return (
    <Card title="Timeline" aside={legend}>
      <Loaded query={query}>
        {() =>
          !runs.length ? (
            <p class="muted">No task has started.</p>
          ) : (
            <div class="timeline">
              {lanes(runs)
                .sort(([a], [b]) => nameOf(a).localeCompare(nameOf(b)))
                .map(([worker, rows]) => (
                  <div key={worker}>
                    <div>
                      <b>
                        <MemberLink peer={worker} />
                      </b>
                      <small>{plural(rows.flat().length, 'task')}</small>
                    </div>
                    <div class="lane" aria-hidden="true">
                      {rows.flatMap((row, index) =>
                        row.map(({ task, from, to }) => (
                          <a
                            key={task.id}
                            tabIndex={-1}
                            class={toneOf(task.state)}
                            href={href('jobs', { task: task.id })}
                            title={`${task.stage}: ${task.first}, ${task.state}, ${span(to - from)}`}
                            style={{
                              left: percent((from - begin) / length),
                              width: percent((to - from) / length),
                              top: percent(index / rows.length),
                              height: percent(0.85 / rows.length),
                            }}
                          />
                        )),
                      )}
                    </div>
                  </div>
                ))}
              <div>
                <span />
                <div class="axis">
                  {[0, 0.5, 1].map((share) => (
                    <small key={share}>{span(Math.round(begin - job.created_ms + share * length))}</small>
                  ))}
                </div>
              </div>
            </div>
          )
        }
      </Loaded>
      <Pager pages={pages} next={query.data?.next} />
    </Card>
  )
}
