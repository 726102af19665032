// Runs the routes under /api/v0/pubsub through kubo-rpc-client, both ways between two connected nodes.
//   node pubsub.mjs API_URL OTHER_API_URL
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { EventEmitter, once } from 'node:events'
import { test } from 'node:test'
import { setTimeout } from 'node:timers/promises'
import { create } from 'kubo-rpc-client'

const [urlOfOurs, urlOfOther] = process.argv.slice(2)
assert.ok(urlOfOurs && urlOfOther, 'name the two APIs')
const [ours, other] = [create({ url: urlOfOurs }), create({ url: urlOfOther })]
const idOf = async (node) => String((await node.id()).id)

for (const [name, from, to] of [['out', ours, other], ['in', other, ours], ['within', ours, ours]]) {
  test(`subscribe, ls, peers, publish, unsubscribe: ${name}`, { timeout: 30_000 }, async (t) => {
    const until = async (holds) => { while (!await holds()) await setTimeout(50, null, { signal: t.signal }) }
    const [topic, inbox] = [`news/${name} & Zürich\n`, new EventEmitter()]
    const isListed = async () => (await from.pubsub.peers(topic)).map(String).includes(await idOf(to))
    t.after(() => to.pubsub.unsubscribe(topic))
    await to.pubsub.subscribe(topic, (message) => inbox.emit('message', message))
    await until(async () => (await to.pubsub.ls()).includes(topic))
    if (from !== to) await until(isListed)

    let sequence = 0n
    for (const data of [Buffer.from('hello\n'), randomBytes(64 * 1024), Buffer.from([0])]) {
      const [[message]] = await Promise.all([once(inbox, 'message'), from.pubsub.publish(topic, data)])
      assert.deepEqual([String(message.from), message.topic, Buffer.from(message.data)], [await idOf(from), topic, data])
      assert.ok(message.sequenceNumber > sequence)
      sequence = message.sequenceNumber
    }

    await to.pubsub.unsubscribe(topic)
    await until(async () => !(await to.pubsub.ls()).includes(topic) && !await isListed())
  })
}

test("the cluster's topics are refused", async () => {
  await assert.rejects(ours.pubsub.publish('ipfs-kit/any/tasks', Buffer.from('x')), /belong to the cluster/)
})
