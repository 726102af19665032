// Gossipsub: subscribes to the cluster's topics, joins their meshes, and asks for messages by their IDs.
import { base58btc } from 'multiformats/bases/base58'
import { until } from './cluster.mjs'
import { fieldsOf, messagesOf, sendMessage } from './wire.mjs'

const PROTOCOLS = ['1.3.0', '1.2.0', '1.1.0', '1.0.0'].map(version => `/meshsub/${version}`)
/** How many of each member's latest messages are asked for. */
const LATEST = 10
/** More IDs than the members' own IDONTWANTs add to their metric during a flush. */
const MARKER_IDS = Array.from({ length: 150 }, (_, number) => `marker-${number}`)

export class Gossip {
  #streams = new Map()
  /** The sequence number of each member's last message on a public topic, by its peer ID. */
  #sequences = new Map()
  #heardTopics = new Set()
  #deliveries = new Set()
  #flushes = 0

  constructor (peer) {
    this.peer = peer
  }

  start () {
    return this.peer.handle(PROTOCOLS, async (stream, name) => {
      for await (const rpc of messagesOf(stream)) fieldsOf(rpc)(2).forEach(message => this.#receive(name, message))
    })
  }

  #receive (name, bytes) {
    const message = fieldsOf(bytes)
    const author = base58btc.baseEncode(message(1)[0])
    const sequence = message(3)[0].readBigUInt64BE()
    const topic = message(4)[0].toString()
    if (!topic.startsWith('ipfs-kit/')) {
      if (!this.#heardTopics.has(topic)) this.#sequences.set(author, sequence)
      this.#heardTopics.add(topic)
      this.peer.recording.note('own topic', name, 'message')
      return
    }

    // Only an IWANT makes a member send a message twice, and only its mesh gets those of other authors unasked.
    const delivery = `${name} ${author} ${sequence}`
    let channel = this.peer.nameOf(author) === name ? 'gossip' : 'gossip GRAFT'
    if (this.#deliveries.has(delivery)) channel = 'gossip IWANT'
    this.#deliveries.add(delivery)
    this.peer.recording.add(channel, name, bytes)
    this.peer.recording.note(channel, name, 'message')
  }

  async subscribe (member, cluster) {
    const authors = [this.peer, ...cluster.members].map(({ id }) => id)
    const ofAuthors = authors.flatMap(id => [`receipts/${id}`, `refusals/${id}`, `jobs/${id}`])
    this.topics = ['metadata', 'tasks', 'submissions', 'receipts', 'jobs', ...ofAuthors].map(name => `ipfs-kit/${cluster.id}/${name}`)

    this.#streams.set(member, await this.peer.open(member.name, PROTOCOLS))
    this.graft(member)
    await this.flush(member)
  }

  graft (member) {
    sendMessage(this.#streams.get(member), {
      1: this.topics.map(topic => ({ 1: 1, 2: topic })),
      3: { 3: this.topics.map(topic => ({ 1: topic })) }
    })
  }

  /** An ID is the author and a counter, which the author's messages on public topics give away. */
  askForLatest (member) {
    const latest = ([author, sequence]) => Array.from({ length: LATEST }, (_, age) => `${author}${sequence - BigInt(age + 1)}`)
    sendMessage(this.#streams.get(member), { 3: { 2: { 1: [...this.#sequences].flatMap(latest) } } })
  }

  /**
   * Returns when the member has read all that was sent, which its count of IDONTWANTs shows. Unless it is private, its
   * answers are here too, because a message on a new topic follows them.
   */
  async flush (member) {
    const topic = `public-${this.#flushes++}`
    const arg = `u${Buffer.from(topic).toString('base64url')}`
    const stream = this.#streams.get(member)
    const markers = () => member.metric('gossipsub_idontwant_msgs_ids_total')
    const isSubscribed = async () => (await member.rpc(`pubsub/peers?arg=${arg}`)).includes(this.peer.id)

    const before = await markers()
    sendMessage(stream, { 1: { 1: 1, 2: topic }, 3: { 5: { 1: MARKER_IDS } } })
    await until(`a marker at ${member.name}`, async () => await markers() >= before + MARKER_IDS.length)

    await member.rpc(`pubsub/pub?arg=${arg}`, 'for subscribers')
    await until(`a public message of ${member.name}`, async () => this.#heardTopics.has(topic) || !await isSubscribed())
    sendMessage(stream, { 1: { 1: 0, 2: topic } })
  }
}
