// Tests the installed package against daemons. check.sh runs it in an empty project.
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { appendFileSync, createReadStream, mkdirSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { Readable } from 'node:stream'
import { after, test } from 'node:test'
import { inspect } from 'node:util'
import { IPFSClient, TaskError } from 'ipfs-kit-sdk'
import { Daemon, killAll, scratch } from '../scripts/daemon.mjs'

// Tasks of the kind `gate` wait until this file exists.
const gate = join(scratch, 'gate')
writeFileSync(`${gate}.sh`, `until [ -e ${gate} ]; do sleep 0.05; done; cp -r input/. output`)

const settings = {
  TASKS_PROGRAM_AUTHORS: 'self',
  TASKS_HANDLERS: `gate=/bin/sh ${gate}.sh,echo=/bin/cp args.json value.json`,
}
const daemon = await new Daemon('node', settings).start()
const client = new IPFSClient({ apiUrl: daemon.url })
after(killAll)

/** The reply in the `TaskError` that a call must throw. */
async function failure(call) {
  const error = await call.then(
    () => assert.fail('the call has resolved'),
    (error) => error,
  )
  assert.ok(error instanceof TaskError, error)
  return error.reply
}

test('the example runs with require', () => {
  const printed = execFileSync(process.execPath, [join(import.meta.dirname, 'example.cjs')], {
    env: { API_URL: daemon.url },
  })
  assert.match(String(printed), /^Added content with CID: Qm\w{44}\nRetrieved content: Hello, IPFS!\n$/)
})

test('an address is used or refused, in any form', async () => {
  for (const address of [daemon.url, new URL(daemon.url)]) {
    assert.equal(new IPFSClient(address).api.url, daemon.url)
  }
  assert.deepEqual(await new IPFSClient(daemon.url).peers(), [])
  assert.throws(() => new IPFSClient(daemon.url, { token: 'two words' }), /token/)

  for (const wrong of [{ url: daemon.url }, { host: '127.0.0.1', port: 1 }, [daemon.url], 1, '', null]) {
    assert.throws(() => new IPFSClient(wrong), { kind: 'invalid' })
  }
})

test('no option is ignored in silence', async (t) => {
  const { mock } = t.mock.method(console, 'warn', () => {})
  const { cid } = await client.add('options', { cidVersion: 1, pin: false })
  await client.addAll([{ path: 'file', data: 'text' }], { 'only-hash': true })
  await client.api.call('GET /api/v2/pins', { limit: 1 })
  const named = mock.calls.map((call) => call.arguments[0].split('`')[1])
  assert.deepEqual(named, ['cidVersion', 'data', 'limit'])

  await assert.rejects(client.publish(cid, 'key'), /options must be an object/)
  await assert.rejects(client.get(cid, 3), /options must be an object/)
  await assert.rejects(client.peers(AbortSignal.abort()), /options must be an object/)
})

test('a file that is being written is refused', async () => {
  const file = join(scratch, 'growing')
  writeFileSync(file, new Uint8Array(1 << 20))
  const onProgress = (sent) => sent < 500_000 && appendFileSync(file, 'more')

  const pins = await daemon.run('pin', 'ls')
  await assert.rejects(client.add(createReadStream(file), { onProgress }), /growing: the file has changed/)
  assert.equal(await daemon.run('pin', 'ls'), pins)

  const { cid } = await client.add(createReadStream(file, { end: 9 }), { onProgress })
  assert.equal((await client.get(cid)).length, 10)
})

test('each form of content has the CID that the command line gives', async () => {
  for (const text of ['', 'größe\r\n'.repeat(50_000)]) {
    const file = join(scratch, 'file')
    writeFileSync(file, text)
    const cid = await daemon.run('add', '-q', '--only-hash', file)
    const bytes = new TextEncoder().encode(text)
    for (const content of [
      text,
      bytes,
      bytes.buffer,
      new Blob([text]),
      new Blob([text]).stream(),
      createReadStream(file),
    ]) {
      assert.equal((await client.add(content)).cid, cid)
    }
    assert.equal(String(await client.get(cid)), text)
  }
})

test('a folder with unusual names in any order', async () => {
  const files = ['a/1', 'a b+%41".txt', 'a.x', 'a/2/名'].map((name) => ({ path: `tree/${name}`, content: name }))
  for (const { path, content } of files) {
    mkdirSync(dirname(join(scratch, path)), { recursive: true })
    writeFileSync(join(scratch, path), content)
  }
  mkdirSync(join(scratch, 'tree/empty'))
  const [{ cid }] = await client.addAll([...files, { path: 'tree/empty' }])
  assert.equal(cid, await daemon.run('add', '-rQ', '--only-hash', join(scratch, 'tree')))
  const types = {}
  for await (const { name, type } of client.ls(cid)) types[name] = type
  assert.deepEqual(types, { a: 'directory', 'a b+%41".txt': 'file', 'a.x': 'file', empty: 'directory' })
  assert.equal(String(await client.get(`${cid}/a b+%41".txt`, { offset: 2, length: 3 })), 'b+%')
})

test('a stream is stored byte for byte, or refused', async () => {
  const numbers = new Float32Array([9, 0.5, 1.5, 300]).subarray(1)
  const { cid } = await client.add(Readable.from([numbers]))
  assert.deepEqual(new Float32Array((await client.get(cid)).buffer), numbers)

  for (const piece of [{ row: 1 }, 3, [0.5]]) {
    await assert.rejects(client.add(Readable.from([piece])), { kind: 'invalid', message: /text or bytes/ })
  }
})

test('ls of a file gives the file, not its blocks', async () => {
  const { cid } = await client.add(new Uint8Array(600_000))
  const entries = await Readable.from(client.ls(cid)).toArray()
  assert.deepEqual(entries, [{ cid, name: cid, type: 'file', size: 600_000 }])
})

test('a large file streams both ways', async () => {
  const mebibytes = process.env.FULL ? 5120 : 384
  async function* content() {
    for (let piece = 0; piece < mebibytes * 16; piece++) yield new Uint8Array(1 << 16).fill(1)
  }
  let held = 0
  const measure = () => (held = Math.max(held, process.memoryUsage().arrayBuffers))
  let received = 0
  for await (const piece of client.cat((await client.add(content(), { onProgress: measure })).cid)) {
    received += piece.length
    measure()
  }
  assert.equal(received, mebibytes * 2 ** 20)
  assert.ok(held > 0 && held < 200 * 2 ** 20, `${held} bytes were held`)
})

test('pins, names and metadata', async () => {
  const { cid } = await client.add('named', { pin: false })
  assert.equal(await client.resolve(await client.publish(cid)), `/ipfs/${cid}`)
  assert.equal(await client.pin(cid), cid)
  await client.unpin(cid)
  assert.ok(!(await daemon.run('pin', 'ls')).includes(cid))
  await client.api.call('POST /api/v2/meta', { body: { records: [{ cid, tags: ['report'] }] } })
  assert.equal((await client.search('tag=report'))[0].cid, cid)
  assert.deepEqual(await client.peers(), [])
})

test('a large integer in a record keeps its digits', async () => {
  const { cid } = await client.add('with an ID')
  const properties = { order: JSON.rawJSON('9007199254740993'), count: 3 }
  await client.api.call('POST /api/v2/meta', { body: { records: [{ cid, properties }] } })
  assert.deepEqual((await client.search('count=3'))[0].properties, { order: '9007199254740993', count: 3 })
})

test('errors have kinds, and a part of a file is never taken for the whole', async () => {
  await assert.rejects(client.get('no CID'), { name: 'IPFSError', kind: 'invalid' })
  for (const wrong of [undefined, null, 5, {}]) await assert.rejects(client.add(wrong), { kind: 'invalid' })
  const missing = ['a', 'b'].map((path) => ({ path, content: createReadStream(join(scratch, 'missing')) }))
  await assert.rejects(client.addAll(missing), { kind: 'invalid', message: /ENOENT/ })
  const { cid } = await client.add('a'.repeat(1 << 20) + 'end', { pin: false })
  await daemon.run('block', 'rm', (await daemon.run('refs', cid)).split('\n').at(-1))
  await assert.rejects(client.get(cid, { offline: true }), { name: 'IPFSError' })
  await assert.rejects(client.get(cid, { signal: AbortSignal.timeout(100) }), { name: 'TimeoutError' })
})

test('a token limits the client and is not printed', async () => {
  const token = await daemon.run('auth', 'create', 'reader', '--scope', 'read')
  const reader = new IPFSClient({ apiUrl: daemon.url, token: `${token}\r\n` })
  await assert.rejects(reader.add('text'), { kind: 'denied', status: 403 })
  assert.ok(!inspect(reader, { depth: null }).includes(token))
})

test('events continue after a restart of the node', async () => {
  const events = client.events({ topics: ['pins'] })
  const next = async (type) => {
    for (;;) {
      const { value } = await events.next()
      if (value.type === type) return value
    }
  }
  await next('heartbeat')
  await daemon.kill()
  await assert.rejects(client.peers(), { kind: 'connection' })
  await Promise.all([next('missed'), daemon.start()])
  const { cid } = await client.add('after the restart')
  assert.equal((await next('pin.added')).data.cid, cid)
  await events.return()
})

test('a job in the foreground is listed, and its failure has a log and a command', async () => {
  const script = '#!/bin/sh\ngrep -v bad || { printf "\\033[31mno good\\033[0m\\n" >&2; exit 1; }\n'
  const [{ cid: scripts }] = await client.addAll([{ path: 'scripts/check.sh', content: script }])
  const [{ cid: over }] = await client.addAll(['bad', 'good'].map((name) => ({ path: `in/${name}`, content: name })))

  const { id, cid, failed } = await failure(client.runJob({ program: `${scripts}/check.sh`, each: true, over }))
  assert.equal(String(await client.get(`${cid}/good`)), 'good\n')
  assert.deepEqual(failed[0].entries, ['bad'])
  assert.match(failed[0].log, /^no good$/m)
  assert.match(failed[0].repeat, /^ipfs-kit job run /)
  assert.deepEqual((await failure(client.waitJob(id))).failed, failed)

  const { jobs } = await client.api.call('GET /api/v2/jobs', { query: { foreground: true } })
  assert.deepEqual([jobs[0].id, jobs[0].name, jobs[0].foreground], [id, 'check.sh', true])
})

test('a job that fails after its first progress keeps the reason', async () => {
  const [{ cid: over }] = await client.addAll([{ path: 'in/model', content: 'text' }])
  const stages = [{ kind: 'gate' }, { kind: 'hash', over: 'input', after: ['gate'], with: { model: over } }]
  const onProgress = ({ tasks }) => tasks && writeFileSync(gate, '')
  await assert.rejects(client.runJob({ over, stages }, { onProgress }), /already has an entry named `model`/)
})

test('cluster pins, jobs and tasks', async () => {
  await daemon.run('cluster', 'init')
  assert.equal((await client.clusterStatus()).members.length, 1)
  const [{ cid }] = await client.addAll([{ path: 'texts/a', content: 'one two three' }])
  await client.clusterPin(cid, { name: 'texts' })
  assert.ok((await daemon.run('cluster', 'pin', 'ls')).includes(cid))
  await client.clusterPin(cid, { owner: 'app' })
  await client.clusterUnpin(cid, { owner: 'app' })
  assert.ok((await daemon.run('cluster', 'pin', 'ls', '--name', 'texts')).includes(cid))
  await client.clusterUnpin(cid, { name: 'texts' })
  assert.ok(!(await daemon.run('cluster', 'pin', 'ls')).includes(cid))
  const job = await client.waitJob((await client.submitJob({ kind: 'word-count', over: cid, chunk: 1 })).id)
  assert.equal(JSON.parse(await client.get(`${job.cid}/a`)).words, 3)
  await client.removeJob(job.id)
  await assert.rejects(client.waitJob(job.id), { kind: 'not_found' })

  const { accepted, tasks } = await failure(
    client.submitTasks([{ kind: 'noop' }, { kind: 'No Kind' }], { wait_ms: 20_000 }),
  )
  assert.deepEqual([accepted, ...tasks.map(({ state }) => state)], [1, 'completed', 'refused'])
})

test('a cancelled task or job is no result', async () => {
  const blocked = { kind: 'word-count', params: { 'ipfs-kit.needs': 'absent' } }
  const [{ cid }] = await client.addAll([{ path: 'blocked/a', content: 'text' }])
  const task = await client.submitTask({ ...blocked, input: cid })
  const job = await client.submitJob({ ...blocked, over: cid })
  await client.api.call('POST /api/v2/tasks/cancel', { body: { id: task.id } })
  await client.api.call('POST /api/v2/jobs/cancel', { query: { id: job.id } })

  assert.equal((await failure(client.waitTask(task.id))).state, 'cancelled')
  assert.equal((await failure(client.waitJob(job.id))).state, 'cancelled')
})

test('calls about tasks share one connection', async (context) => {
  const client = new IPFSClient(daemon.url)
  const requests = context.mock.method(globalThis, 'fetch').mock
  const sockets = context.mock.method(client.api, 'socket').mock

  const args = Array.from({ length: 50 }, (_, number) => [number, 'x'.repeat(number * 300)])
  const accepted = await Promise.all(args.map((args) => client.submitTask({ kind: 'echo', args })))
  const ended = await Promise.all(accepted.map(({ id }) => client.waitTask(id)))
  assert.deepEqual(
    ended.map(({ value }) => value),
    args,
  )
  assert.deepEqual([requests.callCount(), sockets.callCount()], [0, 1])
})

test('a program ends by itself after its tasks, and a long integer keeps its digits', () => {
  const program = `
    const client = new (require('ipfs-kit-sdk').IPFSClient)('${daemon.url}')
    const task = { kind: 'echo', args: JSON.rawJSON('12345678901234567890') }
    client.submitTask(task, { direct: true }).then(({ id }) => client.waitTask(id)).then(({ value }) => console.log(value))`
  assert.equal(String(execFileSync(process.execPath, ['-e', program], { timeout: 60_000 })), '12345678901234567890\n')
})

test('a stream keeps the digits of a long integer, and a number that JSON lacks is refused', async () => {
  const body = { tasks: [{ kind: 'echo', args: JSON.rawJSON('12345678901234567890') }], wait: true }
  const lines = await Array.fromAsync(client.api.lines('POST /api/v2/tasks/stream', { body }))
  assert.equal(lines.at(-1).ended.value, '12345678901234567890')

  const refusal = { kind: 'invalid', message: /JSON has no/ }
  await assert.rejects(client.submitTask({ kind: 'echo', args: NaN }), refusal)
  await assert.rejects(client.submitTasks([{ kind: 'echo', args: { limit: [Infinity] } }]), refusal)
})

test('a connection has the rights of its token', async () => {
  const submit = (token) => new IPFSClient(daemon.url, { token }).submitTask({ kind: 'noop' })
  assert.equal((await submit(await daemon.run('auth', 'create', 'app', '--scope', 'tasks'))).state, 'pending')
  await assert.rejects(submit(await daemon.run('auth', 'create', 'viewer', '--scope', 'read')), { kind: 'denied' })
  await assert.rejects(submit('ipka_wrong'), { kind: 'denied', status: 401 })
})

test('each call about a task has its own error and signal', async () => {
  const { id } = await client.submitTask({ kind: 'noop', params: { 'ipfs-kit.needs': 'absent' } })
  const results = async (...calls) =>
    (await Promise.allSettled(calls)).map(({ value, reason }) => value?.state ?? reason.kind ?? reason.name)

  const stopped = new AbortController()
  const first = client.submitTask({ kind: 'noop' }).finally(() => stopped.abort())
  const others = [
    client.submitTask({ kind: 'No Kind' }),
    client.waitTask('?'),
    client.waitTask(id, { signal: stopped.signal }),
  ]
  assert.deepEqual(await results(first, ...others), ['pending', 'invalid', 'invalid', 'AbortError'])

  const malformed = [0, 1000].map((priority) => client.submitTask({ kind: 'noop', priority }))
  assert.deepEqual(await results(...malformed), ['pending', 'invalid'])
})

test('only an older daemon that lacks a route or a key suggests an upgrade', async (context) => {
  const message = /than this client: upgrade it$/
  const later = [{ kind: 'noop', of_a_later_release: true }]
  await assert.rejects(client.submitTasks(later), (error) => error.kind === 'invalid' && !message.test(error.message))

  const { fetch } = globalThis
  const older = async (url, init) => {
    const { body, status } = await fetch(url.href.replace('/connection', '/absent'), init)
    return new Response(body, { status })
  }
  const { mock } = context.mock.method(globalThis, 'fetch', older)
  const newer = new IPFSClient(daemon.url)
  const socket = newer.api.socket.bind(newer.api)
  context.mock.method(newer.api, 'socket', () => socket('GET /absent'))
  const submit = () => assert.rejects(newer.submitTask({ kind: 'noop' }), { kind: 'not_found', message })
  await Promise.all([submit(), submit()])
  assert.equal(mock.callCount(), 1)
})
