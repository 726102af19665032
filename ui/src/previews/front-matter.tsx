/** The YAML at the top of a dataset's or model's card: its simple values as chips, and all of it on request. */
import { useMemo } from 'preact/hooks'
import { isMap, isScalar, isSeq, parseDocument } from 'yaml'

/** Longer metadata is shown only as text. */
const MAX_PARSED_CHARACTERS = 64 * 1024
const MAX_CHIPS = 12

/** The keys that have a text or a list of texts. Aliases are not expanded. */
function simpleValues(text: string): { key: string; values: string[] }[] {
  if (text.length > MAX_PARSED_CHARACTERS) return []
  const { contents, errors } = parseDocument(text, { schema: 'failsafe' })
  if (errors.length || !isMap(contents)) return []

  return contents.items.flatMap(({ key, value }) => {
    const items: unknown[] = isSeq(value) ? value.items : [value]
    const values = items.flatMap((item) => (isScalar(item) && item.source ? [item.source] : []))
    return isScalar(key) && values.length ? [{ key: String(key.value), values }] : []
  })
}

export function FrontMatter({ text }: { text: string }) {
  const entries = useMemo(() => simpleValues(text), [text])
  return (
    <div class="front-matter">
      <dl>
        {entries.map(({ key, values }) => (
          <div key={key}>
            <dt>{key}</dt>
            <dd>
              {values.slice(0, MAX_CHIPS).map((value) => (
                <span class="chip">{value}</span>
              ))}
              {values.length > MAX_CHIPS && `and ${values.length - MAX_CHIPS} more`}
            </dd>
          </div>
        ))}
      </dl>
      <details open={!entries.length}>
        <summary>All metadata</summary>
        <pre tabIndex={0}>{text}</pre>
      </details>
    </div>
  )
}
