/** The common calls, with plain arguments and results. */
import { type Abortable, Api, type ClientOptions, type Routes, type Schemas, type UploadOptions } from './api.js'
import { IPFSError, TaskError } from './errors.js'
import { asOptions, checked, checkedFor } from './options.js'
import { checkArgs, type NewTask, TaskCalls } from './tasks.js'
import type { Content, Entry } from './upload.js'

type Query<R extends keyof Routes> = Routes[R]['request'] extends { query?: infer Q }
  ? Omit<Q, 'arg'> & Abortable
  : never
type Body<R extends keyof Routes> = Routes[R]['request'] extends { body: infer B } ? B : never

export type AddOptions = Omit<Query<'POST /api/v0/add'>, 'progress' | 'silent' | 'roots-only'> & UploadOptions

export interface Added {
  cid: string
  name: string
  /** Bytes of all its blocks. */
  size: number
}

export interface DirectoryEntry {
  cid: string
  name: string
  type: 'file' | 'directory' | 'symlink'
  /** Bytes of a file. */
  size: number
}

export interface EventOptions extends Abortable {
  /** All by default. */
  topics?: Schemas['EventTopic'][]
  /** The `id` of the last event that was handled. */
  after?: number
}

export interface RunJobOptions extends Abortable {
  /** Called twice a second. */
  onProgress?: (progress: Schemas['JobProgress']) => void
}

/** Bytes that read as UTF-8 text where a string is expected. */
export class Bytes extends Uint8Array {
  override toString(): string {
    return new TextDecoder().decode(this)
  }
}

const UNIXFS_TYPES: Record<number, DirectoryEntry['type']> = { 1: 'directory', 4: 'symlink', 5: 'directory' }
const RETRY_MS = 500
const LONG_POLL_MS = 20_000

const pause = () => new Promise((resolve) => setTimeout(resolve, RETRY_MS))
const hasKind = (error: unknown, ...kinds: IPFSError['kind'][]) =>
  error instanceof IPFSError && kinds.includes(error.kind)

/** A job with failed tasks has a result too, which must not pass for the whole. */
function whole<Job extends Schemas['JobOutput'] | Schemas['JobStatus']>(job: Job): Job {
  const [first] = job.failed
  if (first)
    throw new TaskError(`${job.failed.length} of ${job.tasks} tasks failed, the first with: ${first.error}`, job)
  return job
}

/** A client of one node. A `path` is a CID, or begins with one, `/ipfs/`, `/ipns/`, `dataset:` or `model:`. */
export class IPFSClient {
  /** Calls any route. */
  readonly api: Api
  readonly #tasks: TaskCalls

  /** Takes options, or the node's address and then the other options. */
  constructor(options?: ClientOptions | string | URL, others?: Omit<ClientOptions, 'apiUrl'>) {
    this.api = new Api(options, others)
    this.#tasks = new TaskCalls(this.api)
  }

  /** Adds and pins one file. */
  async add(content: Content, options?: AddOptions): Promise<Added> {
    if (content === undefined) throw new IPFSError('there is no content to add', 'invalid')
    const added = (
      await this.addAll([{ path: content instanceof File ? content.name : 'content', content }], options)
    ).at(-1)
    if (!added) throw new IPFSError('the node has named no CID', 'bug')
    return added
  }

  /** Adds and pins files and folders; returns those of the top level. */
  async addAll(files: Entry[], options: AddOptions = {}): Promise<Added[]> {
    const { signal, onProgress, ...rest } = checkedFor('POST /api/v0/add', options, 'onProgress')
    const query = { ...rest, 'roots-only': true }
    const roots = []
    for await (const { Hash, Name, Size } of this.api.lines('POST /api/v0/add', { query, files, signal, onProgress })) {
      if (Hash) roots.push({ cid: Hash, name: Name, size: Number(Size) })
    }
    return roots
  }

  /** Reads a file, or a range of it, piece by piece. */
  cat(path: string, options: Query<'POST /api/v0/cat'> = {}): AsyncGenerator<Uint8Array> {
    const { signal, ...query } = checkedFor('POST /api/v0/cat', options)
    return this.api.bytes('POST /api/v0/cat', { query: { ...query, arg: [path] }, signal })
  }

  /** Reads a file, or a range of it, into memory. */
  async get(path: string, options?: Query<'POST /api/v0/cat'>): Promise<Bytes> {
    const pieces = []
    for await (const piece of this.cat(path, options)) pieces.push(piece)
    return new Bytes(await new Blob(pieces as BlobPart[]).arrayBuffer())
  }

