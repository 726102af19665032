// A DHT server that knows no peer and no record; proto/kad.proto has the numbers of the fields.
import { fieldsOf, messagesOf, protobuf, sendMessage } from './wire.mjs'

const PROTOCOLS = ['/ipfs/lan/kad/1.0.0', '/ipfs/kad/1.0.0']
const TYPES = ['PUT_VALUE', 'GET_VALUE', 'ADD_PROVIDER', 'GET_PROVIDERS', 'FIND_NODE', 'PING']

export class Dht {
  constructor (peer) {
    this.peer = peer
  }

  start () {
    return this.peer.handle(PROTOCOLS, async (stream, name) => {
      for await (const bytes of messagesOf(stream)) {
        const request = fieldsOf(bytes)
        const type = TYPES[request(1)[0] ?? 0]
        this.peer.recording.add(`DHT request ${type}`, name, bytes)
        if (type !== 'ADD_PROVIDER') sendMessage(stream, { 1: request(1), 2: request(2), 3: request(3) })
      }
    })
  }

  askForProviders (member, cid) {
    this.peer.recording.expectEcho(cid)
    return this.#ask(member, 'GET_PROVIDERS', cid.multihash.bytes)
  }

  askForName (member, name) {
    this.peer.recording.expectEcho(name)
    return this.#ask(member, 'GET_VALUE', Buffer.concat([Buffer.from('/ipns/'), name.multihash.bytes]))
  }

  async #ask ({ name }, type, key) {
    const stream = await this.peer.open(name, PROTOCOLS)
    if (!stream) return
    sendMessage(stream, { 1: TYPES.indexOf(type), 2: key })

    for await (const bytes of messagesOf(stream)) {
      // The key is a mere echo unless a record or a provider comes with it.
      const response = fieldsOf(bytes)
      const confirms = response(3).length || response(9).length
      this.peer.recording.add(`DHT response ${type}`, name, confirms ? Buffer.concat([key, bytes]) : protobuf({ 8: response(8) }))
      break
    }
    await stream.close().catch(() => {})
  }
}
