/** The node's kinds of errors, and `connection` for a reply that did not arrive whole. */
export type ErrorKind =
  'invalid' | 'denied' | 'not_found' | 'conflict' | 'busy' | 'offline' | 'timeout' | 'corrupt' | 'bug' | 'connection'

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

/** The error in a reply. One of another form is a proxy's. */
export async function refusal(response: Response): Promise<IPFSError> {
  const body = (await response.json().catch(() => null)) as { Message?: string; Kind?: ErrorKind } | null
  const { status } = response
  return new IPFSError(
    body?.Message ?? `the server answered ${status}`,
    body?.Kind ?? (status >= 500 ? 'connection' : 'invalid'),
    status,
  )
}