  /** Lists a folder, or a file itself. A sharded folder is not sorted by name. */
  async *ls(path: string, options: Abortable = {}): AsyncGenerator<DirectoryEntry> {
    const { signal } = checked(options)
    const { cid, type, size } = await this.api.call('GET /api/v2/stat', { query: { arg: path }, signal })
    if (type === 'file' || type === 'symlink') {
      yield { cid, name: path.split('/').at(-1) ?? path, type, size: size ?? 0 }
      return
    }

    for await (const { Objects } of this.api.lines('POST /api/v0/ls', {
      query: { arg: [cid], stream: true },
      signal,
    })) {
      for (const { Hash, Name, Type, Size } of Objects.flatMap((folder) => folder.Links)) {
        yield { cid: Hash, name: Name, type: UNIXFS_TYPES[Type] ?? 'file', size: Size }
      }
    }
  }

  /** Fetches content and pins it on this node; returns its CID. */
  async pin(path: string, options: Query<'POST /api/v0/pin/add'> = {}): Promise<string> {
    const { signal, ...query } = checkedFor('POST /api/v0/pin/add', options)
    for await (const { Pins } of this.api.lines('POST /api/v0/pin/add', { query: { ...query, arg: [path] }, signal })) {
      if (Pins?.[0]) return Pins[0]
    }
    throw new IPFSError('the node has named no pin', 'bug')
  }

  async unpin(path: string, options: Abortable = {}): Promise<void> {
    const { signal } = checked(options)
    await this.api.call('POST /api/v0/pin/rm', { query: { arg: [path] }, signal })
  }

  /** Points an IPNS name to a path; returns `/ipns/NAME`. */
  async publish(path: string, options: Query<'POST /api/v0/name/publish'> = {}): Promise<string> {
    const { signal, ...query } = checkedFor('POST /api/v0/name/publish', options)
    const { Name } = await this.api.call('POST /api/v0/name/publish', { query: { ...query, arg: path }, signal })
    return `/ipns/${Name}`
  }

  /** The `/ipfs/` path to which an IPNS name or a DNSLink points. */
  async resolve(name: string, options: Query<'POST /api/v0/name/resolve'> = {}): Promise<string> {
    const { signal, ...query } = checkedFor('POST /api/v0/name/resolve', options)
    return (await this.api.call('POST /api/v0/name/resolve', { query: { ...query, arg: name }, signal })).Path
  }

  async peers(options: Abortable = {}): Promise<Schemas['SwarmPeer'][]> {
    const { signal } = checked(options)
    return (await this.api.call('POST /api/v0/swarm/peers', { query: { verbose: true }, signal })).Peers ?? []
  }

  /** The metadata records that match conditions such as `tag=report size>1MiB`. */
  async search(
    conditions: string,
    options: Omit<Query<'GET /api/v2/meta/query'>, 'q'> = {},
  ): Promise<Schemas['MetaRecord'][]> {
    const { signal, ...query } = checkedFor('GET /api/v2/meta/query', options)
    return (await this.api.call('GET /api/v2/meta/query', { query: { ...query, q: conditions }, signal })).records
  }

  async clusterStatus(options: Abortable = {}): Promise<Routes['GET /api/v2/cluster/status']['json']> {
    const { signal } = checked(options)
    return this.api.call('GET /api/v2/cluster/status', { signal })
  }

  /** Resolves when the cluster has accepted the pin; its copies follow. */
  async clusterPin(
    cid: string,
    options: Omit<Body<'POST /api/v2/cluster/pins'>, 'cids'> & Abortable = {},
  ): Promise<void> {
    const { signal, ...rest } = asOptions(options)
    await this.api.call('POST /api/v2/cluster/pins', { body: { ...rest, cids: [cid] }, signal })
  }

  /** Removes your pin, the one with that `name`, or `all`. If only others pin the CID, the error is a `conflict`. */
  async clusterUnpin(
    cid: string,
    options: Omit<Body<'POST /api/v2/cluster/pins/rm'>, 'cids'> & Abortable = {},
  ): Promise<void> {
    const { signal, ...rest } = asOptions(options)
    await this.api.call('POST /api/v2/cluster/pins/rm', { body: { ...rest, cids: [cid] }, signal })
  }

  /** Resolves when a master has accepted the task. With `direct`, the node sends it to one instead of publishing it. */
  async submitTask(task: NewTask, options: Abortable & { direct?: boolean } = {}): Promise<Schemas['TaskReply']> {
    const { direct, signal } = checked(options, ['direct', 'signal'])
    return this.#tasks.submit(task, direct, signal)
  }

  /** Resolves when a task has completed; any other end throws a `TaskError`. */
  async waitTask(id: string, options: Abortable = {}): Promise<Schemas['TaskReport']> {
    const task = await this.#tasks.wait(id, checked(options).signal)
    if (task.state !== 'completed')
      throw new TaskError(`task ${id} did not complete: ${task.error ?? task.state}`, task)
    return task
  }

