// The dashboard of a cluster of three masters and two workers. The tests build on each other.
import assert from 'node:assert/strict'
import { rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { Daemon } from '../../sdk/js/scripts/daemon.mjs'
import { Dashboard, end, folder } from './browser.mjs'

// The last report waits while the file `hold` exists, and fails while `fail` does.
const control = folder('control', {
  hold: '',
  shout: `for file in input/*; do
    echo "reading <b>\${file#input/}</b>"
    while [ $file = input/week-21.txt ] && [ -e "$1/hold" ]; do sleep 0.1; done
    [ $file = input/week-21.txt ] && [ -e "$1/fail" ] && echo "out of ink" >&2 && exit 1
    tr a-z A-Z <$file >"output/\${file#input/}"
  done`,
})
const node = (name) => new Daemon(name, { TASKS_HANDLERS: `shout=/bin/sh ${control}/shout ${control}` })
const masters = [await node('master-1').start()]
// With slow timers a busy machine causes no elections.
await masters[0].run('cluster', 'init', '--timing', 'wan')
for (const name of ['master-2', 'master-3']) masters.push(await node(name).join(masters[0], 'master'))
await node('worker-1').join(masters[0], 'worker')
const [first, own, third] = masters
const ui = await Dashboard.open(own, 'members')
const { page } = ui
const step = (name, run, expected) => test(name, ui.step(run, expected))
const leader = async () => {
  const status = JSON.parse(await own.run('cluster', 'status', '--format', 'json'))
  return status.members.find(({ peer }) => peer === status.leader)?.name
}
after(end)

step('the line of "Add a machine" adds one', async () => {
  await ui.press('Add a machine')
  await ui.answer('Show the command')
  const [program, command, ...options] = (await page.locator('dialog code').innerText()).split(' ')
  assert.deepEqual([program, command], ['ipfs-kit', 'daemon'])
  await ui.answer('Close')
  await node('worker-2').start(...options)
  await ui.row('worker-2', 'alive', 'core').waitFor()
  await ui.inspect('members')
})

step('upload and pin', async () => {
  const weeks = Array.from({ length: 12 }, (_, index) => [`week-${10 + index}.txt`, `report of week ${10 + index}\n`])
  await ui.follow('Files')
  await ui.upload('Upload a folder', folder('reports', Object.fromEntries(weeks)))
  await ui.upload(
    'Upload files',
    join(folder('loose', { 'model.bin': Buffer.alloc(3_000_000, 'weights') }), 'model.bin'),
  )
  await ui.row('model.bin', '2.9 MiB').waitFor()
  await ui.inspect('files')
  await ui.press('Pin reports')
  await ui.answer('Pin')
  await ui.press('Pin model.bin')
  await ui.answer('Pin', { Copies: '7', 'Expires in': '30d' })
  await ui.follow('Pins')
  await ui.row('reports', 'pinned', '2 of 2').waitFor()
  await ui.inspect('pins')
  await ui.visit('pins?q=mod')
  await ui.row('reports').waitFor({ state: 'detached' })
  await ui.follow('model.bin')
  await ui.row('worker-1', 'pinned').waitFor()
  await ui.see('No member for')
  await ui.inspect('copies')
  await ui.follow('Pins')
  await ui.press('Unpin model.bin')
  await ui.answer('Unpin')
  await ui.row('model.bin').waitFor({ state: 'detached' })
})

step(
  'one of several pins is edited or removed, and only as it was shown',
  async () => {
    const cid = await own.run('files', 'stat', '--hash', '/model.bin')
    const pins = async () => {
      const { entries } = JSON.parse(await own.run('cluster', 'pin', 'status', cid, '--format', 'json'))
      return entries.map(({ name, copies }) => `${name} ${copies}`).sort()
    }
    await third.run('cluster', 'pin', 'add', cid, '--name', 'keep-forever')
    await ui.press('Add a pin')
    await ui.answer('Pin', { 'CID or path': cid, Name: 'share-1h', Copies: '3', 'Expires in': '1h' })
    await ui.row('keep-forever', 'pinned by master-3').waitFor()
    await ui.row('share-1h', 'pinned by master-2').waitFor()

    await ui.press('Add a pin')
    await ui.answer('Pin', { 'CID or path': cid, Name: 'share-1h', Copies: '1' })
    await ui.see('share-1h is pinned already')
    await ui.answer('Close')
    await ui.row('share-1h', 'never').waitFor()
    await ui.press('Edit share-1h')
    await ui.answer('Save', { Name: 'share', Copies: '1' })
    await ui.row('share', 'this pin asks for 1').waitFor()
    assert.deepEqual(await pins(), ['keep-forever null', 'share 1'])

    await ui.press('Unpin share')
    await own.run('cluster', 'pin', 'update', cid, '--label', 'seen=later')
    await ui.answer('Unpin')
    await ui.see('was changed or removed since it was listed')
    await ui.answer('Cancel')
    await ui.row('share', 'seen=later').waitFor()
    await ui.press('Unpin share')
    await ui.answer('Unpin')
    await ui.row('share').waitFor({ state: 'detached' })
    assert.deepEqual(await pins(), ['keep-forever null'])
    await third.run('cluster', 'pin', 'rm', cid)
  },
  /status of 409/,
)

step('a job: live log, cancel, failure, retry and result', async () => {
  await ui.follow('Jobs')
  await ui.press('Run a job')
  await ui.answer('Run', { 'Kind of task': 'shout', Input: '/reports', Name: 'Weekly reports' })
  await ui.see('reading <b>week-21.txt</b>')
  await ui.figure('Tasks ended', '11 of 12')
  await page.locator('.lane .busy').first().waitFor()
  await ui.inspect('job')
  await ui.press('Cancel')
  await ui.answer('Cancel the job')
  await ui.figure('State', 'cancelled')
  writeFileSync(join(control, 'fail'), '')
  rmSync(join(control, 'hold'))
  await ui.press('Retry')
  await ui.figure('State', 'failed')
  await ui.see('Failed on week-21.txt')
  await ui.follow('Open the task')
  await ui.figure('Attempts', '1')
  await page.locator('pre').getByText('out of ink').waitFor()
  await ui.inspect('task')
  await page.goBack()
  await ui.see('Failed on week-21.txt')
  rmSync(join(control, 'fail'))
  await ui.press('Retry')
  await ui.figure('State', 'completed')
  await ui.follow('Open the result')
  await ui.follow('week-21.txt')
  await ui.see(/REPORT OF WEEK 21/)
  await ui.follow('Jobs')
  await ui.row('Weekly reports', 'completed').waitFor()
  await ui.inspect('jobs')
  await ui.visit('jobs?tasks=failed')
  await ui.row('shout', 'failed').waitFor()
})

step('a double click retries a task once', async () => {
  const { id } = JSON.parse(await own.run('task', 'submit', 'noop', '--wait', '--format', 'json'))
  await ui.visit(`jobs?task=${id}`)
  let retries = 0
  page.on('request', (request) => request.url().endsWith('/tasks/retry') && retries++)
  await ui.button('Retry').dblclick()
  await ui.see('It runs again as a new task')
  assert.equal(retries, 1)
})

step('search by tags and types', async () => {
  const records = [
    { name: 'reports', title: 'Weekly reports', type: 'inode/directory', size: 924, tags: ['2026', 'finance'] },
    {
      name: 'model.bin',
      title: 'Forecast model',
      type: 'application/octet-stream',
      size: 3_000_000,
      tags: ['2026', 'model'],
    },
  ]
  for (const record of records) record.cid = await own.run('files', 'stat', '--hash', `/${record.name}`)
  await ui.follow('Search')
  await third.run('meta', 'import', join(folder('meta', { 'all.json': JSON.stringify(records) }), 'all.json'))
  await ui.follow('2026')
  await ui.row('Forecast model').waitFor()
  await ui.inspect('search')
  await ui.follow('inode/directory')
  await ui.row('Forecast model').waitFor({ state: 'detached' })
  await ui.row('Weekly reports').waitFor()
})

step('peers and bans', async () => {
  const other = await new Daemon('other').start()
  const id = JSON.parse(await other.run('id', '--format', 'json')).id
  await ui.follow('Network')
  await ui.press('Connect to a peer')
  await ui.answer('Connect', { Address: other.swarm.includes('/p2p/') ? other.swarm : `${other.swarm}/p2p/${id}` })
  await ui.row(id.slice(-6)).getByRole('button', { name: /^Ban/ }).click()
  await ui.answer('Ban')
  await ui.row(id.slice(-6), 'banned').waitFor()
  await ui.row('master-3').waitFor()
  assert.equal(await ui.button('Ban master-3').count(), 0)
  await other.kill()
  await ui.inspect('network')
})

step('settings: change, vote and restore', async () => {
  await ui.follow('Settings')
  for (const value of ['60', '90']) {
    await ui.press('Change pins.repair_delay')
    await ui.answer('Save', { 'New value': value })
  }
  await ui.press('Restore revision 1')
  await ui.answer('Restore')
  await ui.row('90 seconds → 1 minute', 'master-2').waitFor()
  await third.run('cluster', 'config', 'propose', 'storage.max', '20GiB')
  await ui.row('storage.max → 20 GiB', 'master-3').waitFor()
  await ui.inspect('settings')
  await ui.press('Agree')
  await ui.answer('Vote')
  await ui.row('storage.max', '20 GiB', 'revision 4').waitFor()
})

step('drain, resume, change the role and remove', async () => {
  await ui.follow('Members')
  await ui.press('Drain worker-2')
  await ui.answer('Drain')
  await ui.press('Resume worker-2')
  await ui.row('worker-2', 'alive').waitFor()
  await ui.press('Change the role of worker-2')
  await page.getByLabel('New role').selectOption('leecher')
  await ui.answer('Change role')
  await ui.see('worker-2 is a leecher now')
  await page.keyboard.press('Escape')
  await ui.row('worker-2', 'leecher').waitFor()
  await ui.press('Remove worker-2')
  await ui.answer('Remove')
  await ui.row('worker-2').waitFor({ state: 'detached' })
})

step('members with equal names are told apart', async () => {
  const twin = await new Daemon('twin', { NODE_NAME: 'worker-1' }).join(own, 'leecher')
  const { id } = JSON.parse(await twin.run('id', '--format', 'json'))
  const name = `worker-1 (${id.slice(-6)})`
  await ui.row(name, 'leecher').waitFor()
  await ui.row(/worker-1 \(\w{6}\)/, 'alive').waitFor()

  await ui.follow('Overview')
  await page.locator('.topology').getByText(name).waitFor()
  await ui.inspect('equal-names')

  await ui.follow('Members')
  await ui.press(`Remove ${name}`)
  await ui.answer('Remove')
  await ui.button('Drain worker-1').waitFor()
  await twin.kill()
})

step('the leader is killed, and the page shows the new one', async () => {
  await ui.follow('Overview')
  await ui.see('The cluster is healthy')
  if ((await leader()) !== first.name) await own.run('cluster', 'transfer-leader', first.name)
  await ui.figure('Leader', first.name)
  await first.kill()
  await ui.figure('Leader', /master-[23]/)
  await ui.see(/master-[23] is the new leader/)
  await ui.see('The cluster needs attention')
  await ui.figure('Leader', await leader())
  await ui.inspect('overview')
})

step(
  'without a majority the page says what to do',
  async () => {
    await third.kill()
    await ui.see('Start the missing masters')
    await page
      .getByRole('link', { name: /master-3.*suspect/ })
      .first()
      .waitFor()
    await ui.inspect('no-leader')
    await page
      .locator('.topology')
      .getByRole('link', { name: /master-3/ })
      .click()
    await ui.figure('Last contact', 'Unknown')
    await ui.inspect('member-without-leader')
    await ui.follow('Files')
    await ui.row('reports').waitFor()
  },
  /status of 50[34]/,
)
