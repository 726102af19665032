// The cluster's own protocols; proto/*.cddl and docs/internals/wire.md have their frames.
import assert from 'node:assert/strict'
import { createHmac, randomBytes } from 'node:crypto'
import { publicKeyToProtobuf } from '@libp2p/crypto/keys'
import * as cbor from 'cborg'
import { base32 } from 'multiformats/bases/base32'
import { encode, framed, framesOf, sendFrame } from './wire.mjs'

const METADATA = '/ipfs-kit/metadata/1.0.0'
const CLUSTER = '/ipfs-kit/cluster/1.0.0'
const ROSTER = '/ipfs-kit/roster/1.0.0'
export const FEEDS = ['/ipfs-kit/events/1.0.0', ROSTER]
const LEVEL = 7
const REQUESTS = [{ pins: { group: null, since: 0, after: null } }, { tasks: { state: 'completed', after: null } }]
/** A step of negentropy: the sender has no ID in the whole range. */
const NO_IDS = Uint8Array.of(0x61, 0, 0, 2, 0)
const ID_BYTES = 32

export class Calls {
  /** What the peer shows: first a master's certificate, which anyone gets, and after a join its own. */
  certificate = null
  /** The feeds that are open, as "PROTOCOL MEMBER". */
  feeds = new Set()

  constructor (peer) {
    this.peer = peer
  }

  /** Tells a member that compares its records with the peer's that all are missing here. */
  start () {
    return this.peer.handle([METADATA], async (stream, name) => {
      const { call } = this.#talk(stream, 'metadata offered', name)
      await call()
      await call(this.#hello(), { sketch: new Uint8Array() })
      await call({ compare: NO_IDS })
    })
  }

  /** `call` sends frames and returns the next of the member, or undefined after a refusal. */
  #talk (stream, channel, name) {
    const frames = stream && framesOf(stream)
    const call = async (...values) => {
      if (!stream) return
      for (const value of values) sendFrame(stream, value)

      const { value: frame } = await frames.next()
      if (!frame) return
      this.peer.recording.add(channel, name, frame)
      return cbor.decode(frame, { useMaps: channel === ROSTER })
    }
    return { call, close: () => stream?.close().catch(() => {}) }
  }

  async #open ({ name }, protocol) {
    return this.#talk(await this.peer.open(name, protocol), protocol, name)
  }

  async #callOnce (member, protocol, ...frames) {
    const { call, close } = await this.#open(member, protocol)
    const response = await call(...frames)
    await close()
    return response
  }

  #joinCall (storage) {
    const join = { role: 'leecher', storage_id: storage, peer_key: publicKeyToProtobuf(this.peer.key.publicKey), addrs: [] }
    return { certificate: null, ask: { join } }
  }

  async borrowCertificate (cluster) {
    const { challenge } = await this.#callOnce(cluster.master, CLUSTER, this.#joinCall(randomBytes(16)))
    this.certificate = challenge.certificate
    this.space = cluster.id
  }

  async join (master, tokenText) {
    const token = cbor.decode(Buffer.from(tokenText.replace(/^ipk1_/, ''), 'base64url'))
    const storage = randomBytes(16)
    const { call, close } = await this.#open(master, CLUSTER)
    const { challenge } = await call(this.#joinCall(storage))

    const parts = [Buffer.from('ipfs-kit join v1'), this.peer.key.publicKey.toMultihash().bytes, storage, challenge.nonce]
    const proof = createHmac('sha256', token.secret).update(Buffer.concat(parts.map(framed))).digest()
    const { admitted, error } = await call({ id: token.id, ceiling: token.role, expires_ms: token.expires_ms, proof })
    assert(admitted, error?.message)
    this.certificate = admitted.certificate
    await close()
  }

  async askForState (member, task) {
    const { certificate } = this
    const response = await this.#callOnce(member, CLUSTER, { certificate, ask: 'status' })
    if (response?.status) this.peer.recording.note(CLUSTER, member.name, 'members')

    const outcome = { task: base32.decode(task.id), wait_ms: 0 }
    await this.#callOnce(member, '/ipfs-kit/cluster/1.2.0', { level: LEVEL, certificate }, [1, { outcome }])

    for (const ask of REQUESTS) {
      await this.#callOnce(member, CLUSTER, { certificate: null, ask })
      for (const version of ['1.1.0', '1.3.0', '1.4.0', '1.5.0', '1.6.0']) {
        await this.#callOnce(member, `/ipfs-kit/cluster/${version}`, { level: LEVEL, call: { certificate, ask } })
      }
    }
  }

  #hello () {
    const totals = { records: 0, removed: 0, digest: new Uint8Array(ID_BYTES), newest: { ms: 0, count: 0 } }
    return { hello: { space: this.space, credential: encode(this.certificate), totals, vain: null } }
  }

  async askForRecords (member) {
    const { call, close } = await this.#open(member, METADATA)
    await call(this.#hello())
    // Its sketch is of no use to a peer without records.
    await call()

    // The response ends with the member's IDs.
    const step = await call({ compare: NO_IDS })
    if (step) await call({ want: [step.compare.subarray(-ID_BYTES)] })
    await close()
  }

  /** Returns with a feed's first frame or its refusal, and records it for as long as the member continues. */
  async follow (member, protocol) {
    const key = `${protocol} ${member.name}`
    if (this.feeds.has(key)) return

    const { certificate } = this
    const opening = protocol === ROSTER ? { certificate, digest: new Uint8Array(ID_BYTES) } : certificate
    const { call, close } = await this.#open(member, protocol)
    if (!await call(opening)) return close()

    const record = async () => {
      do this.peer.recording.note(protocol, member.name, 'feed')
      while (await call())
      this.feeds.delete(key)
    }
    this.feeds.add(key)
    record()
  }
}
