// Protobuf without schemas, and the two framings: a varint before protobuf, and a big-endian u32 before CBOR.
import { createHash } from 'node:crypto'
import * as cbor from 'cborg'
import { varint } from 'multiformats'

export const sha256 = bytes => createHash('sha256').update(bytes).digest()
export const hex = bytes => Buffer.from(bytes).toString('hex')

const number = value => varint.encodeTo(value, new Uint8Array(varint.encodingLength(value)))
export const delimited = bytes => Buffer.concat([number(bytes.length), bytes])

/** A message from its fields by their numbers: numbers, texts, bytes, messages, or lists of these. */
export function protobuf (fields) {
  const field = (tag, value) => {
    if (typeof value === 'number') return [number(tag << 3), number(value)]
    const bytes = value.constructor === Object ? protobuf(value) : Buffer.from(value)
    return [number(tag << 3 | 2), delimited(bytes)]
  }
  return Buffer.concat(Object.entries(fields).flatMap(([tag, values]) => [values].flat().flatMap(value => field(tag, value))))
}

/** Returns a function from a field's number to its values. */
export function fieldsOf (bytes) {
  const fields = {}
  for (let at = 0; at < bytes.length;) {
    const [key, keyBytes] = varint.decode(bytes, at)
    const [value, valueBytes] = varint.decode(bytes, at + keyBytes)
    const start = at + keyBytes + valueBytes
    const hasLength = (key & 7) === 2
    at = hasLength ? start + value : start

    fields[key >> 3] ??= []
    fields[key >> 3].push(hasLength ? bytes.subarray(start, at) : value)
  }
  return tag => fields[tag] ?? []
}

export function framed (bytes) {
  const frame = Buffer.concat([Buffer.alloc(4), bytes])
  frame.writeUInt32BE(bytes.length)
  return frame
}

export const encode = value => cbor.encode(value, { mapSorter: null })

/** A member refuses by a reset, so that ends a stream like any other end. */
export async function * chunksOf (stream) {
  try {
    for await (const chunk of stream) yield Buffer.from(chunk.subarray())
  } catch {
    return
  }
}

/** `header` gives the sizes of a frame and of its header, once that is complete. */
async function * split (stream, header) {
  let rest = Buffer.alloc(0)
  for await (const chunk of chunksOf(stream)) {
    rest = Buffer.concat([rest, chunk])
    for (let sizes = header(rest); sizes; sizes = header(rest)) {
      const [size, start] = sizes
      if (rest.length < start + size) break
      yield rest.subarray(start, start + size)
      rest = rest.subarray(start + size)
    }
  }
}

export const messagesOf = stream => split(stream, bytes => bytes.some(byte => byte < 128) && varint.decode(bytes))
export const framesOf = stream => split(stream, bytes => bytes.length >= 4 && [bytes.readUInt32BE(), 4])

const send = (stream, bytes) => stream.writeStatus === 'writable' && stream.send(bytes)
export const sendMessage = (stream, fields) => send(stream, delimited(protobuf(fields)))
export const sendFrame = (stream, value) => send(stream, framed(encode(value)))
