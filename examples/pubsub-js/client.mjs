// A client for the tasks of an ipfs-kit cluster. It uses libp2p and nothing of ipfs-kit: proto/task.cddl and
// docs/guides/tasks-over-pubsub.md are all it follows.
import { createHash, createHmac, randomBytes, randomInt } from 'node:crypto'
import { generateKeyPair, publicKeyFromProtobuf, publicKeyToProtobuf } from '@libp2p/crypto/keys'
import { gossipsub } from '@libp2p/gossipsub'
import { identify } from '@libp2p/identify'
import { noise } from '@libp2p/noise'
import { tcp } from '@libp2p/tcp'
import { byteStream } from '@libp2p/utils'
import { yamux } from '@libp2p/yamux'
import { multiaddr } from '@multiformats/multiaddr'
import * as cbor from 'cborg'
import { createLibp2p } from 'libp2p'
import { base32 } from 'multiformats/bases/base32'

const PROTOCOL = '/ipfs-kit/cluster/1.0.0'

// Signatures cover the fields in the order of task.cddl, so maps are not sorted.
const encode = value => cbor.encode(value, { mapSorter: null })
const tagged = (tag, value) => Buffer.concat([Buffer.from(`ipfs-kit ${tag} v1\0`), encode(value)])
const sha256 = bytes => createHash('sha256').update(bytes).digest()
const verified = (key, message, signature) => publicKeyFromProtobuf(key).verify(message, signature)
/** Members name a message by its author in base58, then its sequence number in decimal. */
const messageId = ({ from, sequenceNumber }) => Buffer.from(`${from}${sequenceNumber}`)

/** Bytes after their length as a big-endian u32. */
function framed (bytes) {
  const frame = Buffer.concat([Buffer.alloc(4), bytes])
  frame.writeUInt32BE(bytes.length)
  return frame
}

/** Whether the cluster has certified a master. */
async function isMaster (cluster, shown) {
  const unsigned = tagged('certificate', { ...shown, signature: new Uint8Array() })
  return shown.role === 'master' && sha256(shown.cluster_key).equals(cluster) &&
    verified(shown.cluster_key, unsigned, shown.signature)
}

/** Opens a stream; returns a function that sends a frame and reads the answer. */
async function open (connection) {
  const stream = byteStream(await connection.newStream(PROTOCOL))
  const read = bytes => stream.read({ bytes, signal: AbortSignal.timeout(30_000) })
  return async value => {
    await stream.write(framed(encode(value)))
    const size = (await read(4)).getUint32(0)
    if (size > 4 << 20) throw new Error('the answer is too long')
    const answer = cbor.decode((await read(size)).subarray())
    if (answer.error) throw new Error(answer.error.message)
    if (answer.elsewhere) throw new Error('this member is no master; give the address of one')
    return answer
  }
}

/** Joins as a leecher: the right to submit tasks, and nothing to store or run. Returns the admission. */
async function join (connection, key, token) {
  const [ask, storage] = [await open(connection), randomBytes(16)]
  const request = { role: 'leecher', storage_id: storage, peer_key: publicKeyToProtobuf(key), addrs: [] }
  const { challenge } = await ask({ certificate: null, ask: { join: request } })
  const isOwn = Buffer.from(challenge.certificate.peer).equals(connection.remotePeer.toMultihash().bytes)
  if (!isOwn || !await isMaster(token.cluster, challenge.certificate)) {
    throw new Error("this peer is no master of the token's cluster")
  }
  const parts = [Buffer.from('ipfs-kit join v1'), key.toMultihash().bytes, storage, challenge.nonce]
  const proof = createHmac('sha256', token.secret).update(Buffer.concat(parts.map(framed))).digest()
  return (await ask({ id: token.id, ceiling: token.role, expires_ms: token.expires_ms, proof })).admitted
}

