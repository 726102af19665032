// `ipfs-kit demo`, as README runs it.
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { binary } from '../../sdk/js/scripts/daemon.mjs'

export const CHECKOUT = join(import.meta.dirname, '../..')

/** Resolves after the last step, with the addresses that the demo prints. */
export async function startDemo() {
  const child = spawn(binary, ['demo'], { cwd: CHECKOUT, stdio: ['ignore', 'pipe', 'inherit'] })
  const exited = once(child, 'exit')
  process.on('exit', () => child.kill())

  /** Presses Ctrl-C, and resolves with the exit code. */
  async function stop() {
    child.kill('SIGINT')
    const [code] = await exited
    return code
  }

  let content
  for await (const line of createInterface(child.stdout)) {
    console.log(line)
    const address = line.split(' ').at(-1)
    if (line.startsWith('The content is at ')) content = address
    if (line.startsWith('The dashboard is at ')) return { content, dashboard: address, stop }
  }
  throw new Error('the demo ended without the address of a dashboard')
}
