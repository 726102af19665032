/** The names of Parquet's types, and its values as exact text. */
import type { SchemaElement, SchemaTree, TimeUnit } from 'hyparquet'
import { DEFAULT_PARSERS, parseFloat16 } from 'hyparquet/src/convert.js'
import { isListLike, isMapLike } from 'hyparquet/src/schema.js'
import { bytes } from '../../format'
import { type Cell, MAX_CELL_CHARACTERS, cell } from '../rows'

const SHOWN_BINARY_BYTES = 16
const MAX_DECIMAL_DIGITS = 100
const MAX_DECIMAL_BYTES = 48
const SECONDS_OF_DAY = 86_400n
/** The Julian day of 1 January 1970. */
const EPOCH_DAY = 2_440_588n
const UNITS: Record<TimeUnit, { name: string; digits: number }> = {
  MILLIS: { name: 'ms', digits: 3 },
  MICROS: { name: 'µs', digits: 6 },
  NANOS: { name: 'ns', digits: 9 },
}

interface Type {
  name: string
  /** `text` is quoted within a list or a struct. */
  kind?: 'number' | 'text'
  /** Takes a value of the column's physical type. */
  write: (value: never) => string
}

/** A stored value. It becomes text only if it is shown, which most of a long list is not. */
class Value {
  constructor(
    private readonly stored: unknown,
    readonly type: Type,
  ) {}

  toString() {
    return this.type.write(this.stored as never)
  }
}

const hex = (data: Uint8Array) => Array.from(data, (byte) => byte.toString(16).padStart(2, '0')).join('')

/** More than a cell shows, so that the cell notices the cut. */
const beginningOf = (data: Uint8Array) => data.subarray(0, 4 * MAX_CELL_CHARACTERS + 8)
const utf8 = new TextDecoder('utf-8', { ignoreBOM: true })
const text = (data: Uint8Array) => utf8.decode(beginningOf(data))

/** Some writers do not mark their strings. */
function binary(data: Uint8Array): string {
  const decoded = text(data)
  if (!/[^\P{Cc}\t\n\r]|\ufffd/u.test(decoded.slice(0, MAX_CELL_CHARACTERS))) return decoded
  return `0x${hex(data.subarray(0, SHOWN_BINARY_BYTES))}${data.length > SHOWN_BINARY_BYTES ? `… (${bytes(data.length)})` : ''}`
}

const float64 = (value: number) => (Object.is(value, -0) ? '-0' : String(value))

/** The shortest text that is read as the same number of 32 bits. */
function float32(value: number): string {
  if (!value) return float64(value)
  for (let digits = 1; digits < 9; digits++) {
    const rounded = Number(value.toPrecision(digits))
    if (Math.fround(rounded) === value) return String(rounded)
  }
  return String(Number(value.toPrecision(9)))
}

function decimal(value: number | bigint | Uint8Array, scale: number): string {
  const isTooLong = value instanceof Uint8Array && value.length > MAX_DECIMAL_BYTES
  if (isTooLong || !(scale >= 0 && scale <= MAX_DECIMAL_DIGITS)) throw new Error('a decimal has too many digits')

  const whole =
    value instanceof Uint8Array ? BigInt.asIntN(8 * value.length, BigInt(`0x0${hex(value)}`)) : BigInt(value)
  const digits = String(whole < 0 ? -whole : whole).padStart(scale + 1, '0')
  const point = digits.length - scale
  return `${whole < 0 ? '-' : ''}${digits.slice(0, point)}${scale ? '.' : ''}${digits.slice(point)}`
}

function date(days: number | bigint): string {
  const day = new Date(Number(days) * 86_400_000)
  return Number.isNaN(day.getTime()) ? `${days} days after 1970` : day.toISOString().replace(/T.*/, '')
}

function time(ticks: bigint, unit: TimeUnit): string {
  const { digits } = UNITS[unit]
  const seconds = ticks / 10n ** BigInt(digits)
  const fraction = ticks % 10n ** BigInt(digits)
  const clock = [seconds / 3600n, (seconds / 60n) % 60n, seconds % 60n].map((part) => String(part).padStart(2, '0'))
  return clock.join(':') + (fraction ? `.${String(fraction).padStart(digits, '0')}` : '')
}

function timestamp(ticks: bigint, unit: TimeUnit): string {
  const day = SECONDS_OF_DAY * 10n ** BigInt(UNITS[unit].digits)
  const sinceMidnight = ((ticks % day) + day) % day
  return `${date((ticks - sinceMidnight) / day)} ${time(sinceMidnight, unit)}`
}

/** The timestamps of Spark and Impala: a Julian day, and nanoseconds. */
const int96 = (value: bigint) =>
  timestamp(((value >> 64n) - EPOCH_DAY) * SECONDS_OF_DAY * 10n ** 9n + BigInt.asUintN(64, value), 'NANOS')

function interval(data: Uint8Array): string {
  const [months, days, milliseconds] = new Uint32Array(data.slice(0, 12).buffer)
  return `${months} months ${days} days ${time(BigInt(milliseconds ?? 0), 'MILLIS')}`
}

function integerType(bits: number, isSigned: boolean): Type {
  const write = (value: number | bigint) => String(isSigned ? value : BigInt.asUintN(bits, BigInt(value)))
  return { name: `${isSigned ? '' : 'u'}int${bits}`, kind: 'number', write }
}

