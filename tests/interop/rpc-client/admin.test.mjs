// Runs the routes for names, keys, statistics, settings and the process through kubo-rpc-client. It stops the daemon.
//   node admin.test.mjs API_URL OTHER_API_URL
import assert from 'node:assert/strict'
import { generateKeyPairSync } from 'node:crypto'
import { test } from 'node:test'
import { create } from 'kubo-rpc-client'
// The client's own transport, for routes that it has no method for.
import { Client } from './node_modules/kubo-rpc-client/dist/src/lib/core.js'

const [url, otherUrl] = process.argv.slice(2)
const client = create({ url, timeout: 30_000 })
const other = create({ url: otherUrl, timeout: 30_000 })
const transport = new Client({ url, timeout: 30_000 })
const all = async (source) => { const out = []; for await (const item of source) out.push(item); return out }
const post = (route, query = {}, file) => {
  const options = { searchParams: new URLSearchParams(query) }
  if (file !== undefined) {
    options.headers = { 'content-type': 'multipart/form-data; boundary=part' }
    const head = '--part\r\nContent-Disposition: form-data; name="file"\r\n\r\n'
    options.body = Buffer.concat([head, file, '\r\n--part--\r\n'].map((piece) => Buffer.from(piece)))
  }
  return transport.post(route, options)
}
const json = async (...request) => (await post(...request)).json()
const text = async (...request) => (await post(...request)).text()
const ABSENT = 'QmYwAPJzv5CZsnA625s3Xf2nemtYgPpHdWEz79ojWnPbdG'

const otherId = await other.id()
await client.swarm.connect(otherId.addresses[0])

test('key/gen, list, ls, rename and rm', async () => {
  const { id } = await client.key.gen('first')
  assert.match(id, /^k51/)
  await assert.rejects(client.key.gen('first'), /already exists/)
  assert.deepEqual(await client.key.rename('first', 'second'), { was: 'first', now: 'second', id, overwrite: false })
  assert.deepEqual((await client.key.list()).map((key) => key.name), ['self', 'second'])
  assert.equal((await json('key/ls', { 'ipns-base': 'b58mh' })).Keys[0].Id, String((await client.id()).id))
  assert.deepEqual(await client.key.rm('second'), { name: 'second', id })
  await assert.rejects(client.key.rm('second'), /no key named second was found/)
})

test('key/import, sign and verify, with keys of OpenSSL', async () => {
  for (const [type, namedCurve] of [['ed25519'], ['rsa'], ['ec', 'secp256k1'], ['ec', 'P-256']]) {
    const key = namedCurve ?? type
    const { privateKey } = generateKeyPairSync(type, { namedCurve, modulusLength: 2048 })
    const imported = await json('key/import', { arg: key }, privateKey.export({ type: 'pkcs8', format: 'pem' }))
    const { Key, Signature: signature } = await json('key/sign', { key }, 'message')
    assert.deepEqual(Key, imported)
    assert.equal((await json('key/verify', { key, signature }, 'message')).SignatureValid, true)
    assert.equal((await json('key/verify', { key, signature }, 'massage')).SignatureValid, false)
  }
})

test('name/publish, resolve, get, inspect and put', async () => {
  const { cid } = await client.add('named')
  const { name, value } = await client.name.publish(cid, { lifetime: '1h', ttl: '10s' })
  assert.equal(value, `/ipfs/${cid}`)
  assert.deepEqual(await all(other.name.resolve(name, { nocache: true })), [value])
  assert.equal(await client.resolve(`/ipns/${name}`), value)
  const record = await (await post('name/get', { arg: name })).arrayBuffer()
  const { Entry, Validation } = await json('name/inspect', { verify: name }, record)
  assert.deepEqual([Entry.Value, Entry.TTL, Validation.Valid], [value, 10e9, true])
  assert.equal((await json('name/put', { arg: name }, record)).Value, value)
  await assert.rejects(all(client.name.resolve(otherId.id)), /could not resolve name/)
})

test('stats/bw: in total, by peer, by protocol, and polled', async () => {
  const filters = [{}, { peer: String(otherId.id) }, { proto: '/ipfs/bitswap/1.2.0' }, { proto: '/ipfs/id/1.0.0' }]
  const received = () => Promise.all(filters.map(async (filter) => (await all(client.stats.bw(filter)))[0].totalIn))
  const { cid } = await other.add(Buffer.alloc(200_000, 'bandwidth'))
  const before = await received()
  let fetching
  for await (const { rateIn } of client.stats.bw({ poll: true, interval: '200ms' })) {
    fetching ??= all(client.cat(cid))
    if (rateIn > 0) break
  }
  await fetching
  assert.deepEqual((await received()).map((bytes, at) => (bytes - before[at]) / 100_000n), [2n, 2n, 2n, 0n])
})

