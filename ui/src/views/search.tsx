/** Search: queries of the metadata records. A click on a tag or a type narrows the query. */
import type { Schemas } from 'ipfs-kit-sdk'
import { SearchX } from 'lucide-preact'
import { bytes, count, date, sentence, short } from '../format'
import { Card, Choice, Empty, Heading, Loaded, SearchBox } from '../parts/basics'
import { PAGE_ROWS, Pager, Table, usePages } from '../parts/table'
import { useQuery } from '../state/query'
import { type Params, contentHref, go, href } from '../state/route'
import { api } from '../state/session'
import { type Kind, readLog, valuesOf, versionHref } from './registry/links'

const ORDERS = { newest: 'Newest first', oldest: 'Oldest first', name: 'By name', largest: 'Largest first' }
const REGISTRY_TYPES = 'application/vnd.ipfs-kit.'
/** The API's limit. */
const MAX_RECORDS = 10_000

function narrowed(q: string, field: string, value: string): string {
  // Conditions have no escapes: a wildcard stands for a quote that cannot be written.
  const quoted = !value.includes('"') ? `"${value}"` : `'${value.replaceAll("'", '*')}'`
  const condition = `${field}=${/^[\w/.+-]+$/.test(value) ? value : quoted}`
  if (/\b(or|not)\b/i.test(q)) return `(${q}) ${condition}`
  return ` ${q} `.includes(` ${condition} `) ? q : `${q} ${condition}`.trim()
}

function registryTypeOf({ type }: Schemas['MetaRecord']) {
  const [, kind, alias] = /^application\/vnd\.ipfs-kit\.(dataset|model)(-alias)?$/.exec(type ?? '') ?? []
  return { kind: kind as Kind | undefined, isOfAlias: !!alias }
}

/** The numbers of the versions that these records move aliases to, by their ids. A record has only the id. */
function useTargetNumbers(records: Schemas['MetaRecord'][] = []) {
  const moves = records.flatMap((record) => {
    const { kind, isOfAlias } = registryTypeOf(record)
    const target = isOfAlias && valuesOf(record.properties).get('target')
    return kind && record.name && target ? [{ kind, name: record.name, target }] : []
  })
  const read = async (signal: AbortSignal) => {
    const numbers = new Map<string, number>()
    for (const { kind, name } of new Map(moves.map((move) => [`${move.kind}:${move.name}`, move])).values()) {
      // The name may have been removed, and its rows do without numbers.
      const log = await readLog(kind, name, signal).catch(() => undefined)
      for (const { id, version } of log?.versions ?? []) numbers.set(id, version)
    }
    return numbers
  }
  return useQuery(read, [moves], { once: true }).data
}

/** The record of a version or of an alias's move leads to that version, any other to its content. */
function RecordName({ record, numbers }: { record: Schemas['MetaRecord']; numbers?: Map<string, number> }) {
  const { cid, name, title, description, properties } = record
  const { kind, isOfAlias } = registryTypeOf(record)
  const link = (address: string, text: string, note?: string | null) => (
    <>
      <a href={address}>{text}</a>
      <small>{note}</small>
    </>
  )
  if (!kind || !name) return link(contentHref(cid, name), title || name || short(cid), description ?? (title && name))

  const values = valuesOf(properties)
  const reference = `${kind}:${name}`
  if (!isOfAlias) {
    const numbered = values.has('version') ? `${name}@${values.get('version')}` : name
    return link(versionHref(reference, cid), title || numbered, description ?? (title && numbered))
  }

  const alias = `The alias ${values.get('alias')}`
  const target = values.get('target')
  if (!target) return link(href('registry', { kind, name }), name, `${alias} was removed`)

  const number = numbers?.get(String(target))
  return link(
    versionHref(reference, String(target)),
    number ? `${name}@${number}` : name,
    `${alias} was moved to this version`,
  )
}

export function Search({ params: { q = '', order } }: { params: Params }) {
  const pages = usePages<number>(q, order)
  const first = pages.after ?? 0
  const end = first + PAGE_ROWS
  const query = useQuery(
    (signal) =>
      api.call('GET /api/v2/meta/query', {
        query: { q, order: order ?? 'newest', limit: Math.min(end + 1, MAX_RECORDS) },
        signal,
      }),
    [q, order, end],
  )
  const numbers = useTargetNumbers(query.data?.records.slice(first, end))
  const chip = (field: string, value: string) => (
    <a key={value} class="chip" href={href('search', { q: narrowed(q, field, value), order })}>
      {field === 'type' ? value.replace(REGISTRY_TYPES, '') : value}
    </a>
  )
  return (
    <>
      <Heading
        title="Search"
        about={
          <>
            By words, or by conditions such as <code>tag=report type=image/* size&gt;10MiB time&gt;7d</code>
          </>
        }
      />
      <Card
        aside={
          <>
            <SearchBox label="Words and conditions" value={q} onSubmit={(q) => go('search', { q, order })} />
            <Choice
              label="Order"
              value={order ?? 'newest'}
              options={ORDERS}
              onChange={(order) => go('search', { q, order })}
            />
          </>
        }
      >
        <Loaded query={query}>
          {({ records, hints }) => (
            <Table
              rows={records.slice(first, end)}
              rowKey={({ cid, author }) => `${cid} ${author}`}
              columns={{
                Name: (record) => <RecordName record={record} numbers={numbers} />,
                Tags: ({ tags }) => tags.map((tag) => chip('tag', tag)),
                Type: ({ type }) => type && chip('type', type),
                Size: ({ size }) => size !== null && bytes(size),
                Written: ({ time }) => time && date(time),
              }}
            >
              {q ? (
                <Empty icon={SearchX} title="Nothing matches">
                  {hints.map(sentence).join('. ') || 'Try fewer conditions.'}
                </Empty>
              ) : (
                <Empty icon={SearchX} title="No metadata yet">
                  Open something in <a href={href('files')}>Files</a> and tag it, or use <code>ipfs-kit meta put</code>.
                </Empty>
              )}
            </Table>
          )}
        </Loaded>
        {end >= MAX_RECORDS && <small>Only the first {count(MAX_RECORDS)} records are shown; add a condition.</small>}
        <Pager pages={pages} next={query.data?.records[end] && end} />
      </Card>
    </>
  )
}
