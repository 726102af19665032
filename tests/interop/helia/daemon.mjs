// A Helia node that serves a few routes of Kubo's RPC API on 127.0.0.1:5001. tests/interop/peers.sh describes its environment.
//
//   node daemon.mjs LISTEN…
import { createServer } from 'node:http'
import { buffer } from 'node:stream/consumers'
import { withBitswap } from '@helia/bitswap'
import { withLibp2pLight } from '@helia/libp2p'
import { unixfs } from '@helia/unixfs'
import { circuitRelayServer, circuitRelayTransport } from '@libp2p/circuit-relay-v2'
import { dcutr } from '@libp2p/dcutr'
import { identify, identifyPush } from '@libp2p/identify'
import { kadDHT, passthroughMapper } from '@libp2p/kad-dht'
import { mdns } from '@libp2p/mdns'
import { noise } from '@libp2p/noise'
import { peerIdFromString } from '@libp2p/peer-id'
import { ping } from '@libp2p/ping'
import { tcp } from '@libp2p/tcp'
import { tls } from '@libp2p/tls'
import { webSockets } from '@libp2p/websockets'
import { yamux } from '@libp2p/yamux'
import { multiaddr } from '@multiformats/multiaddr'
import { createHeliaLight } from 'helia'
import { CID } from 'multiformats/cid'

const { ROLE, SECURITY, MDNS, RELAY, ANNOUNCE } = process.env
const lan = { protocol: '/ipfs/lan/kad/1.0.0', peerInfoMapper: passthroughMapper }
const helia = withBitswap(withLibp2pLight(createHeliaLight(), {
  addresses: {
    listen: [...process.argv.slice(2), ...RELAY ? [`${RELAY}/p2p-circuit`] : []],
    appendAnnounce: ANNOUNCE ? [ANNOUNCE] : []
  },
  transports: [tcp(), webSockets(), circuitRelayTransport()],
  connectionEncrypters: SECURITY ? [{ noise, tls }[SECURITY]()] : [noise(), tls()],
  streamMuxers: [yamux()],
  peerDiscovery: MDNS ? [mdns()] : [],
  services: {
    identify: identify(),
    identifyPush: identifyPush(),
    ping: ping(),
    dcutr: dcutr(),
    dht: kadDHT({ clientMode: ROLE === 'public', ...ROLE === 'local' && lan }),
    ...ROLE === 'server' && { relay: circuitRelayServer() }
  }
}), { runOnLimitedConnections: true })
await helia.start()
const [{ libp2p }, fs] = [helia, unixfs(helia)]
if (MDNS) libp2p.addEventListener('peer:discovery', ({ detail }) => libp2p.dial(detail.id).catch(console.error))

const base64 = (bytes) => Buffer.from(bytes).toString('base64')
const key = (path) => Buffer.concat([Buffer.from('/pk/'), peerIdFromString(path.slice('/pk/'.length)).toMultihash().bytes])
async function identified (id) {
  const { metadata } = await libp2p.peerStore.get(peerIdFromString(id))
  return { AgentVersion: String(Buffer.from(metadata.get('AgentVersion'))) }
}
// The digest of an Ed25519 peer ID is its public key.
const self = () => ({ ID: libp2p.peerId, Addresses: libp2p.getMultiaddrs(), PublicKey: base64(libp2p.peerId.toMultihash().digest) })

const routes = {
  id: (id) => id ? identified(id) : self(),
  'swarm/connect': async (address, options) => { await libp2p.dial(multiaddr(address), options) },
  ping: async (id, options) => ({ Success: true, Time: 1e6 * Math.max(1, await libp2p.services.ping.ping(peerIdFromString(id), options)) }),
  add: async (_, options, file) => ({ Hash: String(await fs.addBytes(file, options)) }),
  cat: (cid, options) => buffer(fs.cat(CID.parse(cid), options)),
  'routing/provide': (cid, options) => libp2p.contentRouting.provide(CID.parse(cid), options),
  'routing/findprovs': async (cid, options) => ({
    Type: 4,
    Responses: await Array.fromAsync(libp2p.contentRouting.findProviders(CID.parse(cid), options), ({ id, multiaddrs }) => ({ ID: id, Addrs: multiaddrs }))
  }),
  'routing/put': (path, options, file) => libp2p.contentRouting.put(key(path), file, options),
  'routing/get': async (path, options) => ({ Type: 5, Extra: base64(await libp2p.contentRouting.get(key(path), options)) })
}

createServer(async (request, response) => {
  try {
    const { pathname, searchParams } = new URL(request.url, 'http://127.0.0.1')
    const form = request.headers['content-type'] && await new Response(request, { headers: request.headers }).formData()
    const route = routes[pathname.slice('/api/v0/'.length)]
    const reply = await route(searchParams.get('arg'), { signal: AbortSignal.timeout(50_000) }, await form?.get('file').bytes())
    response.end(Buffer.isBuffer(reply) ? reply : JSON.stringify(reply))
  } catch (error) {
    response.writeHead(500).end(JSON.stringify({ Message: String(error) }))
  }
}).listen(5001, '127.0.0.1', () => console.log('Daemon is ready'))
