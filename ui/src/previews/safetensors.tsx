/** The tensors of a safetensors file, from its header: a length of eight bytes, then JSON. */
import { Boxes } from 'lucide-preact'
import { bytes, count, plural } from '../format'
import { Empty } from '../parts/basics'
import { PagedTable } from '../parts/table'
import { type RemoteFile, useReading } from './file'
import { Notes, Readable } from './notes'
import { MAX_CELL_CHARACTERS } from './rows'

const LENGTH_BYTES = 8
const MAX_HEADER_BYTES = 16 * 1024 * 1024
const MAX_DIMENSIONS = 64
const MAX_METADATA_KEYS = 200

interface Tensor {
  name: string
  dtype: string
  shape: number[]
  parameters: number
  /** In the data that follows the header. */
  start: number
  end: number
}

const isObject = (value: unknown): value is Record<string, unknown> =>
  typeof value === 'object' && value !== null && !Array.isArray(value)
const areCounts = (value: unknown): value is number[] =>
  Array.isArray(value) && value.every((item) => Number.isSafeInteger(item) && item >= 0)
const shortened = (text: string) =>
  text.length > MAX_CELL_CHARACTERS ? `${text.slice(0, MAX_CELL_CHARACTERS)}… (cut)` : text

function tensorOf(name: string, description: unknown): Tensor {
  const { dtype, shape, data_offsets } = isObject(description) ? description : {}
  const [start, end] = areCounts(data_offsets) ? data_offsets : []
  const hasShape = areCounts(shape) && shape.length <= MAX_DIMENSIONS
  if (typeof dtype !== 'string' || !hasShape || start === undefined || end === undefined || start > end)
    throw new Error(`The tensor ${shortened(name)} has no valid type, shape or offsets.`)

  const parameters = shape.reduce((product, length) => product * length, 1)
  return { name, dtype: shortened(dtype), shape, parameters, start, end }
}

async function readHeader(file: RemoteFile, signal: AbortSignal) {
  if (file.size < LENGTH_BYTES) throw new Error('It is too short to have a header.')
  const start = await file.read(0, LENGTH_BYTES, signal)
  const length = Number(new DataView(start.buffer).getBigUint64(0, true))
  const dataBytes = file.size - LENGTH_BYTES - length
  if (dataBytes < 0) throw new Error('Its header would be longer than the file: it is cut off, or of another format.')
  if (length > MAX_HEADER_BYTES)
    throw new Error(`Its header has ${bytes(length)}; a preview reads at most ${bytes(MAX_HEADER_BYTES)}.`)

  const text = new TextDecoder().decode(await file.read(LENGTH_BYTES, LENGTH_BYTES + length, signal))
  let header: unknown
  try {
    header = JSON.parse(text)
  } catch {
    throw new Error('Its header is not JSON.')
  }
  if (!isObject(header)) throw new Error('Its header is not a JSON object.')
  return { header, dataBytes }
}

async function readModel(file: RemoteFile, signal: AbortSignal) {
  const { header, dataBytes } = await readHeader(file, signal)
  const { __metadata__, ...descriptions } = header
  const { compare } = new Intl.Collator('en', { numeric: true })
  const tensors = Object.entries(descriptions).map(([name, description]) => tensorOf(name, description))
  tensors.sort((one, other) => compare(one.name, other.name))
  const metadata = Object.entries(isObject(__metadata__) ? __metadata__ : {})

  const notes = []
  const missing = tensors.filter(({ end }) => end > dataBytes).length
  if (missing) notes.push(`The file is cut off: it lacks data of ${plural(missing, 'tensor')}.`)
  if (metadata.length > MAX_METADATA_KEYS)
    notes.push(`The first ${MAX_METADATA_KEYS} of ${count(metadata.length)} keys of the metadata are shown.`)

  return {
    tensors,
    parameters: tensors.reduce((sum, { parameters }) => sum + parameters, 0),
    metadata: metadata.slice(0, MAX_METADATA_KEYS).map(([key, value]) => ({
      key: shortened(key),
      value: shortened(typeof value === 'string' ? value : JSON.stringify(value)),
    })),
    notes,
  }
}

export function Tensors({ file }: { file: RemoteFile }) {
  const query = useReading((signal) => readModel(file, signal))
  return (
    <Readable query={query} title="This file cannot be shown as safetensors">
      {({ tensors, parameters, metadata, notes }) => (
        <>
          <small>
            safetensors · {plural(tensors.length, 'tensor')} · {plural(parameters, 'parameter')}
          </small>
          <Notes notes={notes} />
          {metadata.length > 0 && (
            <dl class="pairs" aria-label="Metadata" tabIndex={0}>
              {metadata.flatMap(({ key, value }) => [<dt>{key}</dt>, <dd>{value}</dd>])}
            </dl>
          )}
          <PagedTable
            rows={tensors}
            rowKey={({ name }) => name}
            columns={{
              Tensor: ({ name }) => <code>{shortened(name)}</code>,
              Type: ({ dtype }) => dtype,
              Shape: ({ shape }) => `[${shape.join(', ')}]`,
              Parameters: ({ parameters }) => count(parameters),
              Size: ({ start, end }) => bytes(end - start),
            }}
          >
            <Empty icon={Boxes} title="No tensors" />
          </PagedTable>
        </>
      )}
    </Readable>
  )
}
