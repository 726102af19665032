// Failed jobs, logs and the pages of members: on a lone peer, which then founds a cluster. The tests build on each other.
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { mkdtempSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { after, test } from 'node:test'
import { promisify } from 'node:util'
import { Daemon, binary, scratch } from '../../sdk/js/scripts/daemon.mjs'
import { Dashboard, end, folder } from './browser.mjs'

const MARKUP = `<img src=x onerror="document.title='ran'"> & #1?.txt`
const inputs = folder('numbers', { [MARKUP]: 'seven', 'good.txt': '7', 'worse.txt': 'eight' })
const scripts = folder('scripts', {
  'parse.py': String.raw`#!/usr/bin/env python3
import sys

def parse(text):
    return int(text)

for percent in (0, 50, 100):
    print(f"\r\x1b[32m{percent:3}%|{'#' * (percent // 10):10}|\x1b[0m", end="", file=sys.stderr)
print("\n<script>document.title = 'ran'</script>", file=sys.stderr)
print(parse(sys.stdin.read()))
`,
  // It stops within a frame and within an escape sequence, until the file `go` exists.
  'draw.py': String.raw`import os, sys, time

def write(text):
    sys.stderr.write(text)
    sys.stderr.flush()

write("".join(f"\x1b[{code}m{code}\x1b[0m " for code in [*range(30, 38), 90, 97, 41, 7, "38;5;17", "38;2;0;0;9"]) + "\n")
write("\x1b]0;a title\x07\x1b[?25l\x1b[2K\x1b(Bplain \x1b]8;;http://127.0.0.1:1/\x1b\\link\x1b]8;;\x1b\\\x07\r\n")
write("\x1b[1;31mred\nstill red\x1b[0m\n")
write("outer" + "".join(f"\n\rinner {step}\x1b[A" for step in range(3)) + "\n\n")
write("".join(f"\rstep {step} of 1000" for step in range(500)) + "\x1b[3")
while not os.path.exists(os.path.join(os.path.dirname(__file__), "go")):
    time.sleep(0.05)
write("2m\rstep 1000 of 1000\x1b[0m\r\ndone\r\n")
`,
  'count.sh': '#!/bin/sh\nseq 3000 >&2\n',
  'wait.sh': 'echo waiting; exec sleep 600\n',
})

const settings = {
  TASKS_PROGRAM_AUTHORS: 'any',
  TASKS_HANDLERS: `draw=/usr/bin/python3 ${scripts}/draw.py,wait=/bin/sh ${scripts}/wait.sh`,
}
const master = await new Daemon('master', settings).start()
const worker = new Daemon('worker', { ...settings, TASKS_LABELS: 'gpu' })
const ui = await Dashboard.open(master, 'jobs')
const { page } = ui
const step = (name, run, expected) => test(name, ui.step(run, expected))
after(end)

const why = page.getByRole('group', { name: 'Why it failed' })
const card = (name) => page.getByRole('region', { name, exact: true })
const logLines = async () => (await card('Log').locator('pre').textContent()).trimEnd().split('\n')
const idOf = async (daemon) => JSON.parse(await daemon.run('id', '--format', 'json')).id
const parseAll = ['job', 'run', '--program', join(scripts, 'parse.py'), '--each', '--over', inputs]
const runnerToken = await master.run('auth', 'create', 'runner', '--scope', 'read,tasks')
const oneFile = await master.run('add', '-rQ', folder('one', { 'only.txt': 'text' }))

/** Checks the page of a job of parse.py, and returns the command that it offers. */
async function checkExplanation(name) {
  await why.getByText("ValueError: invalid literal for int() with base 10: 'seven'").first().waitFor()
  const end = await why.locator('pre').innerText()
  assert.match(end, /^100%\|#{10}\|\n<script>.*\nTraceback[^]*parse\.py", line 5, in parse/)

  await card('Other failed inputs').getByRole('link', { name: 'worse.txt' }).waitFor()
  await card('Log')
    .getByText(`${MARKUP.slice(-40)} │ ValueError`)
    .waitFor()
  await card('Log').getByText('worse.txt │ ValueError').waitFor()
  const lines = (await logLines()).filter((line) => line.startsWith('worse.txt │ '))
  assert.ok(lines.includes('worse.txt │ 100%|##########|'), lines.join('\n'))
  assert.ok(!lines.some((line) => line.includes('50%')))

  await why.getByRole('link', { name: MARKUP }).waitFor()
  assert.equal(await page.locator('main img, main script').count(), 0)
  await ui.inspect(name)

  const command = await why.locator('.snippet code').innerText()
  await why.getByRole('link', { name: MARKUP }).click()
  await page.locator('main').getByText('seven', { exact: true }).waitFor()
  await page.goBack()
  return command
}

/** Pastes a command into the shell of a user without a repo, and checks that it fails on the one input. */
async function checkRepeats(command) {
  assert.ok(command.includes(`--api-url ${master.url}`), command)
  const env = {
    PATH: `${dirname(binary)}:${process.env.PATH}`,
    HOME: mkdtempSync(join(scratch, 'home-')),
    IPFS_KIT_API_TOKEN: runnerToken,
  }
  const { stderr } = await promisify(execFile)('sh', ['-c', command], { env, cwd: scratch }).catch((error) => error)
  assert.match(stderr, /ValueError.*'seven'/)
  assert.doesNotMatch(stderr, /eight/)
}

step('a lone peer lists a job of the command line, whose page says why it failed', async () => {
  await assert.rejects(master.run(...parseAll))
  await ui.row('parse.py', 'foreground', 'failed').getByRole('link').click()
  const command = await checkExplanation('failed-foreground-job')
  await ui.figure('State', 'failed')
  assert.equal(await ui.button('Retry').count(), 0)
  await checkRepeats(command)
  await why.getByText('tasks.program_authors').waitFor()
})

step('an error begins with the program’s name as it is', async () => {
  const program = join(folder('named', { 'my parse.sh': '#!/bin/sh\nexit 3\n' }), 'my parse.sh')
  await assert.rejects(master.run('job', 'run', '--program', program, '--over', oneFile))
  await ui.visit('jobs')
  await ui.follow('my parse.sh')
  assert.match(await why.getByText('exit status 3').innerText(), /^my parse\.sh /)
  await ui.inspect('named-program')
})

step('the lines of a list are no links', async () => {
  const list = join(folder('list', { 'lines.txt': 'first line\n' }), 'lines.txt')
  const program = join(folder('fail', { 'fail.sh': '#!/bin/sh\necho no luck >&2; exit 3\n' }), 'fail.sh')
  await assert.rejects(master.run('job', 'run', '--program', program, '--over', list))
  await ui.visit('jobs')
  await Promise.all([page.waitForResponse(/files\/stat/), ui.follow('fail.sh')])
  await why.getByText('Failed on first line').waitFor()
  await why.locator('pre').getByText('no luck').waitFor()
  assert.equal(await why.getByRole('link').count(), 0)
})

step('a long log says that only its end is shown', async () => {
  await master.run('job', 'run', '--program', join(scripts, 'count.sh'), '--each', '--over', oneFile)
  await ui.visit('jobs')
  await ui.follow('count.sh')
  await ui.see('Only the end is shown')
  await ui.see('only.txt │ 3000')
  assert.equal((await logLines())[0], 'only.txt │ 1001')
})

step(
  'a job of the page outlasts a change of the view, and ends with Cancel or with the page',
  async () => {
    const start = async (name) => {
      await ui.follow('Jobs')
      await ui.press('Run a job')
      await ui.answer('Run', { 'Kind of task': 'wait', Input: oneFile, Name: name })
    }
    for (const name of ['first', 'second']) {
      await start(name)
      await ui.see('This job stops if you close or reload this tab')
    }
    await start('third')
    await ui.see('This page runs 2 jobs already')
    await ui.answer('Cancel')

    await ui.row('second', 'running').waitFor()
    await ui.row('first', 'running').getByRole('link').click()
    await ui.see('only.txt │ waiting')
    await ui.inspect('running-foreground-job')
    await ui.press('Cancel')
    await ui.answer('Cancel the job')
    await ui.figure('State', 'cancelled')

    await ui.follow('Jobs')
    await ui.row('second', 'running').waitFor()
    page.once('dialog', (warning) => warning.accept())
    await page.reload()
    await ui.row('second', 'cancelled').waitFor()
    await ui.inspect('foreground-jobs')
  },
  /ERR_INCOMPLETE_CHUNKED_ENCODING/,
)

step('a detached job says why it failed', async () => {
  await master.run('cluster', 'init')
  await worker.join(master, 'worker')
  const id = await master.run(...parseAll, '--detach')
  await ui.visit(`jobs?id=${id}`)
  await ui.button('Retry').waitFor()
  await checkRepeats(await checkExplanation('failed-job'))

  await ui.follow('Open the task')
  // Until the job's page is gone, its own card Log would match.
  await page.getByRole('link', { name: 'Open the task' }).first().waitFor({ state: 'detached' })
  await card('Log').getByText('ValueError').waitFor()
  assert.equal((await logLines())[0], '100%|##########|')
})

step('each failed stage is explained, with its own input', async () => {
  const stages = [
    { name: 'numbers', program: join(scripts, 'parse.py'), each: true, glob: ['worse.txt'] },
    { name: 'texts', program: join(scripts, 'parse.py'), each: true, over: oneFile },
  ]
  const file = join(folder('stages', { 'job.json': JSON.stringify({ name: 'two', over: inputs, stages }) }), 'job.json')
  await assert.rejects(master.run('job', 'run', '--file', file))
  await ui.visit('jobs')
  await ui.row('two', 'foreground', 'failed').getByRole('link').click()
  await why.getByRole('link', { name: 'worse.txt' }).waitFor()
  await ui.see('texts only.txt │ ValueError')
  await why.getByRole('link', { name: 'only.txt' }).click()
  await page.locator('main').getByText('text', { exact: true }).waitFor()
})

step('logs keep colours and the last frame, also of output that arrives in pieces', async () => {
  const before = ['plain link', 'red', 'still red', 'outer', 'inner 2']
  const colourOf = (text) =>
    card('Log')
      .getByText(text, { exact: true })
      .evaluate((element) => getComputedStyle(element).color)

  const job = { over: oneFile, stages: [{ kind: 'draw', needs: ['gpu'] }] }
  const file = join(folder('draw', { 'job.json': JSON.stringify(job) }), 'job.json')
  const id = await master.run('job', 'run', '--file', file, '--detach')
  await ui.visit(`jobs?id=${id}`)
  await ui.see('step 499 of 1000')
  const prefixed = (lines) => lines.map((line) => `only.txt │ ${line}`)
  assert.deepEqual((await logLines()).slice(1), prefixed([...before, 'step 499 of 1000']))
  assert.equal(await colourOf('still red'), await colourOf('31'))
  assert.notEqual(await colourOf('31'), await colourOf('32'))
  await ui.inspect('coloured-log')

  await card('Timeline').getByRole('link', { name: 'worker' }).click()
  await ui
    .row('draw', /running|assigned/)
    .getByRole('link')
    .click()
  await ui.see('step 499 of 1000')
  writeFileSync(join(scripts, 'go'), '')
  await card('Log').getByText('done').waitFor()
  assert.deepEqual((await logLines()).slice(1), [...before, 'step 1000 of 1000', 'done'])
  assert.equal(await colourOf('step 1000 of 1000'), await colourOf('32'))
  await ui.figure('State', 'completed')
})

step('a member’s page has its tasks, copies, space and events', async () => {
  const names = Array.from({ length: 12 }, (_, index) => `report-${10 + index}`)
  const files = folder('reports', Object.fromEntries(names.map((name) => [name, name])))
  const cids = (await master.run('add', '-q', ...names.map((name) => join(files, name)))).split('\n')
  await Promise.all(cids.map((cid, index) => master.run('cluster', 'pin', 'add', cid, '--name', names[index])))

  const measurements = []
  page.on('request', (request) => request.url().includes('cluster/usage') && measurements.push(request))
  await page.getByRole('group', { name: 'Worker' }).getByRole('link').click()
  await ui.figure('State', 'alive')
  await ui.figure('Last contact', 'Just now')
  await ui.see('Labels: gpu')
  await ui.row('draw', 'completed').waitFor()
  await card('Events').getByText('worker joined as a worker').waitFor()
  await card('Space and load')
    .getByText(/Disk: [\d.]+ \wiB free/)
    .waitFor()

  const copies = card('Copies').locator('tbody a')
  await card('Copies').getByRole('button', { name: 'Next', disabled: false }).waitFor()
  const firstPage = await copies.allInnerTexts()
  await card('Copies').getByRole('button', { name: 'Next' }).click()
  await copies.nth(2).waitFor({ state: 'detached' })
  await copies.nth(1).waitFor()
  assert.deepEqual([...firstPage, ...(await copies.allInnerTexts())].sort(), names)

  // Without the pins of users, those of jobs are on the first page.
  await master.run('cluster', 'pin', 'rm', ...cids.slice(2))
  await page.getByLabel('Show those of jobs').check()
  await card('Copies').getByText('held by job ').first().waitFor()

  assert.equal(measurements.length, 0)
  await ui.press('Measure its blocks')
  await ui.row('Pinned or held', /\d \w?i?B/).waitFor()
  await ui.inspect('member')
  assert.match(await card('Space and load').innerText(), /results of tasks/)
  assert.equal(measurements.length, 1)

  await ui.press('Drain')
  await ui.answer('Drain')
  await ui.figure('State', 'draining')
  await page.keyboard.press('Escape')
  await card('Events').getByText('worker is draining').first().waitFor()
  await ui.press('Resume')
  await ui.figure('State', 'alive')
})

test('a worker’s dashboard and a token of the scope read show a member, without actions', async () => {
  const token = await master.run('auth', 'create', 'reader', '--scope', 'read')
  for (const daemon of [worker, master]) {
    const other = await Dashboard.open(daemon, 'members')
    await other.step(async () => {
      if (daemon === master) {
        await other.page.evaluate((token) => sessionStorage.setItem('token', token), token)
        await other.page.reload()
        await other.see('as reader')
      }
      await other.follow('worker')
      await other.row('draw', 'completed').waitFor()
      await other.row('report-10').waitFor()
      await other.press('Measure its blocks')
      await other.row('Pinned or held').waitFor()
      assert.equal(await other.page.getByRole('button', { name: /Drain|Remove|Change role/ }).count(), 0)
    })()
    await other.page.close()
  }
})

step('a leecher, and an ID of no member', async () => {
  const leecher = await new Daemon('laptop').join(master, 'leecher')
  await ui.follow('Overview')
  await page.locator('.topology').getByText('laptop').click()
  await ui.figure('State', /^Connected/)
  await leecher.kill()
  await ui.figure('State', 'Not connected')
  await card('Events').getByText('laptop disconnected from this node').first().waitFor()
  await ui.inspect('leecher')

  await ui.press('Remove')
  await ui.answer('Remove')
  await ui.see('The cluster has no member with this ID')
  await ui.visit(`members?id=${encodeURIComponent(MARKUP)}`)
  await ui.see('None about this member')
  await ui.see('The cluster has no member with this ID')
  await ui.inspect('unknown-member')
})

step('a member’s page says which copies it lacks', async () => {
  const small = await new Daemon('small', { STORAGE_MAX: '8MiB' }).join(master, 'worker')
  for (const [name, size] of Object.entries({ fits: 100, 'too-large': 12_000_000 })) {
    const cid = await master.run('add', '-Q', join(folder('sizes', { [name]: randomBytes(size) }), name))
    await master.run('cluster', 'pin', 'add', cid, '--name', name, '--copies', '3')
  }

  await ui.visit(`members?id=${await idOf(small)}`)
  const copyOf = (name) => ui.row(name).getByRole('cell').nth(2)
  await copyOf('too-large').getByText('failed', { exact: true }).waitFor()
  await copyOf('too-large').getByText('Not enough space').waitFor()
  await copyOf('fits').getByText('pinned').waitFor()
  await ui.inspect('failed-copy')
})

step('a lost member', async () => {
  await ui.visit(`members?id=${await idOf(worker)}`)
  await worker.kill()
  await ui.figure('State', 'lost')
  await ui.see('The worker worker is lost: restart it')
  await ui.figure('Last contact', 'since before')
  await card('Space and load')
    .getByText(/As of its last report|no recent report/)
    .waitFor()
  await card('Events').getByText('worker is lost').first().waitFor()
  await ui.row('draw', 'completed').waitFor()
  await ui.inspect('lost-member')
})