  /** Submits up to 1,000 tasks. Unless all are accepted, it throws a `TaskError`, whose `reply` also has those that were. */
  async submitTasks(
    tasks: NonNullable<Body<'POST /api/v2/tasks/batch'>['tasks']>,
    options: Omit<Body<'POST /api/v2/tasks/batch'>, 'tasks'> & Abortable = {},
  ): Promise<Schemas['BatchReply']> {
    const { signal, ...rest } = asOptions(options)
    tasks.forEach(checkArgs)
    const reply = await this.api.call('POST /api/v2/tasks/batch', { body: { ...rest, tasks }, signal })

    const refused = reply.tasks.filter((task) => task.error_kind)
    if (refused[0]) {
      const message = `${refused.length} of ${tasks.length} tasks were not accepted, the first with: ${refused[0].error}`
      throw new TaskError(message, reply)
    }
    return reply
  }

  /** Runs a job for as long as the call lasts, also without a cluster. A failed task throws a `TaskError`. */
  async runJob(job: Body<'POST /api/v2/jobs'>, options: RunJobOptions = {}): Promise<Schemas['JobOutput']> {
    const { signal, onProgress } = checked(options, ['signal', 'onProgress'])
    let id: string | null | undefined
    try {
      for await (const line of this.api.lines('POST /api/v2/jobs', { body: job, signal })) {
        if ('done' in line) return whole(line.done)
        id = line.progress.id
        onProgress?.(line.progress)
      }
      throw new IPFSError('the reply ended before the job', 'connection')
    } catch (cause) {
      if (!id || !hasKind(cause, 'connection')) throw cause

      // `fetch` hides the trailer with an error that comes after the first line, but the job's record has it too.
      const status = await this.api.call('GET /api/v2/jobs/status', { query: { id }, signal }).catch(() => undefined)
      signal?.throwIfAborted()
      throw status?.error ? new IPFSError(status.error, 'connection', undefined, { cause }) : cause
    }
  }

  /** Hands a job to the cluster, where it outlives this program. */
  async submitJob(
    job: Body<'POST /api/v2/jobs/submit'>,
    options: Query<'POST /api/v2/jobs/submit'> = {},
  ): Promise<Schemas['JobStatus']> {
    const { signal, ...query } = checkedFor('POST /api/v2/jobs/submit', options)
    return this.api.call('POST /api/v2/jobs/submit', { body: job, query, signal })
  }

  /** Waits, also through elections, until a job has completed. Any other end throws a `TaskError`. */
  async waitJob(id: string, options: Abortable = {}): Promise<Schemas['JobStatus']> {
    const { signal } = checked(options)
    for (;;) {
      try {
        const job = await this.api.call('GET /api/v2/jobs/status', { query: { id, wait_ms: LONG_POLL_MS }, signal })
        if (!job.ended_ms) continue
        if (job.state === 'completed' || job.failed.length) return whole(job)
        throw new TaskError(`job ${id} did not complete: ${job.error ?? job.state}`, job)
      } catch (error) {
        if (!hasKind(error, 'offline', 'timeout', 'busy')) throw error
        await pause()
      }
    }
  }

  /** Removes an ended job, and releases its input and results. */
  async removeJob(id: string, options: Abortable = {}): Promise<void> {
    const { signal } = checked(options)
    await this.api.call('POST /api/v2/jobs/rm', { query: { id }, signal })
  }

  /** Follows the node's events; the first is a `heartbeat`. After that it reconnects by itself, and `missed` marks a gap. */
  async *events(options: EventOptions = {}): AsyncGenerator<Schemas['Event']> {
    const { topics, signal } = checked(options, ['topics', 'after', 'signal'])
    let { after } = options
    let heartbeatMs: number | undefined
    for (;;) {
      const silent = new AbortController()
      let watchdog: ReturnType<typeof setTimeout> | undefined
      const query = { format: 'lines', topics: topics?.join(), after } as const
      try {
        const either = signal ? AbortSignal.any([signal, silent.signal]) : silent.signal
        for await (const event of this.api.lines('GET /api/v2/events', { query, signal: either })) {
          clearTimeout(watchdog)
          after = event.id
          heartbeatMs = event.data.interval_ms ?? heartbeatMs
          yield event
          if (heartbeatMs) watchdog = setTimeout(() => silent.abort(), 3 * heartbeatMs)
        }
      } catch (error) {
        if (!heartbeatMs || !(silent.signal.aborted || hasKind(error, 'connection', 'offline', 'busy'))) throw error
      } finally {
        clearTimeout(watchdog)
      }
      await pause()
    }
  }
}
