// Models and datasets in the dashboard, and the views that lead to them: first on a lone peer, then in a cluster.
// The tests build on each other.
//   WRITERS   a Python environment with ipfs_kit_sdk and huggingface_hub, which runs the lines that a version's page offers
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { after, test } from 'node:test'
import { promisify } from 'node:util'
import { Daemon, binary } from '../../sdk/js/scripts/daemon.mjs'
import { Dashboard, end, folder } from './browser.mjs'

const SDK_PYTHON = join(process.env.WRITERS, 'bin/python')
const MARKUP = '<img src=x onerror=alert(1)>'
const ODD_FILE = `${MARKUP} & "100%" #1?.txt`
const LONG_METRIC = 'validation_'.repeat(9)
const README = `# The net\n\nIt finds **cats**.\n\n${MARKUP}\n\n<script>alert(2)</script>\n`

const daemon = await new Daemon('laptop', { API_AUTH: 'required' }).start()
const tokens = {}
for (const scope of ['admin', 'read', 'write'])
  tokens[scope] = await daemon.run('auth', 'create', scope, '--scope', scope)
const ui = await Dashboard.open(daemon, 'registry')
const { page } = ui
page.on('dialog', (dialog) => ui.errors.push(`a script ran: ${dialog.message()}`))
after(end)

const step = (name, run, expected) => test(name, ui.step(run, expected))
const card = (name) => page.getByRole('region', { name, exact: true })
const heading = (name) => page.getByRole('heading', { name, exact: true }).waitFor()
const json = async (...args) => JSON.parse(await daemon.run(...args, '--format', 'json'))

let folders = 0
const newFolder = (files) => folder(`folder-${folders++}`, files)
const push = (kind, name, files, ...options) => daemon.run(kind, 'push', name, newFolder(files), ...options)

async function linesFor(title) {
  await ui.press(title)
  await page.getByRole('button', { name: title, pressed: true }).waitFor()
  return page.locator('.snippet').innerText()
}

async function signIn(scope) {
  await page.getByLabel('API token').fill(tokens[scope])
  await page.keyboard.press('Enter')
  await ui.see(`as ${scope}`)
}

async function post(route, body) {
  const headers = { authorization: `Bearer ${tokens.admin}`, 'content-type': 'application/json' }
  const response = await fetch(`${daemon.url}/api/${route}`, { method: 'POST', headers, body: JSON.stringify(body) })
  assert.ok(response.ok, await response.text())
}

/** Runs a program as a user without a repo would, in a new folder. */
async function runElsewhere(program, ...args) {
  const cwd = newFolder({ '.keep': '' })
  const PATH = `${dirname(binary)}:${process.env.PATH}`
  const env = { PATH, HOME: cwd, IPFS_KIT_API_TOKEN: tokens.read, HF_TOKEN: tokens.read }
  const { stdout } = await promisify(execFile)(program, args, { cwd, env })
  return { cwd, printed: stdout.trim() }
}

step('the registry opens on datasets while there are no models', async () => {
  await signIn('admin')
  await ui.see('No models yet')
  await push('dataset', 'raw', { 'a.txt': 'raw' })
  await ui.row('raw').waitFor()
  await page.locator('[aria-current=page]').getByText('Datasets').waitFor()
  await ui.follow('Models')
  await ui.see('No models yet')
})

step('versions are listed with their metrics and aliases', async () => {
  await push('dataset', 'clean', { 'a.txt': 'clean' }, '--from=dataset:raw')
  const first = { 'weights.bin': 'old', 'same.txt': 'same', 'gone.txt': 'left behind' }
  const metrics = ['--metric=accuracy=0.91', '--metric=Version=7', '--metric=loss=0.4']
  await push('model', 'acme/net', first, ...metrics, '--param=rate=0.1', '--alias=production')
  await ui.follow('acme/net')
  await page.getByRole('img', { name: 'accuracy in 1 of 1 version: at least 0.91, at most 0.91' }).waitFor()
  assert.equal(await page.getByRole('link', { name: /^Compare/ }).count(), 0)

  const second = { 'weights.bin': 'newer', 'same.txt': 'same', 'README.md': README, [`notes/${ODD_FILE}`]: MARKUP }
  const options = ['--metric=accuracy=0.95', '--param=rate=2e-05', '--from=dataset:clean', '-m', MARKUP, '--force']
  await push('model', 'acme/net', second, ...options)
  await push('model', 'acme/net', second, '--metric=accuracy=0.9412345678', '--metric=loss=0.25')
  await ui.row('@1', 'production', '0.91').waitFor()
  await ui.row('@2', MARKUP, '0.95', 'dataset:clean@1').waitFor()
  await ui.row('production', 'moved to @1').waitFor()
  await ui.inspect('registry-versions')
})

