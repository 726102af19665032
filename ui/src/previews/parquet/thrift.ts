/** Checks a struct of Thrift's compact protocol before hyparquet parses it, which limits neither size nor depth. */
import { readVarInt } from 'hyparquet/src/thrift.js'

const TYPES = { true: 1, false: 2, byte: 3, i16: 4, i32: 5, i64: 6, double: 7, binary: 8, list: 9, struct: 12 }
const MAX_DEPTH = 16
const MAX_VALUES = 4_000_000

/** The length of the struct at the start of `data`. Nothing if it continues beyond. */
export function structLength(data: Uint8Array): number | undefined {
  const reader = { view: new DataView(data.buffer, data.byteOffset, data.length), offset: 0 }
  const readByte = () => reader.view.getUint8(reader.offset++)
  const readCount = () => readVarInt(reader) >>> 0
  let values = 0

  function skipList(depth: number) {
    const head = readByte()
    const length = head >> 4 === 15 ? readCount() : head >> 4
    // In a list, a boolean takes a byte.
    const type = Math.max(head & 15, TYPES.byte)
    for (let index = 0; index < length; index++) skip(type, depth + 1)
  }

  function skipStruct(depth: number) {
    for (let head = readByte(); head & 15; head = readByte()) {
      if (head >> 4 === 0) readCount()
      skip(head & 15, depth + 1)
    }
  }

  function skip(type: number, depth: number) {
    if (depth > MAX_DEPTH || ++values > MAX_VALUES) throw new Error('it has too many values, or nests them too deeply')

    if (type === TYPES.byte) readByte()
    else if (type >= TYPES.i16 && type <= TYPES.i64) readCount()
    else if (type === TYPES.double) reader.offset += 8
    else if (type === TYPES.binary) reader.offset = readCount() + reader.offset
    else if (type === TYPES.list) skipList(depth)
    else if (type === TYPES.struct) skipStruct(depth)
    else if (type !== TYPES.true && type !== TYPES.false) throw new Error('a value has an unknown type')
  }

  try {
    skipStruct(0)
    return reader.offset
  } catch (error) {
    if (error instanceof RangeError) return undefined
    throw error
  }
}
