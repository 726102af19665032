// What a new user sees at the addresses that the demo prints.
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { Dashboard, end } from './browser.mjs'
import { CHECKOUT, startDemo } from './demo.mjs'

const demo = await startDemo()
const ui = await Dashboard.at(demo.dashboard)
const { page } = ui
const step = (name, run) => test(name, ui.step(run))
after(async () => {
  await end()
  assert.equal(await demo.stop(), 0)
})

step('the cluster is healthy, and its members have names', async () => {
  await ui.see('The cluster is healthy')
  await ui.figure('Members alive', '5 of 5')
  for (const name of ['master-1', 'master-2', 'master-3', 'worker-1', 'worker-2', 'leecher-1'])
    await page.locator('.topology').getByText(name, { exact: true }).waitFor()
})

step('charts and activity show the work that had ended before the page was opened', async () => {
  for (const chart of ['Traffic', 'Storage', 'Tasks'])
    await page.getByRole('img', { name: new RegExp(`^${chart} .* at most [0.]*[1-9]`) }).waitFor()
  await ui.see('Job recount-words completed')
})

step('every view of the navigation has something to show', async () => {
  const links = await page.getByRole('navigation', { name: 'Views' }).getByRole('link').all()
  assert.ok(links.length > 1)

  for (const link of links) {
    const view = await link.innerText()
    await link.click()
    await link.and(page.locator('[aria-current=page]')).waitFor()
    await page.locator('main').locator('tbody tr, li').first().waitFor()
    await ui.inspect(`demo-${view.toLowerCase()}`)
    assert.deepEqual(await page.locator('main').locator('.empty, .notice.bad').allInnerTexts(), [], view)
  }
})

step('the views have the results of the steps', async () => {
  const rows = {
    files: ['docs'],
    pins: ['docs', 'from=demo', '2 of 2'],
    'registry?kind=dataset': ['shapes'],
    jobs: ['recount-words', 'completed'],
    'search?q=tag%3Ddemo': ["The demo's input"],
    settings: ['pins.repair_delay', 'revision 1'],
  }
  for (const [view, texts] of Object.entries(rows)) {
    await ui.visit(view)
    await ui.row(...texts).waitFor()
  }
})

step('a worker’s page has its tasks', async () => {
  await ui.follow('Members')
  await ui.follow('worker-1')
  await ui.figure('State', 'alive')
  await page.getByRole('region', { name: 'Tasks' }).getByText('completed').first().waitFor()
  await ui.inspect('demo-member')
})

step('the dataset of shapes has a README, a table and a gallery', async () => {
  const open = (name) => ui.visit(`files?path=dataset:shapes/${name}`)
  await open('README.md')
  await page.getByRole('heading', { name: 'Shapes', exact: true }).waitFor()

  await open('shapes.csv')
  await ui.row('pictures/circle-red-20.png', 'circle', 'red').waitFor()

  await open('pictures')
  const picture = page.locator('.gallery img').first()
  await page.waitForFunction((image) => image.naturalWidth === 96, await picture.elementHandle())
  await ui.inspect('demo-gallery')
})

test('the gateway link leads to the files', async () => {
  await page.goto(demo.content)
  const link = await page.getByRole('link', { name: 'architecture.md', exact: true }).evaluate(({ href }) => href)
  // A private gateway has sent the browser to the content's own origin.
  assert.match(new URL(link).hostname, /\.ipfs\.localhost$/)
  const served = await (await page.goto(link)).text()
  assert.equal(served, readFileSync(join(CHECKOUT, 'docs/architecture.md'), 'utf8'))
})
