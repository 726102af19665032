// Tries Helia's networking against a daemon; driven by tests/interop/helia_network.sh.
//
//   node network.mjs exchange DAEMON LISTEN noise|tls helia|daemon    identify, ping and Bitswap; the last one dials
//   node network.mjs mdns|dht|relay DAEMON LISTEN
//
// DAEMON is its address. KIT in the environment is the command line that reaches it.
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { buffer } from 'node:stream/consumers'
import { setTimeout } from 'node:timers/promises'
import { promisify } from 'node:util'
import { withBitswap } from '@helia/bitswap'
import { withLibp2pLight } from '@helia/libp2p'
import { unixfs } from '@helia/unixfs'
import { circuitRelayTransport } from '@libp2p/circuit-relay-v2'
import { identify, identifyPush } from '@libp2p/identify'
import { kadDHT, passthroughMapper } from '@libp2p/kad-dht'
import { mdns } from '@libp2p/mdns'
import { noise } from '@libp2p/noise'
import { ping } from '@libp2p/ping'
import { tcp } from '@libp2p/tcp'
import { tls } from '@libp2p/tls'
import { webSockets } from '@libp2p/websockets'
import { yamux } from '@libp2p/yamux'
import { multiaddr } from '@multiformats/multiaddr'
import { createHeliaLight } from 'helia'
import { createLibp2p } from 'libp2p'
import { CID } from 'multiformats/cid'

const [check, address, listen, security = 'noise', dialler] = process.argv.slice(2)
const [daemon, daemonId, signal] = [multiaddr(address), address.split('/').at(-1), AbortSignal.timeout(60_000)]

async function kit (words, input) {
  const [program, ...rest] = `${process.env.KIT} ${words}`.split(' ')
  const running = promisify(execFile)(program, rest, { signal, encoding: 'buffer', maxBuffer: 1 << 24 })
  running.child.stdin.end(input)
  return (await running).stdout
}
const add = async (bytes) => CID.parse(String(await kit('add --quiet', bytes)).trim())

async function until (what, holds) {
  while (!await holds()) await setTimeout(100, null, { signal }).catch(() => assert.fail(`never: ${what}`))
}

const options = (services = {}) => ({
  addresses: { listen: [listen] },
  transports: [tcp(), webSockets(), circuitRelayTransport()],
  connectionEncrypters: [{ noise, tls }[security]()],
  streamMuxers: [yamux()],
  services: { identify: identify(), identifyPush: identifyPush(), ping: ping(), ...services }
})

const checks = {
  async exchange () {
    const node = withBitswap(withLibp2pLight(createHeliaLight(), options()))
    await node.start()
    const [{ libp2p }, fs, ours, theirs] = [node, unixfs(node), randomBytes(2_000_000), randomBytes(2_000_000)]
    await (dialler === 'helia' ? libp2p.dial(daemon, { signal }) : kit(`connect ${libp2p.getMultiaddrs()[0]}`))
    const agent = (peer) => String(Buffer.from(peer.metadata.get('AgentVersion') ?? ''))
    await until('the daemon is identified', async () => (await libp2p.peerStore.all()).some((peer) => agent(peer).startsWith('ipfs-kit/')))
    await until('Helia is identified', async () => /helia|js-libp2p/.test(await kit('peers --format json')))
    await libp2p.services.ping.ping(libp2p.getPeers()[0], { signal })
    await kit(`ping -n 1 ${libp2p.peerId}`)
    assert(ours.equals(await buffer(fs.cat(await add(ours), { signal }))))
    assert(theirs.equals(await kit(`cat ${await fs.addBytes(theirs)}`)))
  },

  async mdns () {
    const node = await createLibp2p({ ...options(), peerDiscovery: [mdns()] })
    await until('the daemon is found', async () => (await node.peerStore.all()).length > 0)
    const [found] = await node.peerStore.all()
    assert.equal(String((await node.dial(found.id, { signal })).remotePeer), daemonId)
  },

  async dht () {
    const client = async () => {
      const dht = kadDHT({ protocol: '/ipfs/lan/kad/1.0.0', clientMode: true, peerInfoMapper: passthroughMapper })
      const node = await createLibp2p(options({ dht }))
      await node.dial(daemon, { signal })
      return node
    }
    const [writer, reader, cid] = [await client(), await client(), await add(randomBytes(100))]
    await writer.contentRouting.provide(cid, { signal })
    await until('both providers are found', async () => {
      const found = await Array.fromAsync(reader.contentRouting.findProviders(cid, { signal }), ({ id }) => String(id))
      return found.includes(daemonId) && found.includes(String(writer.peerId))
    })
    // The digest of an Ed25519 peer ID is its public key.
    const { bytes, digest } = writer.peerId.toMultihash()
    const key = Buffer.concat([Buffer.from('/pk/'), bytes])
    await writer.contentRouting.put(key, digest, { signal })
    assert(Buffer.from(digest).equals(await reader.contentRouting.get(key, { signal })))
  },

  async relay () {
    const hidden = await createLibp2p({ ...options(), addresses: { listen: [`${address}/p2p-circuit`] } })
    const caller = await createLibp2p(options())
    await caller.services.ping.ping(multiaddr(`${address}/p2p-circuit/p2p/${hidden.peerId}`), { signal })
  }
}
await checks[check]()
process.exit(0)