step('metrics are plotted over the versions', async () => {
  await page.getByRole('img', { name: 'accuracy in 3 of 3 versions: at least 0.91, at most 0.95' }).waitFor()
  const loss = page.locator('.metric').filter({ hasText: 'loss' })
  await loss.getByText('@3 0.25').waitFor()
  await loss.getByText('in 2 of 3 versions').waitFor()
  await loss.locator('.u-over').hover()
  await loss.getByText('@2 not recorded').waitFor()
})

step('many metrics, odd names and extreme values are plotted', async () => {
  const histories = [
    [MARKUP, 1, 2],
    ['Actions', -3, -5],
    ['__proto__', 0, 0],
    ['close', 0.1, 0.10000000000000002],
    ['huge', -1.7e308, 1.7e308],
    ['tiny', 1e-300, 2e-300],
    [LONG_METRIC, 1, 1234567890],
  ]
  const content = await daemon.run('add', '-Q', join(newFolder({ 'one.txt': 'the only file' }), 'one.txt'))
  for (const place of [1, 2]) {
    const metrics = Object.fromEntries(histories.map((history) => [history[0], history[place]]))
    await post('v2/registry/push', { kind: 'model', content, version: { name: 'odd', metrics } })
  }

  await ui.visit('registry?kind=model&name=odd')
  await ui.see('1 to 6 of 7')
  await ui.see('With the first 4 metrics')
  for (const [name] of histories.slice(0, 6)) await heading(name)
  await ui.inspect('registry-metrics')
  await ui.press('Next')
  await page.getByRole('img', { name: `${LONG_METRIC} in 2 of 2 versions: at least 1, at most 1234567890` }).waitFor()

  const metrics = { [LONG_METRIC]: 1, [`${LONG_METRIC}2`]: 2 }
  await post('v2/registry/push', { kind: 'model', content, version: { name: 'odd', metrics } })
  await ui.row('@3').waitFor()
  await ui.inspect('registry-long-metrics')
})

step('a version that is one file shows that file', async () => {
  await ui.follow('@2')
  await page.locator('pre').getByText('the only file').waitFor()
  await card('Metrics').getByText(MARKUP).waitFor()
  await ui.inspect('registry-one-file')
  assert.equal(await ui.button('Hugging Face').count(), 0)

  const { cwd } = await runElsewhere('sh', '-c', await linesFor('Shell'))
  assert.equal(readFileSync(join(cwd, 'odd@2'), 'utf8'), 'the only file')
})

step('a version shows its README, files, copy and lineage', async () => {
  await ui.visit('registry?kind=model&name=acme/net')
  await ui.follow('@2')
  await heading('The net')
  await page.locator('strong').getByText('cats').waitFor()
  await ui.row('weights.bin').waitFor()
  await card('Copies').getByText('One complete copy, on this node').waitFor()
  await card('Parameters').getByText('2e-05').waitFor()
  await ui.row('dataset:raw@1', 'dataset:clean@1').waitFor()
  assert.equal(await page.locator('main').locator('script, [onerror]').count(), 0)
  await ui.inspect('registry-version')

  await ui.follow('notes')
  await ui.follow(ODD_FILE)
  await page.reload()
  await page.locator('pre').getByText(MARKUP).waitFor()
  const path = page.getByRole('navigation', { name: 'Path' })
  assert.doesNotMatch(await path.innerText(), /Qm|baf/)
  await ui.inspect('registry-file')
  await ui.follow('Open in Files')
  await heading('Files')
  await page.locator('pre').getByText(MARKUP).waitFor()
  await page.goBack()
  await heading('acme/net@2')
  await path.getByRole('link').first().click()
  await heading('The net')
})

