/** Submits tasks and waits for them. Calls of one turn of the event loop share a request, whose reply has a line for each. */
import type { Api, Routes, Schemas } from './api.js'
import { type ErrorKind, IPFSError } from './errors.js'

export type NewTask = NonNullable<Routes['POST /api/v2/tasks/stream']['request']['body']['tasks']>[number]
type Line = Schemas['StreamLine']

/** A task to submit, or the ID of one to wait for. Without a line, the caller sends a request of its own. */
interface Call {
  task: NewTask | string
  signal?: AbortSignal
  resolve: (line?: Line) => void
  reject: (error: unknown) => void
}

/** The limits of one request. A character takes up to three bytes. */
const MAX_CALLS = 1000
const MAX_CHARACTERS = 80_000
/** The kinds of errors with which a node refuses a whole request for one wrong call, and submits nothing. */
const REFUSALS: ErrorKind[] = ['invalid', 'denied']

export class TaskCalls {
  readonly #api: Api
  #queue: Call[] = []

  constructor(api: Api) {
    this.#api = api
  }

  async submit(task: NewTask, signal?: AbortSignal): Promise<Schemas['TaskReply']> {
    const line = await this.#share(task, signal)
    if (line?.error) throw new IPFSError(line.error.message, line.error.kind as ErrorKind)
    if (line?.accepted) return line.accepted

    const body = { ...task, direct: true }
    return this.#api.call('POST /api/v2/tasks', { query: { transient: true }, body, signal })
  }

  async wait(id: string, signal?: AbortSignal): Promise<Schemas['TaskReport']> {
    const line = await this.#share(id, signal)
    if (line?.ended) return line.ended

    await this.#api.call('GET /api/v2/tasks/wait', { query: { id, timeout: '25h' }, signal })
    return this.#api.call('GET /api/v2/tasks/status', { query: { id }, signal })
  }

  async #share(task: Call['task'], signal?: AbortSignal): Promise<Line | undefined> {
    signal?.throwIfAborted()
    let abort = () => {}
    try {
      return await new Promise((resolve, reject) => {
        abort = () => reject(signal?.reason as Error)
        signal?.addEventListener('abort', abort)
        if (this.#queue.push({ task, signal, resolve, reject }) === 1) setTimeout(() => this.#flush())
      })
    } finally {
      signal?.removeEventListener('abort', abort)
    }
  }

  #flush() {
    const calls = this.#queue.filter(({ signal }) => !signal?.aborted)
    this.#queue = []

    let group: Call[] = []
    let characters = 0
    for (const call of calls) {
      const size = sizeOf(call)
      if (group.length === MAX_CALLS || characters + size > MAX_CHARACTERS) {
        void this.#send(group)
        group = []
        characters = 0
      }
      group.push(call)
      characters += size
    }
    void this.#send(group)
  }

  async #send(group: Call[]) {
    const submissions = group.filter(({ task }) => typeof task !== 'string')
    const waits = group.filter(({ task }) => typeof task === 'string')

    let failure: unknown = new IPFSError('the reply broke off; the task may have been accepted', 'connection')
    try {
      await this.#exchange(submissions, waits)
    } catch (error) {
      // One wrong call must not fail the others, so each sends a request of its own.
      failure = error instanceof IPFSError && REFUSALS.includes(error.kind) ? undefined : error
    }

    for (const { resolve, reject } of submissions) {
      if (failure) reject(failure)
      else resolve()
    }
    for (const { resolve } of waits) resolve()
  }

  /** Sends one request, and answers the calls as their lines arrive. It ends when no caller waits. */
  async #exchange(submissions: Call[], waits: Call[]) {
    const calls = [...submissions, ...waits]
    if (calls.length < 2) return calls[0]?.resolve()

    const open = new Set(calls)
    const abandoned = new AbortController()
    const signals = new Set(calls.map(({ signal }) => signal))
    const check = () => {
      if (open.size && [...open].every(({ signal }) => signal?.aborted)) abandoned.abort()
    }
    for (const signal of signals) signal?.addEventListener('abort', check)

    const tasks = submissions.map(({ task }) => task as NewTask)
    const follow = waits.map(({ task }) => task as string)
    const request = { body: { tasks, follow, direct: true }, signal: abandoned.signal }
    try {
      for await (const line of this.#api.lines('POST /api/v2/tasks/stream', request)) {
        const call = calls[line.index]
        if (!call) continue
        call.resolve(line)
        open.delete(call)
        check()
      }
    } finally {
      for (const signal of signals) signal?.removeEventListener('abort', check)
    }
  }
}

/** A call that cannot be encoded goes alone, and so gets its own error. */
function sizeOf({ task }: Call): number {
  try {
    return JSON.stringify(task).length
  } catch {
    return Infinity
  }
}
