// Daemons of IPFS_KIT_BIN with temporary repos, on loopback, for the generator, tests and benchmarks.
import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { createInterface } from 'node:readline'
import { promisify } from 'node:util'

const target = process.env.CARGO_TARGET_DIR ?? resolve(import.meta.dirname, '../../../target')
export const binary = resolve(process.env.IPFS_KIT_BIN ?? join(target, 'debug/ipfs-kit'))
/** A folder that is removed when this process ends. */
export const scratch = mkdtempSync(join(tmpdir(), 'ipfs-kit-'))

const running = new Set()
process.on('exit', () => {
  for (const daemon of running) daemon.child.kill('SIGKILL')
  rmSync(scratch, { recursive: true, force: true, maxRetries: 5 })
})
for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => process.exit(1))

export const killAll = () => Promise.all([...running].map((daemon) => daemon.kill()))

export class Daemon {
  /** `settings` are environment variables without their prefix. */
  constructor(name, settings = {}) {
    this.name = name
    this.repo = join(scratch, name)
    const all = {
      PATH: this.repo,
      CONFIG: '/dev/null',
      NODE_NAME: name,
      GATEWAY_ADDRESS: '127.0.0.1:0',
      RETRIEVAL_ROUTERS: 'none',
      ...settings,
    }
    const variables = Object.entries(all).map(([key, value]) => [`IPFS_KIT_${key}`, value])
    this.env = { PATH: process.env.PATH, XDG_CACHE_HOME: `${this.repo}.cache`, ...Object.fromEntries(variables) }
  }

  /** Resolves when it is ready. After a restart the API has the same port. */
  async start(...options) {
    const args = ['daemon', '--api', `127.0.0.1:${this.port ?? 0}`, '--swarm', '/ip4/127.0.0.1/tcp/0', ...options]
    this.child = spawn(binary, args, { env: this.env })
    this.closed = once(this.child, 'close').then(() => running.delete(this))
    running.add(this)
    let log = ''
    this.child.stderr.on('data', (text) => (log = (log + text).slice(-4000)))
    for await (const line of createInterface(this.child.stdout)) {
      if (line.startsWith('Swarm listening')) this.swarm = line.split(' ').at(-1)
      if (line !== 'Daemon is ready') continue
      this.port = readFileSync(join(this.repo, 'api'), 'utf8').split('/')[4]
      this.url = `http://127.0.0.1:${this.port}`
      return this
    }
    await this.closed
    throw new Error(`${this.name} ended before it was ready: ${log}`)
  }

  /** Starts it as a member of the cluster of `master`. */
  async join(master, role) {
    const { token } = JSON.parse(await master.run('cluster', 'token', 'create', '--role', role, '--format', 'json'))
    return this.start('--join', master.swarm, '--token', token)
  }

  /** The output of a command on its repo. */
  async run(...args) {
    return (await promisify(execFile)(binary, args, { env: this.env })).stdout.trim()
  }

  async kill() {
    this.child.kill('SIGKILL')
    await this.closed
  }
}
