// Submits a task to an ipfs-kit cluster over gossipsub, checks the masters' signed answers and prints the result's CID.
import { parseArgs } from 'node:util'
import { CID } from 'multiformats/cid'
import { connect } from './client.mjs'

const USAGE = 'usage: node main.mjs --member MULTIADDR --token ipk1_… [--kind KIND] [--input CID] [--param KEY=VALUE]…'
const text = { type: 'string' }

try {
  const options = { member: text, token: text, kind: text, input: text, param: { ...text, multiple: true } }
  const { member, token, kind = 'noop', input, param = [] } = parseArgs({ options }).values
  if (!member || !token || !param.every(pair => pair.includes('='))) throw new Error(USAGE)
  const params = Object.fromEntries(param.map(pair => pair.split(/=(.*)/s)))
  const cluster = await connect(member, token)
  const outcome = await cluster.run({ kind, input: input && CID.parse(input), params, onProgress: console.error })
  if (outcome.state !== 'completed') throw new Error(`the task is ${outcome.state}: ${outcome.error}`)
  if (outcome.result) console.log(CID.decode(outcome.result).toString())
  await cluster.stop()
} catch (error) {
  console.error(error.message)
  process.exit(1)
}