step('the line for the shell fetches the version', async () => {
  await ui.see('IPFS_KIT_API_TOKEN')
  const { cwd } = await runElsewhere('sh', '-c', await linesFor('Shell'))
  assert.equal(readFileSync(join(cwd, 'net@2/weights.bin'), 'utf8'), 'newer')
  assert.match(await linesFor('Python'), /models\.pull\("acme\/net@2"\)/)
})

test('the lines for Python fetch the version', async () => {
  const versions = [
    ['model&name=acme/net&id=2', 'weights.bin', 'newer'],
    ['dataset&name=clean&id=1', 'a.txt', 'clean'],
  ]
  for (const [address, file, content] of versions) {
    await ui.visit(`registry?kind=${address}`)
    await ui.row(file).waitFor()
    for (const title of ['Python', 'Hugging Face']) {
      const { printed } = await runElsewhere(SDK_PYTHON, '-c', `${await linesFor(title)}\nprint(path)`)
      assert.equal(readFileSync(join(printed, file), 'utf8'), content)
    }
  }
})

step('the labels of an axis tell close values apart', async () => {
  await page.evaluate(() => {
    const { fillText } = CanvasRenderingContext2D.prototype
    window.labels = new Set()
    CanvasRenderingContext2D.prototype.fillText = function (text, ...place) {
      window.labels.add(text)
      fillText.call(this, text, ...place)
    }
  })
  await push('model', 'close', { 'a.txt': '1' }, '--metric=share=0.99991', '--metric=steps=123456781')
  await push('model', 'close', { 'a.txt': '2' }, '--metric=share=0.99994', '--metric=steps=123456784')
  await ui.visit('registry?kind=model&name=close')
  await heading('steps')
  await ui.inspect('registry-close-metrics')

  const labels = await page.evaluate(() => [...window.labels].filter((text) => /^\d/.test(text)))
  assert.deepEqual(labels.sort(), ['0.99991', '0.999925', '0.99994', '123456781', '123456782.5', '123456784'])
})

step('two versions are compared', async () => {
  await ui.visit('registry?kind=model&name=acme/net&id=2')
  await ui.follow('Compare')
  await ui.see('2 added, 1 changed, 1 removed')
  await ui.row('accuracy', '0.91', '0.95', '+0.04').waitFor()
  await ui.row('loss', '0.4', 'not recorded').waitFor()
  await ui.row('rate', '0.1', '2e-05').waitFor()
  await ui.row('weights.bin', 'changed', '3 B', '5 B').waitFor()
  await ui.row(ODD_FILE, 'added').waitFor()
  assert.equal(await ui.row('same.txt').count(), 0)
  await ui.inspect('registry-compare')

  await page.getByLabel('From', { exact: true }).selectOption('@3')
  await ui.see('No files differ')
  await page.goBack()
  await ui.follow('gone.txt')
  await heading('acme/net@1')
  await page.locator('pre').getByText('left behind').waitFor()

  // The oldest version has none before it.
  await ui.follow('Compare')
  await ui.see('2 added, 1 changed, 1 removed')
  await ui.follow('All versions')
  await ui.follow('Compare versions')
  await ui.row('accuracy', '0.95', '0.9412345678').waitFor()
  await ui.visit('registry?kind=model&name=acme/net&to=nothing')
  await ui.see('acme/net has no such version')
})

step('a comparison says when it is cut', async () => {
  // Copies of copies make 120,000 paths of few blocks.
  const files = Object.fromEntries(Array.from({ length: 300 }, (_, index) => [`${index}.txt`, 'x']))
  let cid = await daemon.run('add', '-rQ', newFolder(files))
  for (const top of ['/inner', '/outer']) {
    await daemon.run('files', 'mkdir', top)
    for (let copy = 0; copy < 20; copy++) await post(`v0/files/cp?arg=/ipfs/${cid}&arg=${top}/${copy}`)
    cid = await daemon.run('files', 'stat', '--hash', top)
  }
  await push('dataset', 'wide', { 'a.txt': 'a' })
  await post('v2/registry/push', { kind: 'dataset', content: cid, version: { name: 'wide' } })

  await ui.visit('registry?kind=dataset&name=wide')
  await ui.follow('Compare versions')
  await ui.see('the rest is not listed')
  await ui.see(/At least 99,\d+ added/)
})

