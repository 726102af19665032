/** Submits tasks and waits for them over one WebSocket. Calls of one turn of the event loop share a message. */
import { type Api, parseWithUserValues, type Routes, type Schemas } from './api.js'
import { type ErrorKind, IPFSError } from './errors.js'

export type NewTask = NonNullable<Routes['POST /api/v2/tasks/stream']['request']['body']['tasks']>[number]
type Line = Schemas['StreamLine']

const ROUTE = 'GET /api/v2/tasks/connection'
/** The limit of one message. A character takes up to three bytes. */
const MAX_CHARACTERS = 80_000
/** An open WebSocket keeps a program from ending, so one without calls is closed after this time. */
const IDLE_MS = 100

/** The connection has ended before a call got its line. */
class Broken extends IPFSError {}

/** Refuses the numbers that JSON would turn into `null`. */
export function checkArgs(task: NewTask): void {
  JSON.stringify(task?.args, (_key, value: unknown) => {
    if (typeof value === 'number' && !Number.isFinite(value))
      throw new IPFSError(`invalid args: JSON has no ${value}`, 'invalid')
    return value
  })
}

export class TaskCalls {
  readonly #api: Api
  #connection?: Connection

  constructor(api: Api) {
    this.#api = api
  }

  async submit(task: NewTask, direct?: boolean, signal?: AbortSignal): Promise<Schemas['TaskReply']> {
    checkArgs(task)
    const { accepted, error } = await this.#call({ submit: task, direct }, signal)
    if (accepted) return accepted
    throw new IPFSError(error?.message ?? 'the node has named no task', (error?.kind ?? 'bug') as ErrorKind)
  }

  async wait(id: string, signal?: AbortSignal): Promise<Schemas['TaskReport']> {
    const line = await this.#call({ follow: id }, signal).catch((error: unknown) => {
      if (!(error instanceof Broken)) throw error
    })
    if (line?.ended) return line.ended

    // A request of its own repeats the wait, or gets the error with its status.
    await this.#api.call('GET /api/v2/tasks/wait', { query: { id, timeout: '25h' }, signal })
    return this.#api.call('GET /api/v2/tasks/status', { query: { id }, signal })
  }

  async #call(call: object, signal?: AbortSignal): Promise<Line> {
    signal?.throwIfAborted()
    if (!this.#connection?.takesCalls) this.#connection = new Connection(this.#api)
    return this.#connection.call(call, signal)
  }
}

interface Waiter {
  resolve: (line: Line) => void
  reject: (error: unknown) => void
}

class Connection {
  takesCalls = true
  readonly #api: Api
  readonly #socket: WebSocket
  readonly #waiters = new Map<number, Waiter>()
  /** The lines of the next messages, by the indexes of their calls. */
  readonly #unsent = new Map<number, string>()
  #nextIndex = 0
  #wasOpen = false
  #idle?: ReturnType<typeof setTimeout>

  constructor(api: Api) {
    this.#api = api
    this.#socket = api.socket(ROUTE)
    this.#socket.onopen = () => {
      this.#wasOpen = true
      this.#flush()
    }
    this.#socket.onmessage = ({ data }: MessageEvent<string>) => this.#receive(data)
    this.#socket.onclose = ({ reason }) => void this.#fail(reason)
  }

  async call(call: object, signal?: AbortSignal): Promise<Line> {
    const index = this.#nextIndex++
    const abort = () => {
      this.#waiters.get(index)?.reject(signal?.reason)
      if (!this.#unsent.delete(index)) this.#queue(index, { forget: true })
    }

    try {
      this.#queue(index, call)
      signal?.addEventListener('abort', abort)
      return await new Promise((resolve, reject) => this.#waiters.set(index, { resolve, reject }))
    } finally {
      signal?.removeEventListener('abort', abort)
      this.#waiters.delete(index)
      this.#closeIfIdle()
    }
  }

  #queue(index: number, call: object) {
    const line = JSON.stringify({ index, ...call })
    if (line.length > MAX_CHARACTERS) throw new IPFSError('the task is too large; pass its data as content', 'invalid')
    if (this.#unsent.set(index, line).size === 1) queueMicrotask(() => this.#flush())
  }

  #flush() {
    if (this.#socket.readyState !== WebSocket.OPEN) return

    let message = ''
    for (const line of this.#unsent.values()) {
      if (message.length + line.length > MAX_CHARACTERS) {
        this.#socket.send(message)
        message = ''
      }
      message += `${line}\n`
    }
    if (message) this.#socket.send(message)
    this.#unsent.clear()
  }

  #receive(message: string) {
    for (const text of message.split('\n').filter(Boolean)) {
      const line = parseWithUserValues(text) as Line
      this.#waiters.get(line.index)?.resolve(line)
    }
  }

  #closeIfIdle() {
    if (this.#waiters.size || !this.takesCalls) return

    clearTimeout(this.#idle)
    this.#idle = setTimeout(() => {
      if (this.#waiters.size) return
      this.takesCalls = false
      this.#socket.close()
    }, IDLE_MS)
  }

  async #fail(reason: string) {
    this.takesCalls = false
    if (!this.#waiters.size) return

    const error = this.#wasOpen
      ? new Broken(`${reason || 'the connection broke off'}; the task may have been accepted`, 'connection')
      : await this.#refusal()
    for (const { reject } of this.#waiters.values()) reject(error)
  }

  /** A WebSocket hides why it did not open, but a plain request to its route tells. */
  async #refusal(): Promise<unknown> {
    return this.#api
      .bytes(ROUTE)
      .next()
      .then(
        () => new IPFSError(`${this.#api.url} opens no WebSocket`, 'connection'),
        (error: unknown) => error,
      )
  }
}
