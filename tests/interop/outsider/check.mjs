// What a peer on js-libp2p learns from a cluster in each mode. The checks of a mode build on each other.
// Each channel that has to be silent also has to speak, in an open cluster or to a leecher: that tests the questions.
import assert from 'node:assert/strict'
import { killAll } from '../../../sdk/js/scripts/daemon.mjs'
import { WANTS } from './bitswap.mjs'
import { FEEDS } from './calls.mjs'
import { cidOf, secret, until } from './cluster.mjs'
import { Trial } from './trial.mjs'
import { protobuf } from './wire.mjs'

const fromAll = text => ['master', 'follower', 'worker', 'leecher'].map(name => `${text} from ${name}`)

const TOPICS = ['gossip: name', 'gossip: parameter', 'gossip: CID', 'gossip GRAFT: name', 'gossip IWANT: name']
const ANSWERS = [
  ...fromAll('own topic: message'),
  ...WANTS.flatMap(({ channel }) => fromAll(`${channel}: ${channel.endsWith('HAVE') ? 'CID' : 'block'}`)),
  'DHT response GET_PROVIDERS: CID',
  'DHT response GET_VALUE: CID'
]
const REQUESTS = [
  ...['Bitswap want: CID', 'router providers: CID', 'fallback gateway: CID'].flatMap(fromAll),
  ...['FIND_NODE', 'GET_PROVIDERS', 'ADD_PROVIDER', 'GET_VALUE', 'PUT_VALUE'].map(type => `DHT request ${type}: CID`),
  'router ipns: CID'
]
const GATEWAYS = [
  ...fromAll('gateway: block'),
  'gateway HEAD: status 200',
  'gateway ipns: CID',
  'routing API providers: status 200',
  'routing API ipns: CID'
]
const CALLS = [
  ...fromAll('/ipfs-kit/metadata/1.0.0: name'),
  'metadata offered: name',
  ...FEEDS.map(protocol => `${protocol}: feed`),
  '/ipfs-kit/events/1.0.0: CID',
  '/ipfs-kit/cluster/1.0.0: members',
  '/ipfs-kit/cluster/1.2.0: CID',
  ...['1.1.0', '1.3.0', '1.4.0', '1.5.0', '1.6.0'].map(version => `/ipfs-kit/cluster/${version}: parameter`)
]
const isCall = finding => /^(\/ipfs-kit\/|metadata)/.test(finding)

async function seesAll (trial) {
  const connections = ['name', 'parameter', 'CID', 'block'].map(kind => `connection: ${kind}`)
  await trial.sees([...TOPICS, ...ANSWERS, ...REQUESTS, ...GATEWAYS, ...connections], () => trial.askDuringWork())
  await trial.seesNothing(isCall)
}

async function seesNoTopic (trial) {
  await trial.sees([...ANSWERS, ...REQUESTS, ...GATEWAYS], () => trial.askDuringWork())
  await trial.seesNothing(finding => isCall(finding) || /^gossip|: (name|parameter) /.test(finding))
}

async function seesNothing (trial) {
  await trial.askDuringWork()
  await trial.seesNothing()

  // Only now, because the echoes would hide these CIDs in the bytes of the connections.
  await trial.askForEveryBlock()
  await trial.seesNothing()
}

async function seesClusterClose (trial) {
  const { cluster } = trial
  const { proposal, state } = await cluster.master.json('cluster', 'config', 'propose', 'cluster.private', 'true')
  if (state === 'open') await cluster.follower.run('cluster', 'config', 'vote', `${proposal}`)
  await cluster.each(member => until(`a private ${member.name}`, async () => (await member.get('session')).private))

  await trial.untilShutOut()
  await seesNothing(trial)
}