step('an invalid alias is refused while it is typed', async () => {
  await ui.visit('registry?kind=model&name=acme/net')
  await ui.press('Set an alias for @2')
  await ui.see('In use')
  const field = page.getByLabel('Alias', { exact: true })
  for (const alias of ['a b', 'latest', '3', 'é', '-a', 'a'.repeat(41)]) {
    await assert.rejects(daemon.run('model', 'tag', '--', 'acme/net@2', alias), /invalid alias/)
    await field.fill(alias)
    await page.getByRole('dialog').getByText(`${alias} cannot be an alias`).waitFor()
    assert.equal(await field.evaluate((input) => input.checkValidity()), false)
  }
  await ui.inspect('registry-invalid-alias')

  await field.fill('3.0_rc-1')
  await ui.see('3.0_rc-1 is a new alias')
  await ui.answer('Cancel')
})

step('an alias is set, moved and removed', async () => {
  const aliasesOf = async (version) => (await json('model', 'log', 'acme/net')).versions.at(-version).aliases
  await ui.visit('registry?kind=model&name=acme/net')
  await ui.press('Set an alias for @2')
  await ui.see('In use: production (@1)')
  await ui.answer('Set the alias', { Alias: 'latest' })
  await page.getByLabel('Alias', { exact: true }).fill('staging')
  await ui.see('staging is a new alias')
  await ui.answer('Set the alias')
  await ui.row('@2', MARKUP, 'staging').waitFor()

  await ui.follow('@3')
  await ui.press('Set an alias')
  await page.getByLabel('Alias', { exact: true }).fill('production')
  await ui.see('production moves from @1 to @3')
  await daemon.run('model', 'tag', 'acme/net@2', 'production')
  await ui.see('production moves from @2 to @3')
  await ui.inspect('registry-alias')
  await ui.answer('Set the alias')
  await ui.button('Remove the alias production').waitFor()
  assert.deepEqual([await aliasesOf(2), await aliasesOf(3)], [['staging'], ['production']])

  await ui.follow('All versions')
  await ui.press('Remove the alias staging')
  await ui.see('It points to @2')
  await ui.answer('Remove')
  await ui.row('staging', 'removed').waitFor()
  assert.deepEqual(await aliasesOf(2), [])
})

step('a token that only reads is offered no change of aliases', async () => {
  const changes = page.getByRole('button', { name: /alias/ })
  await ui.press('Sign out')
  await signIn('read')
  await ui.row('@3', 'production').waitFor()
  assert.equal(await changes.count(), 0)
  await ui.follow('@3')
  await card('Copies').getByText('One complete copy').waitFor()
  assert.equal(await changes.count(), 0)

  await ui.press('Sign out')
  await signIn('admin')
})

step('search results open', async () => {
  const cid = await daemon.run('add', '-rQ', newFolder({ 'inside.txt': 'found' }))
  await daemon.run('meta', 'put', cid, '--name', 'A folder')
  await ui.follow('Search')
  await ui.row('acme/net@2', MARKUP).waitFor()
  for (const number of [1, 2, 3]) await ui.row(`acme/net@${number}`, 'The alias production was moved').waitFor()
  await ui.inspect('registry-search')

  const results = [
    ['acme/net@2', () => heading('The net')],
    ['The alias staging was moved', () => heading('acme/net@2')],
    ['The alias staging was removed', () => heading('Changes of aliases')],
    ['A folder', () => ui.row('inside.txt').waitFor()],
  ]
  for (const [text, isShown] of results) {
    await ui.follow('Search')
    await ui.row(text).getByRole('link').first().click()
    await isShown()
  }
})