/** Joins the cluster at a master; returns `run`, which runs a task, and `stop`. */
export async function connect (address, tokenText) {
  const token = cbor.decode(Buffer.from(tokenText.replace(/^ipk1_/, ''), 'base64url'))
  const privateKey = await generateKeyPair('Ed25519')
  const node = await createLibp2p({
    privateKey,
    transports: [tcp()],
    connectionEncrypters: [noise()],
    streamMuxers: [yamux()],
    services: { identify: identify(), pubsub: gossipsub({ allowPublishToZeroTopicPeers: true, msgIdFn: messageId }) }
  })
  const { pubsub } = node.services
  const topic = name => `ipfs-kit/${base32.encode(token.cluster)}/${name}`
  const tags = { [topic(`receipts/${node.peerId}`)]: 'task receipt', [topic(`refusals/${node.peerId}`)]: 'task refusal' }
  /** The callbacks of the tasks that have not ended, by their IDs. */
  const waiting = new Map()

  async function hear (message) {
    for (const { body, certificate, signature } of cbor.decode(message.data).items) {
      const notify = waiting.get(base32.encode((body.accepted ?? body.outcome ?? body).task))
      if (notify && await isMaster(token.cluster, certificate) &&
          await verified(certificate.peer_key, tagged(tags[message.topic], body), signature)) notify(body)
    }
  }
  // Any peer can publish a malformed message.
  pubsub.addEventListener('message', event => hear(event.detail).catch(() => {}))
  Object.keys(tags).forEach(name => pubsub.subscribe(name))
  const { certificate, masters } = await join(await node.dial(multiaddr(address)), privateKey.publicKey, token)

  /** Only the leader answers, and any master may become it. One that is down is dialled again with the next call. */
  function dialMasters () {
    const connected = node.getPeers().map(peer => Buffer.from(peer.toMultihash().bytes))
    for (const { peer, addrs } of masters) {
      if (!connected.some(other => other.equals(peer))) node.dial(addrs.map(bytes => multiaddr(bytes))).catch(() => {})
    }
  }

  /** Returns the verified outcome of a task, or throws if it is refused. `input` is a CID. */
  async function run ({ kind, input, params = {}, lifeMs = 3_600_000, onProgress = () => {} }) {
    const sorted = Object.entries(params).sort(([a], [b]) => Buffer.compare(Buffer.from(a), Buffer.from(b)))

    // The time in the nonce lets a full cluster drop the record early, so that a flow of tasks never fills it.
    const nonce = randomBytes(16)
    nonce.writeBigUInt64BE(BigInt(Date.now()))
    const spec = {
      cluster: token.cluster,
      author: certificate.peer,
      nonce,
      kind,
      input: input?.bytes ?? null,
      params: new Map(sorted),
      not_after_ms: Date.now() + lifeMs,
      priority: 0
    }
    const unsigned = tagged('task spec', spec)
    const [id, items] = [base32.encode(sha256(unsigned)), [{ spec, certificate, signature: await privateKey.sign(unsigned) }]]
    const { promise, resolve, reject } = Promise.withResolvers()
    waiting.set(id, body => {
      if (body.outcome) resolve(body.outcome)
      else if (body.accepted) onProgress(`accepted at log index ${body.accepted.log_index}`)
      else if (body.kind === 'busy') onProgress(`refused for now: ${body.message}`)
      else reject(new Error(`refused (${body.kind}): ${body.message}`))
    })
    // Repeated until the task has ended, because gossip may lose it or a receipt. The salt makes each message new.
    let timer
    const publish = pauseMs => {
      if (Date.now() > spec.not_after_ms + 60_000) return reject(new Error('no master has answered'))
      dialMasters()
      pubsub.publish(topic('submissions'), encode({ v: 1, salt: randomInt(2 ** 47), items })).catch(reject)
      timer = setTimeout(publish, pauseMs, Math.min(2 * pauseMs, 15_000))
    }
    publish(1000)
    return promise.finally(() => {
      clearTimeout(timer)
      waiting.delete(id)
    })
  }

  return { run, stop: () => node.stop() }
}