test('stats/bitswap, dht, provide and reprovide', async () => {
  assert.equal(BigInt((await json('stats/bitswap')).BlocksReceived), (await client.stats.bitswap()).blocksReceived)
  const servers = (await json('stats/dht', { arg: 'lan' })).Buckets.flatMap((bucket) => bucket.Peers)
  assert.deepEqual(servers.map((server) => [server.ID, server.Connected]), [[String(otherId.id), true]])
  for (const route of ['stats/provide', 'stats/reprovide']) assert.equal((await json(route)).Sweep.connectivity.status, 'online')
})

test('config and config/show', async () => {
  const config = await client.config.getAll()
  assert.deepEqual(config.Identity, { PeerID: String((await client.id()).id) })
  assert.equal(config.Addresses.API, `/ip4/127.0.0.1/tcp/${new URL(url).port}`)
  const values = {
    'Swarm.ConnMgr': { HighWater: 400, LowWater: 100 },
    'Datastore.StorageMax': '50GB',
    'Discovery.MDNS.Enabled': false,
    Bootstrap: [String(otherId.addresses[0])]
  }
  for (const [key, value] of Object.entries(values)) {
    await client.config.set(key, value)
    assert.deepEqual(await client.config.get(key), value)
  }
  await assert.rejects(client.config.set('Swarm.ConnMgr.HighWater', 'many'), /not a whole number/)
  await assert.rejects(client.config.get('Identity.PrivKey'), /neither shows nor changes/)
})

test('commands, and advice for a missing route', async () => {
  const name = (await client.commands()).Subcommands.find((command) => command.Name === 'name')
  assert.deepEqual(name.Subcommands.map((command) => command.Name), ['get', 'inspect', 'publish', 'put', 'resolve'])
  await assert.rejects(client.diag.sys(), /ipfs-kit doctor/)
  await assert.rejects(post('key/export', { arg: 'rsa' }), /ipfs-kit key export/)
})

test('multibase/encode, decode, transcode and list', async () => {
  assert.equal(await text('multibase/encode', {}, 'hello'), 'uaGVsbG8')
  assert.equal(await text('multibase/transcode', { b: 'base16' }, 'uaGVsbG8\n'), 'f68656c6c6f')
  assert.equal(await text('multibase/decode', {}, 'f68656c6c6f'), 'hello')
  assert.ok((await json('multibase/list')).some((base) => base.Name === 'base36'))
})

test('dag-jose: paths follow the payload', async () => {
  const payload = await client.dag.put({ signed: 'value' }, { pin: true })
  const jws = { payload: Buffer.from(payload.bytes).toString('base64url'), signatures: [{ protected: 'e30', signature: 'AQI' }] }
  const cid = await client.dag.put(jws, { storeCodec: 'dag-jose', pin: true })
  await all(client.repo.gc())
  assert.deepEqual((await client.dag.get(cid)).value.signatures, jws.signatures)
  assert.equal(await json('dag/get', { arg: `${cid}/link/signed`, offline: true }), 'value')
})

test('the error texts that clients match', async () => {
  await assert.rejects(client.pin.rm(ABSENT), { message: 'not pinned or pinned indirectly' })
  for (const route of ['cat', 'block/get', 'pin/add']) {
    await assert.rejects(post(route, { arg: ABSENT, timeout: '200ms' }), { name: 'TimeoutError' })
  }
})

test('id: the same sorted protocols locally and remotely', async () => {
  const { Protocols } = await json('id', { arg: otherId.id })
  assert.deepEqual(Protocols, (await other.id()).protocols)
  assert.deepEqual(Protocols, [...Protocols].sort())
})

test('log/ls, level and tail', async () => {
  const [subsystem] = await client.log.ls()
  assert.match((await client.log.level(subsystem, 'info')).message, /Changed log level/)
  // The client does not tell when its stream has begun, so entries are made until one arrives.
  const tail = client.log.tail()
  let entry
  const reading = tail.next().then(({ value }) => { entry = value })
  while (entry === undefined) await Promise.race([reading, client.log.level('all', 'info')])
  assert.ok(entry.msg && entry.level)
  await tail.return()
})

test('shutdown', async () => { await assert.doesNotReject(client.stop()) })
