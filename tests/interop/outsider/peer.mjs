// The test peer's libp2p node. Its protocols are written by hand, because a library would drop what it has not asked for.
import { generateKeyPair } from '@libp2p/crypto/keys'
import { identify } from '@libp2p/identify'
import { noise } from '@libp2p/noise'
import { tcp } from '@libp2p/tcp'
import { yamux } from '@libp2p/yamux'
import { multiaddr } from '@multiformats/multiaddr'
import { createLibp2p } from 'libp2p'
import { Bitswap } from './bitswap.mjs'
import { Calls } from './calls.mjs'
import { Dht } from './dht.mjs'
import { Gossip } from './gossip.mjs'
import { CONNECTION, Recording } from './recording.mjs'
import { Web } from './web.mjs'
import { chunksOf } from './wire.mjs'

const STREAM_LIMITS = { maxInboundStreams: 1024, maxOutboundStreams: 1024 }

export class Peer {
  recording = new Recording()
  bitswap = new Bitswap(this)
  calls = new Calls(this)
  dht = new Dht(this)
  gossip = new Gossip(this)
  web = new Web(this.recording)
  members = []
  /** By the members' names. A lost one is not dialled again, so a question on it fails the test. */
  #connections = new Map()
  #muxers = 0

  async start () {
    this.key = await generateKeyPair('Ed25519')
    this.node = await createLibp2p({
      privateKey: this.key,
      addresses: { listen: ['/ip4/127.0.0.1/tcp/0'] },
      transports: [tcp()],
      connectionEncrypters: [noise()],
      streamMuxers: [components => this.#recorded(yamux({ maxEarlyStreams: 100 })(components))],
      connectionManager: { inboundConnectionThreshold: 100 },
      connectionMonitor: { enabled: false },
      services: { identify: identify({ runOnConnectionOpen: false }) }
    })
    this.id = this.node.peerId.toString()

    for (const part of [this.bitswap, this.calls, this.dht, this.gossip, this.web]) await part.start()
    await this.handle(['/ipfs/ping/1.0.0'], async stream => {
      for await (const chunk of chunksOf(stream)) if (stream.writeStatus === 'writable') stream.send(chunk)
    })
    return this
  }

  #recorded (factory) {
    const createStreamMuxer = connection => {
      const name = `number ${++this.#muxers}`
      connection.addEventListener('message', ({ data }) => this.recording.add(CONNECTION, name, data.subarray()))
      return factory.createStreamMuxer(connection)
    }
    return { protocol: factory.protocol, createStreamMuxer }
  }

  /** `serve` gets a stream and the member's name. Its promise is not returned, as libp2p would hide an exception. */
  handle (protocols, serve) {
    const accept = (stream, { remotePeer }) => {
      serve(stream, this.nameOf(remotePeer.toString())).then(() => stream.close().catch(() => {}))
    }
    return this.node.handle(protocols, accept, STREAM_LIMITS)
  }

  nameOf (id) {
    return this.members.find(member => member.id === id)?.name
  }

  /** From then on the peer also accepts, and records, every other protocol that the member has. */
  async connect (member) {
    const connection = await this.node.dial(multiaddr(member.swarm), { force: true })
    this.#connections.set(member.name, connection)

    const { protocols } = await this.node.services.identify.identify(connection, { signal: AbortSignal.timeout(60_000) })
    const others = protocols.filter(protocol => !this.node.getProtocols().includes(protocol))
    await this.handle(others, async (stream, name) => {
      for await (const chunk of chunksOf(stream)) return this.recording.add(stream.protocol, name, chunk)
    })
  }

  /** A stream to the member with this name, or null if that does not have the protocol. */
  async open (name, protocol) {
    try {
      return await this.#connections.get(name).newStream(protocol, { ...STREAM_LIMITS, signal: AbortSignal.timeout(60_000) })
    } catch (error) {
      if (error.name === 'UnsupportedProtocolError') return null
      throw error
    }
  }

  async stop () {
    this.web.stop()
    await this.node.stop()
  }
}
