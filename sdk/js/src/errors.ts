/** The node's kinds of errors, `connection` for a reply that did not arrive whole, and `task` for a `TaskError`. */
export type ErrorKind =
  | 'invalid'
  | 'denied'
  | 'not_found'
  | 'conflict'
  | 'busy'
  | 'offline'
  | 'timeout'
  | 'corrupt'
  | 'bug'
  | 'connection'
  | 'task'

/** A failed request. */
export class IPFSError extends Error {
  override name = 'IPFSError'

  constructor(
    message: string,
    readonly kind: ErrorKind,
    /** The HTTP status, if there was a reply. */
    readonly status?: number,
    options?: ErrorOptions,
  ) {
    super(message, options)
  }
}

/** A task or a job did not complete, or some tasks of a batch were not accepted. */
export class TaskError<Reply = unknown> extends IPFSError {
  override name = 'TaskError'

  constructor(
    message: string,
    /** The task, the batch, or the job with its partial results. */
    readonly reply: Reply,
  ) {
    super(message, 'task')
  }
}

/** The revision of the API that this client is written for. */
const API_REVISION = 1
/** The statuses for a route, a method or a key that a daemon does not know. */
const UNKNOWN_STATUSES = [400, 404, 405]

/** The error in a reply. One of another form is a proxy's. */
export async function refusal(response: Response): Promise<IPFSError> {
  const body = (await response.json().catch(() => null)) as { Message?: string; Kind?: ErrorKind } | null
  const { status } = response

  let message = body?.Message ?? `the server answered ${status}`
  const isOlder = Number(response.headers.get('x-api-revision')) < API_REVISION
  if (body?.Kind && isOlder && UNKNOWN_STATUSES.includes(status))
    message += '; the daemon is of an earlier release than this client: upgrade it'
  return new IPFSError(message, body?.Kind ?? (status >= 500 ? 'connection' : 'invalid'), status)
}
