/** Shows a file. Its bytes come from the gateway's origin, and are never run. `previews/` has a reader for each kind. */
import type { DirectoryEntry } from 'ipfs-kit-sdk'
import { Download, ExternalLink, EyeOff } from 'lucide-preact'
import { useState } from 'preact/hooks'
import { bytes } from '../../format'
import { Choice, Empty, Loaded } from '../../parts/basics'
import { lazy } from '../../parts/lazy'
import { type RemoteFile, useRemoteFile } from '../../previews/file'
import { Picture } from '../../previews/gallery'
import { type Kind, TEXT_KINDS, kindOf } from '../../previews/kinds'
import { Markdown } from '../../previews/readme'
import { TextReader } from '../../previews/text'
import { useQuery } from '../../state/query'
import { useSession } from '../../state/session'
import { NoGateway, below, useEntryLink, useFolderLink } from './links'
import { stat } from './paths'

const CsvTable = lazy(async () => (await import('../../previews/csv')).CsvTable)
const JsonLinesTable = lazy(async () => (await import('../../previews/jsonl')).JsonLinesTable)
const ParquetTable = lazy(async () => (await import('../../previews/parquet')).ParquetTable)
const Tensors = lazy(async () => (await import('../../previews/safetensors')).Tensors)

const MAX_TEXT_BYTES = 64 * 1024

/** The folder that holds a file, for the links and pictures of Markdown. */
interface ParentFolder {
  path: string
  hrefOf: (path: string) => string
}

interface Props {
  entry: DirectoryEntry
  parent?: ParentFolder
}

async function readBeginning(file: RemoteFile, name: string, signal: AbortSignal) {
  const { data, type } = await file.readWithType(0, MAX_TEXT_BYTES, signal)
  const text = new TextReader(file).decode(data)
  return { type, text, kind: kindOf(name, type, data, text) }
}

/** Give it a `key` that changes with the file. */
export function Preview({ entry, parent }: Props) {
  const { gateway } = useSession()
  const link = useEntryLink(entry)
  if (!gateway) return <NoGateway path={entry.cid} />
  return <Loaded query={link}>{(link) => <Content entry={entry} parent={parent} link={link} />}</Loaded>
}

function Content({ entry, parent, link }: Props & { link: string }) {
  const file = useRemoteFile(entry.cid, entry.size, link)
  const beginning = useQuery((signal) => readBeginning(file, entry.name, signal), [], { once: true })
  const [chosen, setChosen] = useState<Kind>()
  const kind = chosen ?? beginning.data?.kind

  function body({ type, text }: { type: string; text: string }) {
    if (kind === 'csv') return <CsvTable file={file} />
    if (kind === 'jsonl') return <JsonLinesTable file={file} />
    if (kind === 'parquet') return <ParquetTable file={file} />
    if (kind === 'safetensors') return <Tensors file={file} />
    if (kind === 'markdown') return parent ? <MarkdownInFolder file={file} parent={parent} /> : <Markdown file={file} />
    if (kind === 'image') return <Picture source={link} alt={entry.name} />
    if (kind === 'video') return <video src={link} controls />
    if (kind === 'audio') return <audio src={link} controls />
    if (kind === 'other')
      return (
        <Empty icon={EyeOff} title={`No preview for ${type}`}>
          Open or download it.
        </Empty>
      )
    return (
      <>
        <pre tabIndex={0}>{text}</pre>
        {entry.size > MAX_TEXT_BYTES && <small>The first {bytes(MAX_TEXT_BYTES)} are shown.</small>}
        {type.startsWith('text/html') && (
          <small>This is the page’s source, since a page can load from other sites. A new tab shows the page.</small>
        )}
      </>
    )
  }

  return (
    <div class="preview">
      <div class="row">
        {kind && kind in TEXT_KINDS && (
          <Choice label="View as" value={kind} options={TEXT_KINDS} onChange={(kind) => setChosen(kind as Kind)} />
        )}
        <a class="button" href={link} target="_blank" rel="noreferrer">
          <ExternalLink />
          Open in a new tab
        </a>
        <a class="button" href={`${link}&download=true`}>
          <Download />
          Download
        </a>
      </div>
      <Loaded query={beginning}>{body}</Loaded>
    </div>
  )
}

function MarkdownInFolder({ file, parent: { path, hrefOf } }: { file: RemoteFile; parent: ParentFolder }) {
  const folder = useQuery((signal) => stat(path, signal), [path], { once: true })
  const link = useFolderLink(folder.data?.cid)
  return (
    <Loaded query={folder.data ? link : { error: folder.error }}>
      {(link) => <Markdown file={file} folder={{ hrefOf, sourceOf: (path) => below(link, path) }} />}
    </Loaded>
  )
}
