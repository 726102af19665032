// The files that previews.test.mjs opens. WRITERS is a Python environment with writers/requirements.txt.
import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { folder } from './browser.mjs'

export const MARKUP = '<img src=x onerror=alert(1)>'
export const ODD_NAME = `${MARKUP} & "100%" #1?`
/** The bytes of a table's first request. */
const RANGE = 64 * 1024
const MiB = 1024 * 1024

const numbers = (length) => Array.from({ length }, (_, index) => index)

const picture = (hue, inside = '') =>
  `<svg xmlns="http://www.w3.org/2000/svg" width="64" height="48">${inside}` +
  `<rect width="64" height="48" fill="hsl(${hue} 60% 75%)"/><circle cx="32" cy="24" r="14" fill="hsl(${hue} 60% 40%)"/></svg>`

export const SHEET = [
  ['Name', 'Preis €', 'Notiz'],
  ['Müller', '1,5', 'a; b, "c"'],
  [MARKUP, '20,25', 'two\nlines'],
]

function sheet(delimiter, lineBreak) {
  const field = (text) => (text.includes(delimiter) || /["\n]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text)
  return SHEET.map((row) => row.map(field).join(delimiter) + lineBreak).join('')
}

/** The same table in each, with what the preview must say about it. */
export const SHEETS = {
  'plain.csv': [sheet(',', '\n').trimEnd(), 'separated by commas · UTF-8'],
  'excel.csv': [`\ufeff${sheet(';', '\r\n')}\r\n`, 'separated by semicolons · UTF-8'],
  'mac.csv': [sheet(',', '\r'), 'separated by commas · UTF-8'],
  'unicode.tsv': [Buffer.from(`\ufeff${sheet('\t', '\r\n')}`, 'utf16le'), 'separated by tabs · UTF-16LE'],
  'ansi.csv': [
    Buffer.from(sheet(';', '\r\n').replace('€', '\x80'), 'latin1'),
    'separated by semicolons · Windows-1252',
  ],
  'named.csv': [`sep=^\r\n${sheet('^', '\r\n')}`, 'separated by “^” · UTF-8'],
}

/** A table whose first range ends one byte into `tail`, within the quotes of row 51. Row 52 follows. */
function acrossRanges(tail) {
  const start = `id,text\r\n${numbers(49)
    .map((row) => `${row + 1},a\r\n`)
    .join('')}50,`
  const head = '\r\n51,"one'
  return Buffer.concat([
    Buffer.from(start.padEnd(RANGE - 1 - head.length, 'x') + head),
    tail,
    Buffer.from('"\r\n52,b\r\n'),
  ])
}

function safetensors(header, dataBytes, length) {
  const json = Buffer.from(typeof header === 'string' ? header : JSON.stringify(header))
  const start = Buffer.alloc(8)
  start.writeBigUInt64LE(length ?? BigInt(json.length))
  return Buffer.concat([start, json, Buffer.alloc(dataBytes)])
}

const TENSORS = {
  __metadata__: { format: 'pt', note: MARKUP },
  ...Object.fromEntries(
    numbers(60).map((layer) => [
      `layers.${layer}.weight`,
      { dtype: 'BF16', shape: [128, 64], data_offsets: [layer * 16384, (layer + 1) * 16384] },
    ]),
  ),
}

const card = (outside) => `---
license: mit
language: [en, de]
pretty_name: "${MARKUP}"
dataset_info:
  features: [{ name: image }]
---
# Shapes

Circles in **many** colours &amp; sizes. See [the table](tables/plain.csv), [the end](#last-words) or [the site](${outside}/site).

![a circle](<pictures/${encodeURIComponent(ODD_NAME)}.svg>) ![a badge](${outside}/badge.svg) ![above](../secret.svg) ![encoded](%2e%2e/secret.svg)

### Splits

| split | rows |
|---|--:|
| train | 100 |
| test | 20 |

\`\`\`python
print("<b>")
\`\`\`

<!-- a hidden remark -->
<script>alert(1)</script>

${MARKUP} <iframe src="${outside}/frame"></iframe>

- [script](javascript:alert(1)) [spaced](java&#9;script:alert(1)) [data](data:text/html,x)
- [host](${outside.slice('http:'.length)}/x) [up](../other) ![host](${outside.slice('http:'.length)}/x.svg)

## Last words
`

/** A Parquet file that is only this footer. */
function footerOnly(footer) {
  const length = Buffer.alloc(4)
  length.writeUInt32LE(footer.length)
  return Buffer.concat([Buffer.from('PAR1'), footer, length, Buffer.from('PAR1')])
}

/** Writes the samples. `outside` is the address of a server that no preview may ask. */
export function writeSamples(outside) {
  const parquet = folder('samples/parquet', { 'notes.txt': 'by pyarrow, Polars and DuckDB' })
  const python = join(process.env.WRITERS, 'bin/python')
  const printed = execFileSync(python, [join(import.meta.dirname, 'writers/samples.py'), parquet], {
    maxBuffer: 16 * MiB,
  })
  const sound = readFileSync(join(parquet, 'pyarrow.parquet'))
  const fromOutside = `<image href="${outside}/inner.svg"/><script>alert(1)</script>`

  // The first page's header begins with its type and its size, here a varint of three bytes. It becomes 8 KiB.
  const brotli = readFileSync(join(parquet, 'brotli.parquet'))
  brotli.set([0x80, 0x80, 1], 7)

  const path = folder('samples', {
    'README.md': card(outside),
    'page.html': `<img src="${outside}/picture.svg"><link rel="stylesheet" href="${outside}/style.css">`,
    'model.safetensors': safetensors(TENSORS, 60 * 16384),

    ...Object.fromEntries(
      numbers(70).map((index) => [`pictures/${100 + index}.svg`, picture(index * 25, fromOutside)]),
    ),
    [`pictures/${ODD_NAME}.svg`]: picture(200),
    'pictures/README.md': 'Beyond the *first* page',
    'pictures/broken.png': 'no picture',

    ...Object.fromEntries(Object.entries(SHEETS).map(([name, [content]]) => [`tables/${name}`, content])),
    [`tables/${ODD_NAME}.csv`]: `${MARKUP},b\n1,2\n`,
    'tables/break.csv': acrossRanges(Buffer.from('\r\ntwo')),
    'tables/utf8.csv': acrossRanges(Buffer.from('€')),
    'tables/late-ansi.csv': acrossRanges(Buffer.from('é', 'latin1')),
    'tables/long.csv': `id,text\n${numbers(100_000)
      .map((row) => `${row + 1},some words\n`)
      .join('')}`,
    'tables/lines.jsonl': [
      `\ufeff{"id": 9007199254740993, "2": "${MARKUP}", "tags": ["\\u732b", {"a": 1.50}], "loss": NaN}`,
      '',
      '{"id": -1, "__proto__": "a, \\"b\\": }", "loss": null}',
      ...numbers(60).map((row) => `{"id": ${row + 3}}`),
    ].join('\r\n'),

    'damaged/uneven.csv': `a,b\n1\n2,"open\n3,x,extra\n4,${'y'.repeat(3000)}\n`,
    'damaged/stray.tsv': 'id\ttext\n1\t"Hello" he said\n2\t"unclosed quote\n3\tthird\n4\tfourth"\n5\tfifth\n',
    'damaged/joined.tsv': 'id\ttext\n1\t"unclosed quote\n2\tsecond\n3\tthird"\n4\tfourth\n',
    'damaged/mixed.csv': 'id,text\n1,"Hello" he said\n2,"a, b"\n3,"two\nlines"\n',
    'damaged/binary.csv': Buffer.alloc(1000),
    'damaged/endless.csv': `a,b\n1,2\n${'x'.repeat(5 * MiB)}`,
    'damaged/wide.csv': `${numbers(5000)}\n${numbers(5000)}\n`,
    'damaged/empty.csv': '',
    'damaged/cut.jsonl': '{"a": 1}\n[2]\n{"a": "thr',
    'damaged/cut.parquet': sound.subarray(0, 100_000),
    'damaged/empty.parquet': '',
    'damaged/page.parquet': Buffer.from(sound).fill(255, 4, 200),
    'damaged/understated.parquet': brotli,
    'damaged/long-footer.parquet': footerOnly(Buffer.alloc(17 * MiB)),
    // Lists within lists, each of which claims 30 million items.
    'damaged/lists.parquet': footerOnly(Buffer.from(`29${'f98087a70e'.repeat(1000)}`, 'hex')),
    'damaged/cut.safetensors': safetensors(TENSORS, 58 * 16384),
    'damaged/length.safetensors': safetensors({}, 0, 2n ** 63n),
    'damaged/long-header.safetensors': safetensors(' '.repeat(17 * MiB), 0),
    'damaged/text.safetensors': safetensors('{"a', 0),
    'damaged/shape.safetensors': safetensors({ a: { dtype: 'F32', shape: 'big' } }, 0),
    'damaged/long.md': `---\n[no: yaml\n---\n${'word '.repeat(60_000)}`,
    'damaged/cells.md': `${'|a'.repeat(200)}\n${'|-'.repeat(200)}\n${'a\n'.repeat(300)}\n`.repeat(100),
    'damaged/binary.md': Buffer.alloc(1000),
  })
  return { path, parquetRows: JSON.parse(printed) }
}
