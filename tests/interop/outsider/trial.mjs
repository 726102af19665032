// A cluster with the test peer beside it: the peer's questions, and the verdicts on its recording.
import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import { WANTS } from './bitswap.mjs'
import { FEEDS } from './calls.mjs'
import { Cluster, secret, until } from './cluster.mjs'
import { Peer } from './peer.mjs'

/** Bitswap refuses by silence, so no event says that a block will not come. */
const SILENCE_MS = 500
const ROUND_PAUSE_MS = 3000

export class Trial {
  async start (mode) {
    this.peer = await new Peer().start()
    this.cluster = await new Cluster().found(mode, this.peer.web)
    const { peer, cluster } = this

    peer.members = cluster.members
    for (const member of cluster.members) await peer.connect(member)
    await peer.calls.borrowCertificate(cluster)
    await cluster.each(member => peer.gossip.subscribe(member, cluster))

    // What the peer knows from elsewhere: a file for each way to want one, too large to be sent in place of a HAVE.
    this.known = await Promise.all(WANTS.map(() => cluster.addEverywhere(secret('block').repeat(100))))
    this.name = await cluster.publish(cluster.worker, this.known[0])
    await cluster.chatter(this.known[0])
  }

  /** Asks every member by every protocol. */
  async ask () {
    const { bitswap, calls, dht, gossip, web } = this.peer
    // First, because members keep a message for five seconds only.
    await this.cluster.each(member => gossip.flush(member))
    await this.cluster.each(async member => {
      gossip.askForLatest(member)
      gossip.graft(member)
      for (const [index, want] of WANTS.entries()) await bitswap.ask(member, want, [this.known[index]])

      await dht.askForProviders(member, this.known[0])
      await dht.askForName(member, this.name)
      await web.askForContent(member, this.known[0])
      await web.askForName(member, this.name)

      await calls.askForState(member, this.cluster.task)
      await calls.askForRecords(member)
      for (const protocol of FEEDS) await calls.follow(member, protocol)
      await gossip.flush(member)
    })
  }

  async askAfterChatter () {
    await this.cluster.chatter(this.known[0])
    await this.ask()
  }

  async askDuringWork () {
    const work = this.cluster.work()
    const ended = Promise.allSettled([work])
    do await this.ask()
    while (!await Promise.race([ended, sleep(ROUND_PAUSE_MS)]))

    await work
    await this.askAfterChatter()
  }

  async askForEveryBlock () {
    const cids = await this.cluster.blocks()
    await this.cluster.each(async member => {
      for (const want of WANTS) await this.peer.bitswap.ask(member, want, cids)
      for (const cid of cids) await this.peer.dht.askForProviders(member, cid)
    })
  }

  async findings () {
    return this.peer.recording.findings(await this.cluster.cids())
  }

  /** Repeats `act` until a finding begins with each of the texts. */
  async sees (expected, act = () => this.askAfterChatter()) {
    let missing
    await until(() => missing.join('; '), async () => {
      const found = await this.findings()
      missing = expected.filter(text => !found.some(line => line.startsWith(text)))
      if (missing.length) await act()
      return !missing.length
    })
  }

  /** Forgets what the peer has seen, up to the first round of questions without a finding. */
  async untilShutOut () {
    let found
    await until(() => `the end of:\n${found.join('\n')}`, async () => {
      this.peer.recording.clear()
      await this.askAfterChatter()
      found = await this.findings()
      return !found.length
    })
  }

  async seesNothing (isForbidden = () => true) {
    await sleep(SILENCE_MS)
    const found = (await this.findings()).filter(isForbidden)
    assert(!found.length, `the peer has seen:\n${found.join('\n')}`)
  }
}
