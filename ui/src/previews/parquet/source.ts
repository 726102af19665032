/** Reads for one column of one page of the table, within limits that no field of the file can raise. */
import { bytes } from '../../format'
import type { RemoteFile } from '../file'

/** The least that a request reads, so that a page's header brings its beginning along. */
const MIN_READ_BYTES = 64 * 1024
const MAX_CACHED_BYTES = 64 * 1024 * 1024

/** The file may be sound, but is more than a preview handles. */
export class LimitError extends Error {}

export class Budget {
  private spent = 0

  constructor(
    private readonly limit: number,
    private readonly purpose: string,
  ) {}

  /** Call it before reading or allocating. */
  spend(amount: number) {
    if (!(amount >= 0)) throw new Error('a size is invalid')
    if (this.spent + amount > this.limit)
      throw new LimitError(`it needs more than ${bytes(this.limit)} ${this.purpose}`)
    this.spent += amount
  }
}

/** The ranges of a file that were used last. One page of Parquet serves many pages of the table. */
export class RangeCache {
  /** The least recently used first. */
  private readonly ranges = new Set<{ start: number; data: Uint8Array }>()
  private size = 0

  get(start: number, length: number): Uint8Array | undefined {
    for (const range of this.ranges) {
      const offset = start - range.start
      if (offset < 0 || offset + length > range.data.length) continue

      this.ranges.delete(range)
      this.ranges.add(range)
      return range.data.subarray(offset, offset + length)
    }
    return undefined
  }

  add(start: number, data: Uint8Array) {
    if (data.length > MAX_CACHED_BYTES) return
    this.ranges.add({ start, data })
    this.size += data.length

    for (const oldest of this.ranges) {
      if (this.size <= MAX_CACHED_BYTES) break
      this.ranges.delete(oldest)
      this.size -= oldest.data.length
    }
  }
}

export class Source {
  constructor(
    private readonly file: RemoteFile,
    private readonly cache: RangeCache,
    private readonly signal: AbortSignal,
    private readonly reads: Budget,
    readonly memory: Budget,
  ) {}

  async read(start: number, length: number): Promise<Uint8Array> {
    if (!(start >= 0 && length >= 0 && start + length <= this.file.size)) throw new Error('a page is outside the file')
    this.signal.throwIfAborted()

    const cached = this.cache.get(start, length)
    if (cached) return cached

    const end = Math.min(start + Math.max(length, MIN_READ_BYTES), this.file.size)
    this.reads.spend(end - start)
    const data = await this.file.read(start, end, this.signal)
    this.cache.add(start, data)
    return data.subarray(0, length)
  }
}