async function providesFromOutside (trial) {
  const { peer, cluster } = trial
  const leaves = ['from ', 'outside'].map(text => Buffer.from(text))
  const links = protobuf({ 2: leaves.map(leaf => ({ 1: cidOf(leaf).bytes, 2: '', 3: leaf.length })) })
  const file = protobuf({ 1: { 1: 2, 3: Buffer.concat(leaves).length, 4: leaves.map(leaf => leaf.length) } })
  const node = Buffer.concat([links, file])
  const root = cidOf(node, 0x70).toString()
  peer.bitswap.blocks = new Map([[root, node], ...leaves.map(leaf => [cidOf(leaf).toString(), leaf])])

  await assert.rejects(cluster.worker.run('pin', 'add', root, '--timeout', '1s'))
  assert.deepEqual(peer.recording.findings([cidOf(node)]), [])

  // A search that runs at the same time stays inside.
  await Promise.all([cluster.lookForMissing(cluster.worker), cluster.worker.run('pin', 'add', '--outside', root)])
  assert.equal(await cluster.leecher.run('cat', root), 'from outside')
  await trial.askForEveryBlock()

  const dag = [root, ...[node, ...leaves].map(block => cidOf(block))]
  const isSearch = finding => /^(Bitswap want|DHT request GET_PROVIDERS|router providers|fallback gateway): CID from worker/.test(finding)
  await trial.seesNothing(finding => !(isSearch(finding) && dag.some(cid => finding.endsWith(`(${cid})`))))
}

async function joins (trial) {
  const { peer, cluster } = trial
  const { token } = await cluster.master.json('cluster', 'token', 'create', '--role', 'leecher')
  await peer.calls.join(cluster.follower, token)

  await trial.sees([...TOPICS, ...ANSWERS, ...CALLS], async () => {
    await trial.askAfterChatter()
    await cluster.worker.run('meta', 'sync')
  })
}

async function isRemoved (trial) {
  const { peer, cluster } = trial
  // A want that is still open when the peer is removed.
  const later = secret('block')
  await cluster.each(member => peer.bitswap.ask(member, WANTS[0], [cidOf(later)]))
  await cluster.master.run('cluster', 'remove', '--force', peer.id)

  await until(() => `the end of ${[...peer.calls.feeds]}`, () => !peer.calls.feeds.size)
  await trial.untilShutOut()

  assert(cidOf(later).equals(await cluster.addEverywhere(later, 'cid-version=1')))
  await seesNothing(trial)
}

async function meetsLoneWorker (trial) {
  const { peer, cluster } = trial
  const { worker } = cluster
  await killAll()
  cluster.members = [await worker.start()]
  await peer.connect(worker)
  await peer.gossip.subscribe(worker, cluster)
  await trial.ask()

  await cluster.publish(worker, await cluster.addEverywhere(secret('block')))
  await cluster.lookForMissing(worker)
  await assert.rejects(worker.run('meta', 'sync'), /no other member was reached/)
  await trial.askAfterChatter()
  await trial.askForEveryBlock()
  await trial.seesNothing()
}

const CHECKS = {
  open: {
    'an outsider sees names, parameters, CIDs and blocks': seesAll,
    'and nothing more once the cluster is made private': seesClusterClose
  },
  topics: { 'it gets content, but no message of the topics': seesNoTopic },
  private: {
    'it sees nothing': seesNothing,
    'pin add --outside fetches from it, and reveals only that DAG': providesFromOutside,
    'as a leecher it is served': joins,
    'once removed it sees nothing, despite its certificate': isRemoved,
    'a worker that restarts without a master stays closed': meetsLoneWorker
  }
}

const modes = process.argv.length > 2 ? process.argv.slice(2) : Object.keys(CHECKS)
assert(modes.every(mode => mode in CHECKS), `the modes are ${Object.keys(CHECKS).join(', ')}`)
let passed = 0
let failed = 0
for (const mode of modes) {
  const trial = new Trial()
  await trial.start(mode)

  for (const [name, check] of Object.entries(CHECKS[mode])) {
    const began = Date.now()
    try {
      await check(trial)
      console.log(`ok    ${`${mode}: ${name}`.padEnd(72)} ${Date.now() - began} ms`)
      passed++
    } catch (error) {
      console.log(`FAIL  ${mode}: ${name}\n${error.stack}`)
      trial.peer.recording.clear()
      failed++
    }
  }

  await killAll()
  await trial.peer.stop()
}
console.log(`outsider: ${passed} passed, ${failed} failed`)
process.exit(failed ? 1 : 0)
