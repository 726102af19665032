/** Reads for one column of one page of the table, within limits that no field of the file can raise. */
import { bytes } from '../../format'
import type { RemoteFile } from '../file'

/** The least that a request reads, so that a page's header brings its beginning along. */
const MIN_READ_BYTES = 64 * 1024
const KEPT_READS = 4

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

export class Source {
  /** The latest reads. Decoding goes back from a page to its dictionary. */
  private recent: { start: number; data: Uint8Array }[] = []

  constructor(
    private readonly file: RemoteFile,
    private readonly signal: AbortSignal,
    private readonly reads: Budget,
    readonly memory: Budget,
  ) {}

  async read(start: number, length: number): Promise<Uint8Array> {
    if (!(start >= 0 && length >= 0 && start + length <= this.file.size)) throw new Error('a page is outside the file')
    this.signal.throwIfAborted()

    let range = this.recent.find((range) => start >= range.start && start + length <= range.start + range.data.length)
    if (!range) {
      const end = Math.min(start + Math.max(length, MIN_READ_BYTES), this.file.size)
      this.reads.spend(end - start)
      range = { start, data: await this.file.read(start, end, this.signal) }
      this.recent = [range, ...this.recent].slice(0, KEPT_READS)
    }
    return range.data.subarray(start - range.start).subarray(0, length)
  }
}
