/** Sends multipart forms without holding their files in memory. */
import type { UploadOptions } from './api.js'
import { IPFSError } from './errors.js'
import { checked } from './options.js'

/** Text, bytes, a `File`, or a stream such as that of `fs.createReadStream`. */
export type Content = string | Uint8Array | ArrayBuffer | Blob | AsyncIterable<Uint8Array | string>

/** A file, or without `content` a folder. Parent folders need no entries. */
export interface Entry {
  path: string
  content?: Content
}

const isStream = (content: Content): content is AsyncIterable<Uint8Array | string> =>
  Symbol.asyncIterator in Object(content)

function parts(entries: Entry[], boundary: string): Content[] {
  // The node takes folders depth first.
  const key = ({ path }: Entry) => path.replaceAll('/', '\0')
  const sorted = [...entries].sort((a, b) => Number(key(a) > key(b)) - Number(key(a) < key(b)))
  const all = sorted.flatMap((entry) => {
    const { path, content } = checked(entry, ['path', 'content'])
    const data = content === undefined ? '' : content
    if (!(
      typeof data === 'string' ||
      isStream(data) ||
      [Uint8Array, ArrayBuffer, Blob].some((type) => data instanceof type)
    )) {
      throw new IPFSError(`${path} must be text, bytes, a Blob or a stream`, 'invalid')
    }
    // A stream of Node that fails before its turn would end the process. Reading it reports the error.
    const emitter = data as { on?: (event: string, listener: () => void) => void }
    emitter.on?.('error', () => {})
    const disposition = `form-data; name="file"; filename="${encodeURIComponent(path)}"`
    const type = content === undefined ? 'x-directory' : 'octet-stream'
    return [
      `--${boundary}\r\nContent-Disposition: ${disposition}\r\nContent-Type: application/${type}\r\n\r\n`,
      data,
      '\r\n',
    ]
  })
  return [...all, `--${boundary}--\r\n`]
}

async function* pieces(content: Content): AsyncGenerator<Uint8Array> {
  if (typeof content === 'string') yield new TextEncoder().encode(content)
  else if (content instanceof Blob) yield* content.stream() as unknown as AsyncIterable<Uint8Array>
  else if (isStream(content)) yield* piecesOfStream(content)
  else yield bytesOf(content)
}

/** Fails if the file of a stream is written meanwhile. A Blob of a file does that by itself. */
async function* piecesOfStream(stream: AsyncIterable<Uint8Array | string>): AsyncGenerator<Uint8Array> {
  // A stream with an `end` may take the finished part of a growing file.
  const { path, end } = stream as { path?: string; end?: unknown }
  const before = path && end === Infinity ? await statOf(path) : undefined

  for await (const piece of stream) yield* pieces(piece)
  if (!path || !before?.isFile()) return

  // After a rename or a removal, the stream has still read the file that it opened.
  const after = await statOf(path)
  if (after?.ino === before.ino && (after.size !== before.size || after.mtimeMs !== before.mtimeMs)) {
    throw new Error(`${path}: the file has changed during the upload; try again when nothing is writing to it`)
  }
}

interface Stats {
  ino: number
  size: number
  mtimeMs: number
  isFile(): boolean
}

/** An import of Node's module would break bundles for browsers. */
async function statOf(path: string): Promise<Stats | undefined> {
  type Files = { stat(path: string): Promise<Stats> }
  const { process } = globalThis as { process?: { getBuiltinModule?(name: string): Files } }
  return process
    ?.getBuiltinModule?.('node:fs/promises')
    .stat(path)
    .catch(() => undefined)
}

/** A stream may yield anything, and `new Uint8Array` would round numbers and take an object for no bytes. */
function bytesOf(piece: unknown): Uint8Array {
  if (ArrayBuffer.isView(piece)) return new Uint8Array(piece.buffer, piece.byteOffset, piece.byteLength)
  if (piece instanceof ArrayBuffer) return new Uint8Array(piece)
  throw new IPFSError(`a stream must yield text or bytes, not a value of type ${typeof piece}`, 'invalid')
}

export async function sendForm(
  url: URL,
  headers: Record<string, string>,
  entries: Entry[],
  options: UploadOptions,
): Promise<Response> {
  const boundary = crypto.getRandomValues(new Uint32Array(4)).join('-')
  const send = 'XMLHttpRequest' in globalThis ? fromBrowser : fromNode
  return send(
    url,
    { ...headers, 'content-type': `multipart/form-data; boundary=${boundary}` },
    parts(entries, boundary),
    options,
  )
}

async function fromNode(
  url: URL,
  headers: Record<string, string>,
  form: Content[],
  { signal, onProgress }: UploadOptions,
) {
  let unreadable: IPFSError | undefined
  async function* body() {
    let sent = 0
    try {
      for (const part of form) {
        for await (const piece of pieces(part)) {
          if (piece.length) yield piece
          onProgress?.((sent += piece.length))
        }
      }
    } catch (cause) {
      throw (unreadable = new IPFSError(`cannot read the content: ${String(cause)}`, 'invalid', undefined, { cause }))
    }
  }
  // Unless redirects are refused, `fetch` keeps a copy of the whole body.
  const init = { method: 'POST', headers, body: body(), signal, duplex: 'half', redirect: 'error', window: null }
  return fetch(url, init as unknown as RequestInit).catch((error: Error) => Promise.reject(unreadable ?? error))
}

/** A browser's `fetch` reports no progress and streams only over HTTP/2. A Blob refers to its files on disk. */
async function fromBrowser(
  url: URL,
  headers: Record<string, string>,
  form: Content[],
  { signal, onProgress }: UploadOptions,
) {
  const blobs: Content[] = []
  for (const part of form) {
    if (isStream(part)) for await (const piece of pieces(part)) blobs.push(piece)
    else blobs.push(part)
  }
  signal?.throwIfAborted()
  const request = new XMLHttpRequest()
  const abort = () => request.abort()
  signal?.addEventListener('abort', abort)
  await new Promise((resolve) => {
    request.onloadend = resolve
    request.upload.onprogress = ({ loaded }) => onProgress?.(loaded)
    request.open('POST', url)
    for (const [name, value] of Object.entries(headers)) request.setRequestHeader(name, value)
    request.send(new Blob(blobs as BlobPart[]))
  })
  signal?.removeEventListener('abort', abort)
  if (!request.status) throw new IPFSError('the upload broke off', 'connection')
  return new Response(request.responseText, { status: request.status })
}
