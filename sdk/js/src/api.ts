/** Calls any route, with the types that were generated from OpenAPI. */
import { IPFSError, refusal } from './errors.js'
import { checked, unknownNames } from './options.js'
import type { components } from './schema.js'
import { type Entry, sendForm } from './upload.js'

/** The types of replies, by their names in `/openapi.json`. */
export type Schemas = Omit<components['schemas'], 'Routes'>
/** Request and reply of each route, by `METHOD /path`. */
export type Routes = components['schemas']['Routes']

export interface ClientOptions {
  /** The node's API; `http://127.0.0.1:5001` by default. */
  apiUrl?: string
  /** A token of `ipfs-kit auth create`. */
  token?: string
}

export interface Abortable {
  signal?: AbortSignal
}

export interface UploadOptions extends Abortable {
  /** Called with the bytes sent so far, the form's headers included. */
  onProgress?: (bytes: number) => void
}

interface Options extends UploadOptions {
  /** For routes that take a multipart form. */
  files?: Entry[]
}

type Request<R extends keyof Routes> = Routes[R]['request'] & Options
/** The request may be left out if nothing in it is required. */
type Arguments<R extends keyof Routes> = Options extends Request<R> ? [Request<R>?] : [Request<R>]
type Replying<Form extends string> = { [R in keyof Routes]: Form extends keyof Routes[R] ? R : never }[keyof Routes]
type AnyRequest = Options & { query?: Record<string, string | number | boolean | string[] | undefined>; body?: unknown }

const CLIENT_OPTIONS = ['apiUrl', 'token']
const REQUEST_OPTIONS = ['query', 'body', 'files', 'signal', 'onProgress']

function clientOptions(first: ClientOptions | string | URL, second: ClientOptions): ClientOptions {
  const given = typeof first === 'string' || first instanceof URL ? { apiUrl: String(first) } : first

  // An address under another name, such as `url` or `host`, would send every call to the local node.
  const [unknown] = [given, second].flatMap((options) => unknownNames(options, CLIENT_OPTIONS))
  const apiUrl = given.apiUrl === undefined ? second.apiUrl : given.apiUrl
  if (unknown && apiUrl === undefined)
    throw new IPFSError(`unknown option \`${unknown}\`; pass the node's address as apiUrl`, 'invalid')

  checked({ ...second, ...given }, CLIENT_OPTIONS)
  return { apiUrl, token: given.token ?? second.token }
}

/** The routes whose replies have values of users, in which an integer may have 64 bits. */
const WITH_USER_VALUES = / \/api\/v2\/(meta|plugins|tasks)\b/

/** An integer that a number would round stays a string of its digits. */
function keepDigits(_key: string, value: unknown, { source = '' }: { source?: string } = {}) {
  return /^-?\d+$/.test(source) && !Number.isSafeInteger(value) ? source : value
}

/** Parses JSON that has values of users. Most has no long integer, and takes the faster way. */
export function parseWithUserValues(text: string): unknown {
  return JSON.parse(text, /\d{16}/.test(text) ? keepDigits : undefined)
}

function parserOf(route: string): (text: string) => unknown {
  return WITH_USER_VALUES.test(route) ? parseWithUserValues : JSON.parse
}

export class Api {
  readonly url: string
  readonly #headers: Record<string, string>
  readonly #protocols: string[]

  constructor(options: ClientOptions | string | URL = {}, others: Omit<ClientOptions, 'apiUrl'> = {}) {
    const { apiUrl = 'http://127.0.0.1:5001', token } = clientOptions(options, others)
    if (!/^https?:\/\/[^@?#]+$/.test(apiUrl))
      throw new IPFSError('apiUrl must have the form http://HOST:PORT', 'invalid')
    // The error of `fetch` would repeat the token.
    if (token && /[^!-~]/.test(token.trim())) throw new IPFSError('the token has invalid characters', 'invalid')
    this.url = apiUrl.replace(/\/+$/, '')
    this.#headers = token ? { authorization: `Bearer ${token.trim()}` } : {}
    // A browser sends no header of a WebSocket but its subprotocols, which are words.
    this.#protocols = token ? ['ipfs-kit', token.trim().replace(/\W/g, '-')] : []
  }

  /** The reply of a route that answers with one JSON value; null if it answers with nothing. */
  async call<R extends Replying<'json'>>(route: R, ...[request]: Arguments<R>): Promise<Routes[R]['json']> {
    const decoder = new TextDecoder()
    let text = ''
    for await (const piece of this.#send(route, request)) text += decoder.decode(piece, { stream: true })
    return parserOf(route)(text || 'null')
  }

  /** The values of a route that streams JSON lines. Leaving the loop ends the request. */
  async *lines<R extends Replying<'line'>>(route: R, ...[request]: Arguments<R>): AsyncGenerator<Routes[R]['line']> {
    const decoder = new TextDecoder()
    const parse = parserOf(route)
    let rest = ''
    for await (const piece of this.#send(route, request)) {
      const lines = decoder.decode(piece, { stream: true }).split('\n')
      lines[0] = rest + lines[0]
      rest = lines.pop() ?? ''
      for (const line of lines) if (line) yield parse(line) as Routes[R]['line']
    }
    if (rest) yield parse(rest) as Routes[R]['line']
  }

  /** The reply of any route, piece by piece. */
  bytes<R extends keyof Routes>(route: R, ...[request]: Arguments<R>): AsyncGenerator<Uint8Array> {
    return this.#send(route, request)
  }

  /** Opens the WebSocket of a route. */
  socket(route: keyof Routes): WebSocket {
    return new WebSocket(this.url.replace('http', 'ws') + route.replace('GET ', ''), this.#protocols)
  }

  async *#send(route: string, request: AnyRequest = {}): AsyncGenerator<Uint8Array> {
    checked(request, REQUEST_OPTIONS)
    const failed = (what: string) => (cause: unknown) => {
      request.signal?.throwIfAborted()
      throw cause instanceof IPFSError ? cause : new IPFSError(what, 'connection', undefined, { cause })
    }
    const response = await this.#fetch(route, request).catch(failed(`cannot reach the node at ${this.url}`))
    if (!response.ok) throw await refusal(response)
    const reader = response.body?.getReader()
    try {
      while (reader) {
        // Without trailers, which `fetch` hides, the node reports a late error by closing the connection.
        const { done, value } = await reader.read().catch(failed(`the reply to ${route} broke off`))
        if (done) return
        yield value
      }
    } finally {
      await reader?.cancel().catch(() => {})
    }
  }

  #fetch(route: string, { query = {}, body, files, signal, onProgress }: AnyRequest): Promise<Response> {
    const [method, path] = route.split(' ')
    const url = new URL(this.url + path)
    for (const [name, values] of Object.entries(query)) {
      for (const value of [values ?? []].flat()) url.searchParams.append(name, String(value))
    }
    if (files) return sendForm(url, this.#headers, files, { signal, onProgress })
    const headers = body ? { ...this.#headers, 'content-type': 'application/json' } : this.#headers
    // With credentials a browser would answer a 401 with its own password prompt.
    return fetch(url, { method, headers, body: JSON.stringify(body), signal, credentials: 'omit' })
  }
}
