/** Reads ranges of a file from the gateway. */
import { useMemo } from 'preact/hooks'
import { reason } from '../format'
import { type Query, useQuery } from '../state/query'

/** A failure that may pass, unlike those that a file's content causes. */
export class GatewayError extends Error {}

export class RemoteFile {
  constructor(
    public link: string,
    readonly size: number,
  ) {}

  /** The bytes from `start` up to `end`, or to the end of the file. */
  async read(start: number, end: number, signal: AbortSignal): Promise<Uint8Array> {
    if (start >= Math.min(end, this.size)) return new Uint8Array()
    return (await this.readWithType(start, end, signal)).data
  }

  async readWithType(start: number, end: number, signal: AbortSignal) {
    const isWhole = start === 0 && end >= this.size
    const headers: HeadersInit = isWhole ? {} : { range: `bytes=${start}-${Math.min(end, this.size) - 1}` }
    const unreachable = (): never => {
      const { origin } = new URL(this.link)
      throw new GatewayError(`This browser cannot reach the gateway at ${origin}; see the setting gateway.address`)
    }

    // Chromium's cache lets the requests for one address wait for each other.
    const response = await fetch(this.link, { headers, signal, cache: 'no-store' }).catch(unreachable)
    if (!response.ok) throw new GatewayError(`The gateway answered ${response.status}: ${await response.text()}`)
    if (!isWhole && response.status !== 206) {
      await response.body?.cancel()
      throw new GatewayError('The gateway sent the whole file instead of a range. Its proxy must pass the header Range')
    }

    const data = new Uint8Array(await response.arrayBuffer().catch(unreachable))
    signal.throwIfAborted()
    return { data, type: response.headers.get('content-type') ?? '' }
  }
}

/** The file stays the same object when its signed link is renewed, so that a table keeps its page. */
export function useRemoteFile(cid: string, size: number, link: string): RemoteFile {
  const file = useMemo(() => new RemoteFile(link, size), [cid])
  file.link = link
  return file
}

/** What a file holds, or why its content cannot be shown. */
export type Reading<T> = { value: T; problem?: undefined } | { problem: string }

/** Repeats `read` only after failures of the gateway: a damaged file stays damaged. */
export function useReading<T>(read: (signal: AbortSignal) => Promise<T>, inputs: unknown[] = []): Query<Reading<T>> {
  const attempt = async (signal: AbortSignal): Promise<Reading<T>> => {
    try {
      return { value: await read(signal) }
    } catch (error) {
      if (error instanceof GatewayError) throw error
      return { problem: reason(error) }
    }
  }
  return useQuery(attempt, inputs, { once: true })
}
