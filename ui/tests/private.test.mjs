// The dashboard of a private cluster. The tests build on each other.
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { after, test } from 'node:test'
import { Daemon } from '../../sdk/js/scripts/daemon.mjs'
import { Dashboard, end, folder } from './browser.mjs'

const NAME = 'plan #1 & more.txt'
const TEXT = 'for members only'
const HOUR_MS = 3_600_000
const files = folder('plans', {
  [NAME]: TEXT,
  'long.txt': 'a line\n'.repeat(20_000),
  'dot.svg': '<svg xmlns="http://www.w3.org/2000/svg" width="7" height="7"/>',
})
const daemon = await new Daemon('laptop', { API_AUTH: 'required' }).start()
const cid = await daemon.run('add', '-rQ', files)
const ui = await Dashboard.open(daemon)
const { page } = ui
const step = (name, run, expected) => test(name, ui.step(run, expected))
const show = (name) => ui.visit(`files?path=${encodeURIComponent(`/ipfs/${cid}/${name}`)}`)
const read = async (link) => (await fetch(link)).text()
const downloadLink = page.getByRole('link', { name: 'Download' })
after(end)

async function signInWith(scope) {
  await page.getByLabel('API token').fill(await daemon.run('auth', 'create', scope, '--scope', scope))
  await page.keyboard.press('Enter')
  await ui.button('Sign out').waitFor()
}

/** Completes the open dialog, and checks the lifetime that the node has granted. */
async function createLink(lifetime, hours) {
  await page.getByLabel('Valid for').selectOption(lifetime)
  const [response] = await Promise.all([page.waitForResponse('**/share'), ui.answer('Create link')])
  assert.equal(Math.round(((await response.json()).expires_ms - Date.now()) / HOUR_MS), hours)

  await ui.see('It expires on')
  const link = await page.locator('dialog code').first().innerText()
  await ui.answer('Close')
  return link
}

step('a cluster is created as a private one', async () => {
  await signInWith('admin')
  await ui.follow('Members')
  await ui.press('Create a cluster')
  await page.getByLabel('Keep its content private').check()
  await ui.answer('Create')

  await ui.follow('Overview')
  await ui.see('Private: content and topics are for members only')
})

step('previews and downloads use signed links', async () => {
  await show('dot.svg')
  await page.waitForFunction(() => document.querySelector('.preview img')?.naturalWidth === 7)
  await show('long.txt')
  await ui.see('The first 64 KiB are shown')
  await show(NAME)
  await ui.see(TEXT)

  const [download] = await Promise.all([page.waitForEvent('download'), downloadLink.click()])
  assert.equal(download.suggestedFilename(), NAME)
  assert.equal(readFileSync(await download.path(), 'utf8'), TEXT)
  const proxied = { headers: { via: '1.1 proxy' } }
  assert.equal((await fetch(new URL(`/ipfs/${cid}`, download.url()), proxied)).status, 401)
})

step('a preview renews its link before that expires', async () => {
  const request = page.waitForRequest('**/share')
  await page.evaluate((ms) => {
    const { now } = Date
    Date.now = () => now() + ms
  }, HOUR_MS - 60_000)

  const { path } = await (await (await request).response()).json()
  await downloadLink.and(page.locator(`[href*="${path}"]`)).waitFor()
})

step('a file and a folder are shared for the chosen time', async () => {
  await ui.press('Share')
  await ui.inspect('private-share')
  assert.equal(await read(await createLink('30 days', 30 * 24)), TEXT)

  await show('')
  await ui.row(NAME).waitFor()
  await ui.press('Share')
  assert.equal(await read((await createLink('1 day', 24)) + encodeURIComponent(NAME)), TEXT)
})

step('a published name has no link for browsers', async () => {
  await ui.press('Publish')
  await ui.answer('Publish')
  await ui.see('For members of the cluster')
  assert.match(await page.locator('dialog code').innerText(), /^ipns:/)
  await ui.answer('Close')
})

step('a token that only reads shares for an hour at most', async () => {
  await ui.press('Sign out')
  await signInWith('read')
  await show(NAME)
  await ui.see(TEXT)

  await ui.press('Share')
  assert.equal(await page.getByLabel('Valid for').inputValue(), '3600')
  assert.deepEqual(await page.locator('dialog option').allInnerTexts(), ['10 minutes', '1 hour'])
  assert.equal(await read(await createLink('1 hour', 1)), TEXT)
})

step('the page follows a change of the mode', async () => {
  await daemon.run('cluster', 'config', 'propose', 'cluster.private', 'false')
  await downloadLink.and(page.locator('[href*="/ipfs/"]')).waitFor()
  await ui.follow('Overview')
  await ui.see('Content is public; topics are for members only')

  await daemon.run('cluster', 'config', 'propose', 'cluster.private_topics', 'false')
  await ui.see('Open: content and topics are public')
})
