#!/usr/bin/env node
// Measures the dashboard of a large cluster in Chromium: its size, the time until each view shows its data in a browser
// with an empty cache, and the time until a change appears. IPFS Cluster has no dashboard to measure beside it.
//   benches/dashboard.mjs [PINS [TASKS]]     by default 1,000,000 and 100,000; IPFS_KIT_BIN names the binary
import { execSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { request } from 'node:http'
import { join } from 'node:path'
import { json } from 'node:stream/consumers'

const [PINS = 1_000_000, TASKS = 100_000] = process.argv.slice(2).map(Number)
const BATCH = 1000
const source = join(import.meta.dirname, '../ui')
if (!existsSync(join(source, 'node_modules'))) execSync('npm ci --no-audit --no-fund', { cwd: source })
process.env.IPFS_KIT_BIN ??= join(source, '../target/release/ipfs-kit')
const { Daemon } = await import('../sdk/js/scripts/daemon.mjs')
const { Dashboard, end } = await import('../ui/tests/browser.mjs')

const master = await new Daemon('master').start()
await master.run('cluster', 'init')
await master.run('cluster', 'config', 'set', 'tasks.per_author', '100000')
const worker = await new Daemon('worker').join(master, 'worker')

async function post(path, body) {
  const options = { method: 'POST', headers: { 'content-type': 'application/json' } }
  const [response] = await once(request(`${master.url}/api/${path}`, options).end(JSON.stringify(body)), 'response')
  const reply = await json(response)
  if (response.statusCode !== 200) throw new Error(reply.Message)
}

function repeat(times, clients, work) {
  const client = async () => {
    while (times-- > 0) await work()
  }
  return Promise.all(Array.from({ length: clients }, client))
}

const cids = (count) =>
  randomBytes(32 * count)
    .toString('hex')
    .match(/.{64}/g)
    .map((digest) => `f01551220${digest}`)

await repeat(TASKS, 128, () => post('v2/tasks', { kind: 'noop', wait_ms: 20_000 }))
// The holder of the copies is paused, because the content does not exist.
worker.child.kill('SIGSTOP')
await repeat(PINS / BATCH, 4, () => post('v2/cluster/pins', { cids: cids(BATCH) }))
await master.run('files', 'mkdir', '/folder')
await post('v2/meta', { records: cids(100).map((cid) => ({ cid, name: cid })) })

/** The page's clock, once it has this many matches of `selector`. */
async function shown(page, selector, count = 1) {
  const has = ([selector, count]) => document.querySelectorAll(selector).length >= count && performance.now()
  return (await page.waitForFunction(has, [selector, count], { polling: 10 })).jsonValue()
}

console.log(`| ${PINS} pins, ${TASKS} tasks | ipfs-kit |\n|---|---|`)
const ui = await Dashboard.open(master, 'pins?q=new')
const files = await ui.page.evaluate(() =>
  performance
    .getEntries()
    .filter(({ name }) => name.includes('/ui/'))
    .map((file) => file.encodedBodySize),
)
console.log(`| size, KB compressed | ${(files.reduce((sum, bytes) => sum + bytes) / 1000).toFixed(0)} |`)
await shown(ui.page, '.empty')
const delays = []
for (let count = 1; count <= 8; count++) {
  const began = performance.now()
  await post('v2/cluster/pins', { cids: cids(1), name: `new ${count}` })
  await shown(ui.page, 'tbody tr', count)
  delays.push(performance.now() - began)
}
console.log(`| a new pin appears, the slowest of ${delays.length}, ms | ${Math.max(...delays).toFixed(0)} |`)
await ui.page.close()

const times = []
for (const view of [
  'overview',
  'members',
  'files',
  'pins',
  'jobs',
  'jobs?tasks=completed',
  'search',
  'network',
  'settings',
]) {
  const { page } = await Dashboard.open(master, view)
  times.push(await shown(page, { overview: '.topology a', jobs: '.empty', network: '.badge' }[view] ?? 'tbody tr'))
  console.log(`| ${view}, ms | ${times.at(-1).toFixed(0)} |`)
  await page.close()
}
console.log(`| slowest view, ms | ${Math.max(...times).toFixed(0)} |`)
await end()
