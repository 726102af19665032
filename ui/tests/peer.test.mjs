// The dashboard of a lone peer that requires tokens. The tests build on each other.
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { readFileSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { Daemon, binary, scratch } from '../../sdk/js/scripts/daemon.mjs'
import { ASSETS, Dashboard, end, folder } from './browser.mjs'

const MARKUP = `<img src=x onerror=alert(1)> & "100%" #1?.txt`
const daemon = await new Daemon('laptop', { API_AUTH: 'required' }).start()
const ui = await Dashboard.open(daemon)
const { page } = ui
const step = (name, run, expected) => test(name, ui.step(run, expected))
after(end)

async function signIn(token) {
  await page.getByLabel('API token').fill(token)
  await page.keyboard.press('Enter')
}
const signInWith = async (scope) => signIn(await daemon.run('auth', 'create', scope, '--scope', scope))
const cidInTree = (path) => daemon.run('files', 'stat', '--hash', path)

if (process.env.UNEMBEDDED) console.log('LOUD  the embedded files were not checked: UNEMBEDDED is set')
test('the binary embeds the built files', { skip: !!process.env.UNEMBEDDED }, async () => {
  for (const name of readdirSync(ASSETS).filter((name) => name !== 'list.in')) {
    const served = await (await fetch(ui.url + name.replace('index.html', ''))).text()
    assert.ok(served === readFileSync(join(ASSETS, name), 'utf8'), `${name} differs: build the binary again`)
  }
})

test('`ui` starts the browser from a terminal', () => {
  const cwd = scratch
  const env = { ...daemon.env, BROWSER: join(import.meta.dirname, 'open.sh'), KIT: binary }
  const printed = execFileSync('script', ['-qec', 'mkfifo opened && "$KIT" ui && cat opened', '/dev/null'], {
    cwd,
    env,
    timeout: 45_000,
  })
  assert.deepEqual(String(printed).trim().split('\r\n'), [ui.url, ui.url])
})

step(
  'a wrong token is refused, and a right one signs in',
  async () => {
    await signIn('wrong')
    await page.getByRole('alert').waitFor()
    await ui.inspect('sign-in')
    await signInWith('admin')
    await ui.see('No peer is connected')
    await ui.inspect('lone-overview')
  },
  /401.*session$/,
)

step('empty views say what to do', async () => {
  const views = {
    Members: 'Create a cluster',
    Pins: 'No pins yet',
    Jobs: 'No jobs yet',
    Search: 'No metadata yet',
    Network: '--profile public',
    Files: 'This folder is empty',
  }
  for (const [view, text] of Object.entries(views)) {
    await ui.follow(view)
    await ui.see(text)
  }
})

step('a dropped folder has the CID that `add` gives, and is listed by pages', async () => {
  const many = Object.fromEntries(Array.from({ length: 120 }, (_, index) => [`many/${100 + index}.txt`, 'two words']))
  const path = folder('notes', {
    ...many,
    '.env': 'hidden',
    [MARKUP]: MARKUP,
    'page.html': '<h1>still</h1><script>document.body.textContent = "ran"</script>',
    'icon.svg': readFileSync(join(ASSETS, 'icon.svg')),
    'utf16.txt': Buffer.from('\ufeffGröße 16\r\n', 'utf16le'),
    'latin.txt': Buffer.from('Größe 1252 \xe9', 'latin1'),
    'long.txt': '€'.repeat(30_000),
  })
  await ui.drop([path])
  await ui.see('Added notes, without 1 hidden or ignored entry')
  await ui.row('notes').waitFor()
  await ui.press('Dismiss')
  await ui.upload('Upload a folder', path)
  await ui.see('Left out as hidden: notes/.env')
  await ui.press('Dismiss')
  await ui.row('notes (2)').waitFor()
  const cid = await daemon.run('add', '-rQ', '--only-hash', path)
  assert.deepEqual([await cidInTree('/notes'), await cidInTree('/notes (2)')], [cid, cid])
  await ui.visit('files?path=/notes/many')
  for (const first of ['150.txt', '200.txt']) {
    await ui.press('Next')
    await ui.row().getByText(first).waitFor()
  }
  assert.ok(await ui.button('Next').isDisabled())
})

for (const [way, send] of Object.entries({
  dropped: (path) => ui.drop([path]),
  chosen: (path) => ui.upload('Upload a folder', path),
})) {
  step(`a ${way} folder obeys its ignore files as \`add\` does, and says what is left out`, async () => {
    const sent = ['key.pem', 'RUN.LOG', 'sub/kept.log', 'sub/deep/key.pem', 'sub/cache/entry']
    const ignored = ['run.log', 'cache/entry', 'logs/only.log', 'sub/key.der', 'sub/cache/run.log']
    const path = folder(way, {
      ...Object.fromEntries([...sent, ...ignored, '.env', '.git/config'].map((name) => [name, name])),
      '.ipfsignore': '# Not for others\r\n*.log \r\ncache/\r\n!.env\r\n',
      'cache/.ipfsignore': '!*',
      'sub/.ipfsignore': Buffer.from('\ufeff/key.{pem,der}\n!kept.log\n!cache/\n', 'utf16le'),
    })
    const named = (...names) => new RegExp(`: ${names.map((name) => `${way}/${name}`).join(', ')}$`)

    await ui.visit('files')
    await ui.row('notes (2)').waitFor()
    await send(path)
    await ui.row(way).waitFor()
    assert.equal(await cidInTree(`/${way}`), await daemon.run('add', '-rQ', '--only-hash', path))
    assert.match(await page.getByText('Left out as hidden').innerText(), named('.env', '.git'))
    assert.match(
      await page.getByText('Left out by .ipfsignore').innerText(),
      named('cache', 'logs/only.log', 'run.log', 'sub/cache/run.log', 'sub/key.der'),
    )
    await ui.inspect('left-out')
    await ui.press('Dismiss')
  })
}

step('an ignore file that cannot be used stops the upload', async () => {
  const unusable = ['*.{pem', '[z-a]', Buffer.from('key.pem', 'utf16le'), Buffer.from([0xff]), '#'.repeat(2 << 20)]
  for (const rules of unusable) {
    const path = folder('unusable', { 'sub/key.pem': 'secret', 'sub/.ipfsignore': rules })
    await assert.rejects(daemon.run('add', '-r', '--only-hash', path), /\.ipfsignore/)

    await ui.upload('Upload a folder', path)
    await ui.see('Nothing was added, because unusable/sub/.ipfsignore cannot be used')
    await assert.rejects(cidInTree('/unusable'))
    await ui.press('Dismiss')
    await page.getByRole('alert').waitFor({ state: 'detached' })
  }
})

step(
  'names stay text, and previews come from the gateway',
  async () => {
    const open = async (name) => {
      await ui.visit('files?path=/notes')
      await ui.follow(name)
    }
    for (const [name, text] of [
      [MARKUP, MARKUP],
      ['utf16.txt', 'Größe 16'],
      ['latin.txt', 'Größe 1252 é'],
      ['long.txt', /^€+$/],
    ]) {
      await open(name)
      await page.locator('pre').getByText(text).waitFor()
    }
    await open('icon.svg')
    await page.getByAltText('icon.svg').evaluate((image) => image.decode())
    await ui.inspect('preview')
    await open('page.html')
    await page.locator('pre').getByText('<h1>still</h1>').waitFor()
    const opened = await page.getByRole('link', { name: 'Open in a new tab' }).getAttribute('href')
    assert.notEqual(new URL(opened).origin, daemon.url)
    await assert.rejects(
      page.evaluate(() => (document.body.innerHTML = '<p>')),
      /TrustedHTML/,
    )
  },
  /TrustedHTML/,
)

step('share, publish, pin, tag and search', async () => {
  const linked = async () => (await fetch(await page.locator('dialog code').first().innerText())).text()
  await ui.visit(`files?path=${encodeURIComponent(`/notes/${MARKUP}`)}`)
  await page.locator('pre').waitFor()
  await ui.press('Share')
  assert.equal(await linked(), MARKUP)
  await ui.answer('Close')
  await ui.press('Publish')
  await ui.answer('Publish', { Key: 'site' })
  assert.equal(await linked(), MARKUP)
  await ui.answer('Close')
  await ui.press('Pin')
  await ui.answer('Pin')
  for (const tag of ['first', 'say "hi"']) {
    await ui.press('Tag')
    await ui.answer('Save', { 'Tags to add': tag })
  }
  await ui.follow('Search')
  await ui.follow('say "hi"')
  await page.reload()
  await ui.row(MARKUP, 'first').waitFor()
  await ui.follow('Pins')
  await ui.press(`Unpin ${MARKUP}`)
  await ui.answer('Unpin')
  await ui.see('No pins yet')
})

step('renaming replaces nothing, and deleting asks first, by keyboard', async () => {
  await ui.follow('Files')
  await ui.press('Rename notes (2)')
  await ui.answer('Rename', { Name: 'notes' })
  await ui.see('has notes already')
  await ui.answer('Rename', { Name: 'old' })
  await ui.button('Delete old').press('Enter')
  await page.getByRole('dialog').waitFor()
  await page.keyboard.press('Enter')
  await page.locator('dialog').waitFor({ state: 'detached' })
  await cidInTree('/old')
  await page.keyboard.press('Enter')
  await page.getByRole('dialog').waitFor()
  for (const key of ['Tab', 'Enter']) await page.keyboard.press(key)
  await ui.see('old was deleted')
  await assert.rejects(cidInTree('/old'))
})

step('a job runs without a cluster', async () => {
  await ui.follow('Jobs')
  await ui.press('Run a job')
  await page.getByText('More options').click()
  await ui.inspect('dialog')
  await ui.answer('Run', { 'Kind of task': 'word-count', Input: '/notes/many', 'Entries for each task': '120' })
  await ui.follow('Open the result')
  await ui.row('result').getByRole('link').click()
  await ui.see('"words":240')
})

step('settings show their origin', async () => {
  await ui.visit('settings?q=api.')
  await ui.row('api.auth', 'required', '$IPFS_KIT_API_AUTH').waitFor()
  await ui.inspect('node-settings')
})

step(
  'the page outlasts a restart of its node',
  async () => {
    await ui.follow('Pins')
    await daemon.kill()
    await ui.see('The node does not answer')
    await ui.inspect('disconnected')
    await daemon.start()
    await daemon.run('pin', 'add', '--name', 'later', await cidInTree('/notes'))
    await ui.row('later').waitFor()
    await page.getByRole('alert').waitFor({ state: 'detached' })
  },
  /net::ERR_/,
)

step('a lone peer becomes a cluster', async () => {
  await ui.follow('Members')
  await ui.press('Create a cluster')
  await ui.answer('Create')
  await ui.row('laptop', 'leader').waitFor()
})

step('a token is offered only what it allows', async () => {
  const views = page.getByRole('navigation', { name: 'Views' }).getByRole('link')
  await ui.visit('')
  await ui.press('Sign out')
  await signInWith('tasks')
  await ui.row('word-count').waitFor()
  assert.deepEqual(await views.allInnerTexts(), ['Jobs'])
  await ui.press('Sign out')
  await signInWith('read')
  await ui.figure('Leader', 'laptop')
  for (const view of await views.allInnerTexts()) {
    assert.notEqual(view, 'Settings')
    await ui.follow(view)
    await page.getByRole('heading', { name: view, level: 1 }).waitFor()
    await page.locator('.loading').first().waitFor({ state: 'detached' })
    assert.equal(
      await page
        .locator('main')
        .getByRole('button', { name: /^(?!Copy|Share|Search|Open)/ })
        .count(),
      0,
      view,
    )
  }
})

step(
  'a revoked token ends the session',
  async () => {
    await daemon.run('auth', 'revoke', 'read')
    await ui.see('has expired or was revoked')
  },
  /401|net::ERR_/,
)
