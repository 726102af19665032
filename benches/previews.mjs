#!/usr/bin/env node
// Measures the dashboard's previews in Chromium with an empty cache, from opening the address until the data is drawn:
// large tables, and a large folder of pictures. Also the bytes that they read, and the script that the overview loads.
//   benches/previews.mjs [MEGABYTES [PICTURES]]     by default 1,000 and 50,000; IPFS_KIT_BIN names the binary
// TMPDIR needs eight times MEGABYTES. WRITERS names a folder for the Python environment of the Parquet writers.
import { execFileSync, execSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { existsSync, mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

const [MEGABYTES = 1000, PICTURES = 50_000] = process.argv.slice(2).map(Number)
const RUNS = 5
const PICTURE_SIDE = 64
const TABLES = {
  'table.csv': 'CSV',
  'pyarrow.parquet': 'Parquet of pyarrow',
  'polars.parquet': 'Parquet of Polars',
  'duckdb.parquet': 'Parquet of DuckDB',
}

const root = join(import.meta.dirname, '..')
const writers = process.env.WRITERS ?? join(root, 'target/ci-tools/writers')
if (!existsSync(join(root, 'ui/node_modules'))) execSync('npm ci --no-audit --no-fund', { cwd: join(root, 'ui') })
execFileSync(join(root, 'tests/interop/venv.sh'), ['../../ui/tests/writers', writers])
process.env.IPFS_KIT_BIN ??= join(root, 'target/release/ipfs-kit')
const { Daemon, scratch } = await import('../sdk/js/scripts/daemon.mjs')
const { Dashboard, end } = await import('../ui/tests/browser.mjs')

/** A BMP of noise, with three bytes a pixel. */
function picture() {
  const pixels = randomBytes(3 * PICTURE_SIDE ** 2)
  const header = Buffer.alloc(54)
  const fields = [header.length + pixels.length, 0, header.length, 40, PICTURE_SIDE, PICTURE_SIDE, 1 | (24 << 16)]
  header.write('BM')
  fields.forEach((field, index) => header.writeUInt32LE(field, 2 + 4 * index))
  return Buffer.concat([header, pixels])
}

const data = join(scratch, 'data')
mkdirSync(join(data, 'pictures'), { recursive: true })
for (let index = 0; index < PICTURES; index++) writeFileSync(join(data, `pictures/${index}.bmp`), picture())
execFileSync(join(writers, 'bin/python'), [join(import.meta.dirname, 'previews.py'), data, String(MEGABYTES)])

const daemon = await new Daemon('master').start()
await daemon.run('cluster', 'init')
const cid = await daemon.run('add', '-rQ', data)

// These run in the page, and give its clock once the view is complete.
function hasRows() {
  if (document.querySelector('.preview .notice')) throw new Error(document.querySelector('.preview .notice').innerText)
  return document.querySelectorAll('.data tbody tr').length === 50 && performance.now()
}

function hasPictures() {
  const isOnScreen = (image) => image.getBoundingClientRect().top < innerHeight
  const images = [...document.querySelectorAll('.gallery img')].filter(isOnScreen)
  return images.length > 0 && images.every((image) => image.naturalWidth > 0) && performance.now()
}

const hasMembers = () => !!document.querySelector('.topology a') && performance.now()

/** Opens a view in a new browser context. `bytes` counts the bodies of the addresses that match `counted`. */
async function open(view, isShown, counted) {
  const { page } = await Dashboard.at('about:blank')
  const bodies = []
  page.on('response', (response) => counted.test(response.url()) && bodies.push(response.body()))

  await page.goto(`${daemon.url}/ui/#/${view}`, { waitUntil: 'commit' })
  const ms = await (await page.waitForFunction(isShown, null, { polling: 10 })).jsonValue()
  const bytes = (await Promise.all(bodies)).reduce((sum, { length }) => sum + length, 0)
  await page.close()
  return { ms, bytes }
}

async function median(name, isShown) {
  const runs = []
  while (runs.length < RUNS) runs.push(await open(`files?path=/ipfs/${cid}/${name}`, isShown, /\?filename=/))
  return runs.sort((one, other) => one.ms - other.ms)[Math.floor(RUNS / 2)]
}

console.log(`| tables of ${MEGABYTES} MB, ${PICTURES} pictures | ipfs-kit |\n|---|---|`)
for (const [name, title] of Object.entries(TABLES)) {
  const { ms, bytes } = await median(name, hasRows)
  console.log(`| first rows of ${title}, ms | ${ms.toFixed(0)} |`)
  console.log(`| read of ${title}, KB | ${(bytes / 1000).toFixed(0)} |`)
}
console.log(`| first screen of pictures, ms | ${(await median('pictures', hasPictures)).ms.toFixed(0)} |`)
console.log(`| script of the overview, bytes | ${(await open('overview', hasMembers, /\.js$/)).bytes} |`)
await end()
