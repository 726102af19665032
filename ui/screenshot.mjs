// Writes docs/dashboard.png: the overview of a real cluster that stores files and runs jobs over them.
import { randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { Daemon } from '../sdk/js/scripts/daemon.mjs'
import { Dashboard, end, folder } from './tests/browser.mjs'

const node = (name) => new Daemon(name, { TASKS_HANDLERS: 'render=/bin/sleep 1' })
const master = await node('master-1').start()
await master.run('cluster', 'init', '--timing', 'wan')
for (const name of ['master-2', 'master-3', 'worker-1', 'worker-2', 'worker-3'])
  await node(name).join(master, name.split('-')[0])
const ui = await Dashboard.open(master)

await ui.page.setViewportSize({ width: 1400, height: 924 })

const began = performance.now()
let job
for (let batch = 1; performance.now() - began < 35_000; batch++) {
  if (job) await master.run('job', 'wait', job.id)
  const files = Object.fromEntries(Array.from({ length: 60 }, (_, index) => [index, randomBytes(150_000)]))
  const cid = await master.run('add', '-rQ', '--pin-name', `scans-${batch}`, folder('batch', files))
  job = JSON.parse(
    await master.run(
      'job',
      'run',
      'render',
      '--over',
      cid,
      '--name',
      `render-${batch}`,
      '--detach',
      '--format',
      'json',
    ),
  )
}
await node('laptop').join(master, 'leecher')
await ui.page.getByRole('link', { name: 'laptop' }).waitFor()
await ui.figure('Tasks running', /^[4-9]$/)
await ui.see('The cluster is healthy')
await ui.page.screenshot({ path: join(import.meta.dirname, '../docs/dashboard.png'), caret: 'initial' })
await end()
