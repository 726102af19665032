// Bitswap in all versions; proto/bitswap.proto has the numbers of the fields.
import { CID } from 'multiformats/cid'
import { fieldsOf, hex, messagesOf, sendMessage, sha256 } from './wire.mjs'

const PROTOCOLS = ['/ipfs/bitswap/1.2.0', '/ipfs/bitswap/1.1.0', '/ipfs/bitswap/1.0.0', '/ipfs/bitswap']
const WANT_BLOCK = 0
const WANT_HAVE = 1
const DONT_HAVE = 1

/** The ways to ask for a block. */
export const WANTS = [
  ...PROTOCOLS.map(protocol => ({ channel: protocol, protocol, type: WANT_BLOCK })),
  { channel: 'Bitswap HAVE', protocol: PROTOCOLS[0], type: WANT_HAVE }
]

export class Bitswap {
  /** The blocks that the peer serves, by their CIDs. */
  blocks = new Map()
  /** An answer comes on another stream, so the block's digest says which question it belongs to. */
  #channels = new Map()

  constructor (peer) {
    this.peer = peer
  }

  start () {
    return this.peer.handle(PROTOCOLS, async (stream, name) => {
      for await (const message of messagesOf(stream)) this.#receive(name, fieldsOf(message))
    })
  }

  #receive (name, message) {
    const { recording } = this.peer
    const channel = digest => this.#channels.get(hex(digest))

    for (const block of [...message(2), ...message(3).flatMap(payload => fieldsOf(payload)(2))]) {
      const digest = sha256(block)
      recording.add(channel(digest) ?? 'Bitswap', name, Buffer.concat([digest, block]))
    }

    for (const presence of message(4).map(fieldsOf)) {
      const { digest } = CID.decode(presence(1)[0]).multihash
      const isEcho = channel(digest) && presence(2)[0] === DONT_HAVE
      if (!isEcho) recording.add(channel(digest) ?? 'Bitswap', name, digest)
    }

    for (const wantlist of message(1)) {
      recording.add('Bitswap want', name, wantlist)
      const wants = fieldsOf(wantlist)(1).map(fieldsOf).filter(entry => !entry(3)[0])
      // The member may have stopped meanwhile.
      this.#answer(name, wants.map(entry => CID.decode(entry(1)[0]))).catch(() => {})
    }
  }

  async #answer (name, cids) {
    if (!cids.length) return
    const block = cid => this.blocks.get(cid.toString())
    await this.#send(name, PROTOCOLS[0], {
      3: cids.filter(block).map(cid => ({ 1: cid.bytes.subarray(0, 4), 2: block(cid) })),
      4: cids.filter(cid => !block(cid)).map(cid => ({ 1: cid.bytes, 2: DONT_HAVE }))
    })
  }

  async #send (name, protocol, message) {
    const stream = await this.peer.open(name, protocol)
    sendMessage(stream, message)
    // The member may have reset it.
    await stream.close().catch(() => {})
  }

  ask (member, { channel, protocol, type }, cids) {
    for (const cid of cids) {
      this.peer.recording.expectEcho(cid)
      this.#channels.set(hex(cid.multihash.digest), channel)
    }
    const options = protocol === PROTOCOLS[0] ? { 4: type, 5: 1 } : {}
    return this.#send(member.name, protocol, { 1: { 1: cids.map(cid => ({ 1: cid.bytes, 2: 1, ...options })) } })
  }
}