step(
  'an alias that has moved since the dialog was opened is not removed',
  async () => {
    await daemon.run('model', 'tag', 'acme/net@2', 'canary')
    await ui.visit('registry?kind=model&name=acme/net')
    await ui.press('Remove the alias canary')
    await ui.see('It points to @2')

    // The list behind the dialog follows the move, but the user confirms what the dialog says.
    await daemon.run('model', 'tag', 'acme/net@3', 'canary')
    await ui.row('@3', 'production', 'canary').waitFor()
    await ui.answer('Remove')
    await page.getByRole('dialog').getByRole('alert').getByText('but on acme/net@3').waitFor()
    await ui.answer('Cancel')

    const { versions } = await json('model', 'log', 'acme/net')
    assert.deepEqual(versions.at(-3).aliases.toSorted(), ['canary', 'production'])
  },
  /status of 409/,
)

step(
  'the page of a removed version offers the line that restores it',
  async () => {
    const restore = async () => {
      const line = await page.locator('.notice .snippet').innerText()
      assert.equal(await page.getByText('keeps trying').count(), 0)
      await runElsewhere('sh', '-c', `IPFS_KIT_API_TOKEN=${tokens.write} ${line}`)
    }
    await ui.visit('registry?kind=model&name=close')
    await ui.follow('@1')
    await heading('close@1')
    await daemon.run('model', 'rm', 'close@1')
    await ui.see('model restore close@1')
    assert.equal(await ui.button('Set an alias').count(), 0)
    await ui.inspect('registry-removed')
    await restore()
    await ui.row('a.txt').waitFor()

    await daemon.run('model', 'rm', 'close', '--all')
    await ui.see('model restore close ')
    await ui.follow('All versions')
    await ui.see('Removed: @1, @2')
    await ui.inspect('registry-removed-name')
    await restore()
    await ui.row('@2').waitFor()
  },
  /404/,
)

step('a lone peer does not count a version of another node as its copy', async () => {
  const nodes = [new Daemon('author'), new Daemon('reader')]
  const [author, reader] = nodes
  const ids = []
  for (const node of nodes) {
    await node.run('init')
    ids.push(JSON.parse(await node.run('id', '--format', 'json')).id)
  }
  for (const node of nodes) {
    Object.assign(node.env, { IPFS_KIT_METADATA_SPACE: 'library', IPFS_KIT_METADATA_AUTHORS: ids.join() })
    await node.start()
  }
  await reader.run('swarm', 'connect', `${author.swarm.split('/p2p/')[0]}/p2p/${ids[0]}`)
  await author.run('dataset', 'push', 'shared', newFolder({ 'deep/er/a.txt': 'far away' }))

  const other = await Dashboard.open(reader, 'registry')
  await other.follow('@1')
  await other.row('deep').waitFor()
  await other.page.reload()
  await other.see('This node has only')
  await reader.run('cat', 'dataset:shared/deep/er/a.txt')
  await other.page.reload()
  await other.see('until its next garbage collection')
  await reader.run('pin', 'add', 'dataset:shared')
  await other.page.reload()
  await other.see('One complete copy')

  await other.page.close()
  for (const node of nodes) await node.kill()
})

step('this node’s pins of jobs are hidden until asked for', async () => {
  await daemon.run('job', 'run', 'word-count', '--over=dataset:clean')
  await ui.visit('pins?jobs=shown')
  await ui.row('job result: word-count').waitFor()
  await ui.follow('Hide them')
  await ui.see('The pins of jobs are hidden')
  await ui.row('recursive').waitFor()
  assert.equal(await ui.row('job result').count(), 0)

  // Hidden pins leave no gaps in the pages.
  const files = Object.fromEntries(Array.from({ length: 60 }, (_, index) => [`${index}.txt`, `pin ${index}`]))
  const top = newFolder(files)
  await daemon.run('add', ...Object.keys(files).map((name) => join(top, name)))
  const total = (await daemon.run('pin', 'ls', '--type=recursive', '--quiet')).split('\n').length
  await page.reload()
  await ui.button('Next').waitFor()
  assert.equal(await page.locator('tbody tr').count(), 50)
  await ui.press('Next')
  await ui.see('Page 2')
  await ui.row().waitFor()
  assert.equal(await page.locator('tbody tr').count(), total - 50 - 1)
})

