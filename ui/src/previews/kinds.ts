/** Tells from a file's name or first bytes how it is shown. */
import type { DirectoryEntry } from 'ipfs-kit-sdk'

/** The ways to show text, with their titles. */
export const TEXT_KINDS = { text: 'Text', csv: 'Table (CSV)', jsonl: 'Table (JSON Lines)', markdown: 'Markdown' }

export type Kind = keyof typeof TEXT_KINDS | 'parquet' | 'safetensors' | 'image' | 'video' | 'audio' | 'other'

const NAMES: [RegExp, Kind][] = [
  [/\.(csv|tsv)$/i, 'csv'],
  [/\.(jsonl|ndjson)$/i, 'jsonl'],
  [/\.(md|markdown)$/i, 'markdown'],
  [/\.parquet$/i, 'parquet'],
  [/\.safetensors$/i, 'safetensors'],
]

export const isPicture = ({ name, type }: DirectoryEntry) =>
  type === 'file' && /\.(avif|bmp|gif|jpe?g|png|svg|webp)$/i.test(name)

export const isReadme = ({ name, type }: DirectoryEntry) => type === 'file' && name.toLowerCase() === 'readme.md'

/** `type` is the gateway's media type, and `text` the decoded `start` of the file. */
export function kindOf(name: string, type: string, start: Uint8Array, text: string): Kind {
  const named = NAMES.find(([pattern]) => pattern.test(name))
  if (named) return named[1]

  // A file that is opened by its CID has no name.
  const isBinary = text.includes('\0')
  if (isBinary && text.startsWith('PAR1')) return 'parquet'
  if (String.fromCharCode(...start.subarray(4, 10)) === '\0\0\0\0{"') return 'safetensors'

  const medium = (['image', 'video', 'audio'] as const).find((medium) => type.startsWith(`${medium}/`))
  return medium ?? (isBinary || type === 'application/pdf' ? 'other' : 'text')
}