/** DuckDB writes an infinite date or timestamp as the greatest integer of its bits, or as the negative of that. */
function infinity(value: number | bigint, bits: 32n | 64n): string | undefined {
  const greatest = 2n ** (bits - 1n) - 1n
  if (BigInt(value) === greatest) return 'infinity'
  return BigInt(value) === -greatest ? '-infinity' : undefined
}

function timeType(name: string, unit: TimeUnit, isUtc: boolean): Type {
  const write = name === 'time' ? time : timestamp
  // In nanoseconds those integers are real dates, pandas' `Timestamp.max` and `Timestamp.min`.
  const mayBeInfinite = name === 'timestamp' && unit !== 'NANOS'
  return {
    name: `${name}[${UNITS[unit].name}${isUtc ? ', UTC' : ''}]`,
    write: (value: number | bigint) => (mayBeInfinite && infinity(value, 64n)) || write(BigInt(value), unit),
  }
}

/** A file marks a type as a `logical_type`, as an older `converted_type`, or as both. */
function leafType(element: SchemaElement): Type {
  const { type, logical_type: logical, converted_type: converted = '' } = element
  const is = (...names: string[]) => names.includes(logical?.type ?? converted)
  const [, oldTime, oldUnit] = /^(TIME|TIMESTAMP)_(MILLIS|MICROS)$/.exec(converted) ?? []
  const [, oldUnsigned, oldBits] = /^(U?)INT_(\d+)$/.exec(converted) ?? []

  if (is('DECIMAL')) {
    const { precision, scale = 0 } = logical?.type === 'DECIMAL' ? logical : element
    return { name: `decimal(${precision}, ${scale})`, kind: 'number', write: (value: bigint) => decimal(value, scale) }
  }
  if (logical?.type === 'TIME' || logical?.type === 'TIMESTAMP')
    return timeType(logical.type.toLowerCase(), logical.unit, logical.isAdjustedToUTC)
  // The older mark cannot tell a local time of day from one in UTC.
  if (oldTime) return timeType(oldTime.toLowerCase(), oldUnit as TimeUnit, oldTime === 'TIMESTAMP')
  if (logical?.type === 'INTEGER') return integerType(logical.bitWidth, logical.isSigned)
  if (oldBits) return integerType(Number(oldBits), !oldUnsigned)

  if (is('STRING', 'UTF8', 'ENUM')) return { name: 'string', kind: 'text', write: text }
  if (is('JSON')) return { name: 'json', write: text }
  if (is('DATE')) return { name: 'date', write: (days: number) => infinity(days, 32n) ?? date(days) }
  if (is('INTERVAL')) return { name: 'interval', write: interval }
  if (is('NULL')) return { name: 'null', write: String }
  if (is('UUID'))
    return { name: 'uuid', write: (data: Uint8Array) => String(DEFAULT_PARSERS.uuidFromBytes(data.subarray(0, 16))) }
  if (is('FLOAT16'))
    return { name: 'float16', kind: 'number', write: (data: Uint8Array) => float32(parseFloat16(data)!) }

  if (type === 'BOOLEAN') return { name: 'bool', write: String }
  if (type === 'INT32' || type === 'INT64') return integerType(type === 'INT32' ? 32 : 64, true)
  if (type === 'INT96') return { name: 'timestamp[ns]', write: int96 }
  if (type === 'FLOAT') return { name: 'float32', kind: 'number', write: float32 }
  if (type === 'DOUBLE') return { name: 'float64', kind: 'number', write: float64 }
  return { name: 'binary', write: binary }
}

export function typeOf(node: SchemaTree): string {
  const { element, children } = node
  const [repeated] = children
  // In older files the repeated field is itself the item, and is named as a list below.
  const hasOlderName = ['array', `${element.name}_tuple`].includes(repeated?.element.name ?? '')
  const item = repeated && hasOlderName && !isListLike(repeated) ? undefined : repeated?.children[0]
  if (repeated && isListLike(node)) return item ? `list<${typeOf(item)}>` : typeOf(repeated)
  if (repeated && isMapLike(node)) return `map<${repeated.children.map(typeOf).join(', ')}>`

  const fields = children.map((child) => `${child.element.name}: ${typeOf(child)}`)
  const type = fields.length ? `struct<${fields.join(', ')}>` : leafType(element).name
  return element.repetition_type === 'REPEATED' ? `list<${type}>` : type
}

/** Gives the stored values of a column their type, for `cellOf`. */
export function presenterOf(element: SchemaElement): (stored: unknown) => unknown {
  const type = leafType(element)
  return (stored) => new Value(stored, type)
}

/** The text of a list, a struct or a map, piece by piece, so that the reader can stop. */
function* piecesOf(value: unknown): Generator<string> {
  if (value instanceof Value) {
    yield value.type.kind === 'text' ? JSON.stringify(String(value)) : String(value)
  } else if (value === null || typeof value !== 'object') {
    yield 'null'
  } else {
    const isList = Array.isArray(value)
    let separator = ''
    yield isList ? '[' : '{'
    for (const [key, item] of isList ? value.entries() : Object.entries(value)) {
      yield isList ? separator : `${separator}${JSON.stringify(key)}: `
      yield* piecesOf(item)
      separator = ', '
    }
    yield isList ? ']' : '}'
  }
}

/** Takes a row's value as hyparquet assembles it from those of `presenterOf`. */
export function cellOf(value: unknown): Cell {
  if (value === null) return cell('null', 'absent')
  if (value instanceof Value) return cell(String(value), value.type.kind === 'number' ? 'number' : undefined)

  let text = ''
  for (const piece of piecesOf(value)) {
    text += piece
    if (text.length > MAX_CELL_CHARACTERS) break
  }
  return cell(text)
}