step('in a cluster a version shows its copies', async () => {
  await daemon.run('cluster', 'init')
  const worker = await new Daemon('worker-1').join(daemon, 'worker')
  // The cluster is private, which an open page learns only with its next poll.
  await page.reload()
  await ui.visit('registry?kind=model&name=acme/net&id=2')
  await card('Copies').getByText('2 of 2 complete').waitFor()
  await heading('The net')
  await ui.press('Hugging Face')
  await ui.inspect('registry-cluster-version')

  await worker.kill()
  await card('Copies').getByText('under-replicated').waitFor()
  await card('Copies').getByText('1 of 2 complete').waitFor()
  await worker.start()
  await card('Copies').getByRole('link', { name: 'worker-1' }).click()
  await heading('worker-1')
})

step('the cluster’s pins name versions, and hide those of jobs', async () => {
  await daemon.run('job', 'run', '--detach', 'word-count', '--over=dataset:clean')
  await ui.follow('Pins')
  await ui.follow('Show them')
  await ui.row('held by job').waitFor()
  await ui.inspect('registry-pins')
  await ui.follow('Hide them')
  await ui.see('The pins of jobs are hidden')
  await ui.row('model:acme/net@2', 'held by model acme/net').waitFor()
  assert.equal(await ui.row('held by job').count(), 0)

  await ui.follow('model:acme/net@2')
  await ui.row('worker-1').waitFor()
  await ui.inspect('registry-pin')
  await ui.follow('Browse')
  await heading('The net')
})

step('settings have units, and saving one as it is changes nothing', async () => {
  const settings = [
    ['jobs.retention', '30 days', '30d'],
    ['jobs.quota', '10 GiB', '10GiB'],
    ['pins.copy_rate', '100 MiB/s', '100MiB'],
    ['members.forget_after', '3,601 seconds', '3601s'],
    ['tasks.cache', '10,737,418,241 bytes', '10737418241B'],
    ['gateway.timeout', '61,001 ms', '61001ms'],
  ]
  const valuesNow = async () => (await json('cluster', 'config', 'show')).settings.map(({ key, value }) => [key, value])
  for (const [key, , typed] of settings.slice(3)) await daemon.run('cluster', 'config', 'set', key, typed)
  const before = await valuesNow()

  await ui.follow('Settings')
  for (const [key, shown, typed] of settings) {
    await card('Values').getByRole('row').filter({ hasText: key }).getByText(shown, { exact: true }).waitFor()
    await ui.press(`Change ${key}`)
    assert.equal(await page.getByLabel('New value').inputValue(), typed)
    await ui.answer('Save')
    await ui.see(`${key} was changed`)
  }
  assert.deepEqual(await valuesNow(), before)

  await ui.press('Change members.forget_after')
  await ui.answer('Save', { 'New value': '120m' })
  await ui.row('members.forget_after 3,601 seconds → 2 hours').waitFor()
  await ui.inspect('registry-settings')
})

step(
  'a removed source stays in the lineage',
  async () => {
    await daemon.run('dataset', 'rm', 'raw@1')
    await ui.follow('Registry')
    await ui.follow('Datasets')
    await ui.follow('@1')
    await ui.see('dataset:raw@1 (removed)')
  },
  /404/,
)

step('on a phone the navigation is a menu', async () => {
  const views = page.getByRole('navigation', { name: 'Views' })
  await page.setViewportSize({ width: 390, height: 740 })
  await views.waitFor({ state: 'hidden' })
  assert.ok((await page.locator('main').boundingBox()).y < 60)

  await ui.press('Menu')
  await views.waitFor()
  await page.keyboard.press('Escape')
  await views.waitFor({ state: 'hidden' })

  await ui.press('Menu')
  await ui.inspect('menu')
  await page.setViewportSize({ width: 390, height: 740 })
  await ui.follow('Registry')
  await heading('Registry')
  await views.waitFor({ state: 'hidden' })
})
