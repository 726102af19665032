/** Decompresses a page, or its beginning, into no more memory than the caller allows. */
import type { CompressionCodec } from 'hyparquet'
import { LimitError } from './source'

/** The most that one block gives. */
export const ZSTD_BLOCK_BYTES = 128 * 1024
const ZSTD_MAGIC = 0xfd2fb528
/** A last block that is not compressed, and holds the one byte 255. */
const ZSTD_END_MARK = [0b1001, 0, 0, 255]

export const canStopEarly = (codec: CompressionCodec) => ['UNCOMPRESSED', 'SNAPPY', 'ZSTD'].includes(codec)

/** At most `limit` bytes, in a buffer of their own. Unless `isWhole`, the input may be cut off anywhere. */
export async function decompress(
  codec: CompressionCodec,
  input: Uint8Array,
  limit: number,
  isWhole: boolean,
): Promise<Uint8Array> {
  if (codec === 'UNCOMPRESSED' || !limit) return input.slice(0, limit)
  if (codec === 'SNAPPY') return unsnappy(input, limit)
  if (codec === 'ZSTD') return unzstd(input, limit, isWhole ? Infinity : limit / ZSTD_BLOCK_BYTES)
  if (codec === 'GZIP') return (await import('hyparquet-compressors/src/gzip.js')).gunzip(input, new Uint8Array(limit))
  if (codec === 'LZ4') return (await import('hyparquet-compressors/src/lz4.js')).decompressLz4(input, limit)
  if (codec === 'LZ4_RAW') return (await import('hyparquet-compressors/src/lz4.js')).decompressLz4Raw(input, limit)
  if (codec === 'BROTLI') return (await import('./brotli')).decompressBrotli(input, limit)
  throw new LimitError(`it is compressed with ${codec ?? 'an unknown codec'}`)
}

/** A number of up to four bytes, the least significant first. */
function numberAt(input: Uint8Array, offset: number, length: number): number {
  let number = 0
  for (let index = length - 1; index >= 0; index--) number = number * 256 + (input[offset + index] ?? 0)
  return number
}

/** The libraries for Snappy decode only whole inputs. */
function unsnappy(input: Uint8Array, limit: number): Uint8Array {
  const output = new Uint8Array(limit)
  let written = 0
  // The input begins with its full length, as a varint.
  let offset = input.findIndex((byte) => byte < 128) + 1

  while (offset < input.length && written < limit) {
    const tag = input[offset++]!
    const kind = tag & 3
    const upper = tag >> 2
    const isLiteral = kind === 0
    const operandBytes = isLiteral ? Math.max(upper - 59, 0) : 1 << (kind - 1)
    const operand = numberAt(input, offset, operandBytes)
    offset += operandBytes
    if (offset > input.length) break

    if (isLiteral) {
      const length = (operandBytes ? operand : upper) + 1
      const end = Math.min(written + length, written + input.length - offset, limit)
      while (written < end) output[written++] = input[offset++]!
    } else {
      const length = kind === 1 ? (upper & 7) + 4 : upper + 1
      const distance = kind === 1 ? (upper >> 3) * 256 + operand : operand
      if (distance === 0 || distance > written) throw new Error('a page is not valid Snappy')
      for (const end = Math.min(written + length, limit); written < end; written++)
        output[written] = output[written - distance]!
    }
  }
  return written < limit ? output.slice(0, written) : output
}

/** The header and the first complete blocks of a frame, ended by `ZSTD_END_MARK`. */
function markedFrame(input: Uint8Array, maxBlocks: number): Uint8Array {
  if (numberAt(input, 0, 4) !== ZSTD_MAGIC) throw new Error('a page is not valid Zstandard')
  const flags = numberAt(input, 4, 1)
  const isOneSegment = (flags >> 5) & 1
  const sizeBytes = flags >> 6 ? 1 << (flags >> 6) : isOneSegment
  const dictionaryBytes = [0, 1, 2, 4][flags & 3]!

  const frame = new Uint8Array(input.length + ZSTD_END_MARK.length)
  frame.set(input)
  let offset = 6 - isOneSegment + dictionaryBytes + sizeBytes
  for (let blocks = 0, isLast = false; blocks < maxBlocks && !isLast; blocks++) {
    const header = numberAt(input, offset, 3)
    const repeatsOneByte = ((header >> 1) & 3) === 1
    const end = offset + 3 + (repeatsOneByte ? 1 : header >> 3)
    if (end > input.length) break

    isLast = (header & 1) === 1
    frame[offset] = header & 0b11111110
    offset = end
  }
  frame.set(ZSTD_END_MARK, offset)
  return frame.subarray(0, offset + ZSTD_END_MARK.length)
}

/** fzstd keeps to a limit only with a given buffer, and then does not tell how much of it is filled. */
async function unzstd(input: Uint8Array, limit: number, maxBlocks: number): Promise<Uint8Array> {
  const output = new Uint8Array(limit + 1)
  const fzstd = await import('fzstd')
  fzstd.decompress(markedFrame(input, maxBlocks), output)

  const end = output.findLastIndex((byte) => byte !== 0)
  if (output[end] !== ZSTD_END_MARK.at(-1)) throw new Error('a page is larger than it states')
  return output.slice(0, end)
}
