/** Reads a file as text, piece by piece, in the encodings that editors and spreadsheets write. */
import type { RemoteFile } from './file'

const MARKS: Record<string, string> = { '255,254': 'UTF-16LE', '254,255': 'UTF-16BE', '239,187': 'UTF-8' }
/** An encoding is not judged by fewer bytes, since a piece may end within a character. */
const MIN_EVIDENCE_BYTES = 64

const isAscii = (byte: number) => byte < 128

/** Follows a byte order mark. What is mostly not UTF-8 is taken for Windows-1252. */
function encodingOf(data: Uint8Array, isStart: boolean): string {
  const marked = isStart && MARKS[data.subarray(0, 2).join()]
  if (marked) return marked

  const text = new TextDecoder().decode(data)
  const invalid = text.replace(/[^\ufffd]+/g, '').length
  const valid = text.replace(/[\0-\x7f\ufffd]+/g, '').length
  return invalid > valid ? 'Windows-1252' : 'UTF-8'
}

export class TextReader {
  /** Unknown while all that was read is ASCII. */
  encoding?: string
  private decoder?: TextDecoder
  private offset = 0
  private endsWithReturn = false

  constructor(private readonly file: RemoteFile) {}

  get isAtEnd() {
    return this.offset >= this.file.size
  }

  /** The text of about `length` more bytes, in which every line ends with `\n`. A failure loses nothing. */
  async read(length: number, signal: AbortSignal): Promise<string> {
    return this.decode(await this.file.read(this.offset, this.offset + length, signal))
  }

  /** Like `read`, for the next bytes of the file, which the caller has. */
  decode(data: Uint8Array): string {
    const firstOther = this.decoder ? -1 : data.findIndex((byte) => !isAscii(byte))
    const isLast = this.offset + data.length >= this.file.size
    if (firstOther > 0 && !isLast && data.length - firstOther < MIN_EVIDENCE_BYTES) {
      data = data.subarray(0, firstOther)
    } else if (firstOther >= 0) {
      this.encoding = encodingOf(data, this.offset === 0)
      this.decoder = new TextDecoder(this.encoding)
    }

    this.offset += data.length
    const text = (this.decoder ?? new TextDecoder()).decode(data, { stream: !this.isAtEnd })
    const endsLastLine = this.endsWithReturn && text.startsWith('\n')
    this.endsWithReturn = text.endsWith('\r')
    return text.slice(endsLastLine ? 1 : 0).replace(/\r\n?/g, '\n')
  }
}
