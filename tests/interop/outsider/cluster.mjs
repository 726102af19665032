// Two masters, a worker and a leecher on loopback, and what their users do.
import assert from 'node:assert/strict'
import { randomBytes, randomUUID } from 'node:crypto'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { CID } from 'multiformats/cid'
import { create as multihash } from 'multiformats/hashes/digest'
import { Daemon, scratch } from '../../../sdk/js/scripts/daemon.mjs'
import { WORDS } from './recording.mjs'
import { hex, sha256 } from './wire.mjs'

const PATIENCE_MS = 60_000

export async function until (what, holds) {
  const deadline = Date.now() + PATIENCE_MS
  while (!await holds()) {
    assert(Date.now() < deadline, `timed out waiting for ${typeof what === 'function' ? what() : what}`)
    await sleep(50)
  }
}

export const cidOf = (bytes, codec = 0x55) => CID.createV1(codec, multihash(0x12, sha256(bytes)))
export const secret = kind => `${WORDS[kind]}-${randomUUID()}`

function secretFolder () {
  const folder = join(scratch, secret('name'))
  mkdirSync(folder)
  writeFileSync(join(folder, secret('name')), secret('block'))
  writeFileSync(join(folder, secret('name')), secret('block').repeat(6000))
  return folder
}

class Member extends Daemon {
  constructor (mode, name, web) {
    super(`${mode}-${name}`, { RETRIEVAL_ROUTERS: web.urlFor(name), RETRIEVAL_GATEWAYS: web.urlFor(name) })
    this.name = name
  }

  async start (...options) {
    await super.start(...options)
    this.id = JSON.parse(await this.rpc('id')).ID
    this.gateway = new URL((await this.get('session')).gateway).origin
    return this
  }

  async json (...args) {
    return JSON.parse(await this.run(...args, '--format', 'json'))
  }

  async get (route) {
    return (await fetch(`${this.url}/api/v2/${route}`)).json()
  }

  async metric (suffix) {
    const page = await (await fetch(`${this.url}/metrics`)).text()
    return Number(page.match(new RegExp(`^\\w*${suffix} (\\d+)`, 'm'))[1])
  }

  async rpc (route, file) {
    const body = file && new FormData()
    body?.append('file', new Blob([file]))

    const response = await fetch(`${this.url}/api/v0/${route}`, { method: 'POST', body })
    const text = await response.text()
    assert(response.ok, `${this.name}, ${route}: ${text}`)
    return text
  }
}

export class Cluster {
  /** The CIDs and IPNS names that are no block of a member. */
  #others = []

  async found (mode, web) {
    this.master = await new Member(mode, 'master', web).start()
    // On a busy machine, the default timing would elect leaders all the time.
    await this.master.run('cluster', 'init', '--timing', 'wan', ...mode === 'private' ? [] : ['--public'])
    const status = () => this.master.get('cluster/status')
    await until('the feature level', async () => (await status()).feature_level >= 6)
    if (mode === 'open') await this.master.run('cluster', 'config', 'propose', 'cluster.private_topics', 'false')
    await until(`the mode ${mode}`, async () => (await status()).privacy === mode)
    this.id = (await status()).cluster

    this.follower = await new Member(mode, 'follower', web).join(this.master, 'master')
    this.worker = await new Member(mode, 'worker', web).join(this.master, 'worker')
    this.leecher = await new Member(mode, 'leecher', web).join(this.master, 'leecher')
    this.members = [this.master, this.follower, this.worker, this.leecher]
    return this
  }

  each (action) {
    return Promise.all(this.members.map(action))
  }

  async addEverywhere (text, options = '') {
    const [added] = await this.each(member => member.rpc(`add?${options}`, text))
    return CID.parse(JSON.parse(added).Hash)
  }

  /** Publishes `cid` under a new IPNS name, and returns that. */
  async publish (member, cid) {
    const key = secret('name')
    const name = CID.parse(JSON.parse(await member.rpc(`key/gen?arg=${key}`)).Id)
    this.#others.push(name)
    await member.rpc(`name/publish?arg=${cid}&key=${key}`)
    return name
  }

  /** Takes long enough for the DHT, the routers and the gateways to be asked. */
  async lookForMissing (member) {
    const cid = cidOf(randomBytes(16))
    this.#others.push(cid)
    await assert.rejects(member.rpc(`cat?arg=${cid}&timeout=2s`))
  }

  /** A record and a task, which both go over the topics. */
  async chatter (cid) {
    await this.worker.run('meta', 'put', `${cid}`, '--title', secret('name'))
    if (!this.members.includes(this.master)) return
    this.task = await this.leecher.json('task', 'submit', 'hash', `${cid}`, '--param', `key=${secret('parameter')}`, '--wait')
  }

  /** Uses each feature on new content, which has to pass between the members. */
  async work () {
    const { master, follower, worker, leecher } = this
    const missing = this.each(member => this.lookForMissing(member))

    const title = secret('name')
    const { cid } = await worker.json('add', '-r', secretFolder(), '--title', title)
    await master.run('cluster', 'pin', 'add', cid, '--name', secret('name'), '--wait')
    await leecher.run('pin', 'add', cid)
    await until('the record at a master', async () => (await master.run('meta', 'query', `title=${title}`)).includes(cid))
    await this.each(member => member.run('meta', 'sync'))
    await master.run('meta', 'locations', cid)

    await worker.rpc(`routing/provide?arg=${cid}`)
    await leecher.rpc(`routing/findprovs?arg=${cid}`)
    const name = await this.publish(worker, cid)
    assert((await leecher.rpc(`name/resolve?arg=${name}`)).includes(cid))

    await worker.run('dataset', 'push', secret('name'), secretFolder())
    await this.chatter(cid)

    const job = () => ['job', 'run', 'hash', '--over', secretFolder(), '--param', `key=${secret('parameter')}`]
    await leecher.run(...job())
    await follower.run('job', 'wait', await leecher.run(...job(), '--detach'))
    await missing
  }

  /** The CID of each block that a running member has. */
  async blocks () {
    const lists = await this.each(member => member.rpc('refs/local'))
    const cids = lists.join('').split('\n').filter(Boolean).map(line => CID.parse(JSON.parse(line).Ref))
    return [...new Map(cids.map(cid => [hex(cid.multihash.digest), cid])).values()]
  }

  async cids () {
    return [...await this.blocks(), ...this.#others]
  }
}
