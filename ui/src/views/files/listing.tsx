/** A folder, page by page: as a list or a gallery, with its README below. */
import { type DirectoryEntry, IPFSError } from 'ipfs-kit-sdk'
import { BookOpen, File, Folder, FolderOpen, LayoutGrid, List } from 'lucide-preact'
import type { ComponentChildren } from 'preact'
import { useRef, useState } from 'preact/hooks'
import { bytes } from '../../format'
import { Empty, Id, Loaded, type Parent } from '../../parts/basics'
import { PAGE_ROWS, Pager, Table, usePages } from '../../parts/table'
import { Gallery } from '../../previews/gallery'
import { isPicture, isReadme } from '../../previews/kinds'
import { Readme } from '../../previews/readme'
import { useQuery } from '../../state/query'
import { api, client, useSession } from '../../state/session'

interface Page {
  entries: DirectoryEntry[]
  next?: number
}

interface Props extends Parent {
  cid: string
  /** The address of a path below the folder. */
  hrefOf: (path: string) => string
  actions?: (entry: DirectoryEntry) => ComponentChildren
}

/** Reads no further than one entry beyond the page. */
async function readPage(cid: string, first: number, signal: AbortSignal): Promise<Page> {
  const entries = []
  let index = 0
  for await (const entry of client.ls(cid, { signal })) {
    if (entries.length === PAGE_ROWS) return { entries, next: index }
    if (index++ >= first) entries.push(entry)
  }
  return { entries }
}

/** The name of the folder's README. If there are more pages, it is looked up by its usual name. */
async function findReadme(cid: string, first: Page, signal: AbortSignal): Promise<string | undefined> {
  const listed = first.entries.find(isReadme)
  if (listed || first.next === undefined) return listed?.name

  try {
    const { type } = await api.call('GET /api/v2/stat', { query: { arg: `/ipfs/${cid}/README.md` }, signal })
    return type === 'file' ? 'README.md' : undefined
  } catch (error) {
    if (error instanceof IPFSError && error.kind === 'not_found') return undefined
    throw error
  }
}

/** Its children explain an empty folder. Give it a `key` that changes with the folder's path. */
export function Listing({ cid, hrefOf, actions, children }: Props) {
  const { gateway } = useSession()
  const pages = usePages<number>()
  const page = useQuery((signal) => readPage(cid, pages.after ?? 0, signal), [cid, pages.after], { once: true })
  const next = page.data?.next

  // The first page decides the layout for all, until the user does.
  const first = useRef<Page>(undefined)
  if (page.data && !pages.after) first.current = page.data
  const entries = first.current?.entries ?? []
  const [wantsGallery, setWantsGallery] = useState<boolean>()
  const isGallery = !!gateway && (wantsGallery ?? 2 * entries.filter(isPicture).length > entries.length)
  const hasPictures = !!gateway && (isGallery || [...entries, ...(page.data?.entries ?? [])].some(isPicture))

  return (
    <>
      {hasPictures && (
        <div class="switch" role="group" aria-label="Layout">
          <button aria-pressed={isGallery} onClick={() => setWantsGallery(true)}>
            <LayoutGrid />
            Gallery
          </button>
          <button aria-pressed={!isGallery} onClick={() => setWantsGallery(false)}>
            <List />
            List
          </button>
        </div>
      )}
      {isGallery ? (
        <Gallery
          folder={cid}
          page={page}
          hrefOf={hrefOf}
          onPrevious={pages.after ? () => pages.setTrail(pages.trail.slice(0, -1)) : undefined}
          onNext={next ? () => pages.setTrail([...pages.trail, next]) : undefined}
        />
      ) : (
        <Loaded query={page}>
          {({ entries }) => (
            <Entries entries={entries} hrefOf={hrefOf} actions={actions}>
              {children}
            </Entries>
          )}
        </Loaded>
      )}
      <Pager pages={pages} next={next} />
      {page.data && !pages.after && <FolderReadme cid={cid} first={page.data} hrefOf={hrefOf} />}
    </>
  )
}

function Entries({ entries, hrefOf, actions, children }: Omit<Props, 'cid'> & { entries: DirectoryEntry[] }) {
  return (
    <Table
      rows={entries}
      rowKey={({ name }) => name}
      columns={{
        Name: ({ name, type }) => (
          <a class="named" href={hrefOf(name)}>
            {type === 'directory' ? <Folder class="folder" /> : <File />}
            {name}
          </a>
        ),
        CID: ({ cid }) => <Id id={cid} />,
        Size: ({ type, size }) => type === 'file' && bytes(size),
        Actions: actions ?? false,
      }}
    >
      <Empty icon={FolderOpen} title="This folder is empty">
        {children}
      </Empty>
    </Table>
  )
}

function FolderReadme({ cid, first, hrefOf }: Pick<Props, 'cid' | 'hrefOf'> & { first: Page }) {
  const { data: name } = useQuery((signal) => findReadme(cid, first, signal), [cid], { once: true })
  if (!name) return null
  return (
    <section class="readme" aria-label={name}>
      <div class="named muted">
        <BookOpen />
        {name}
      </div>
      <Readme folder={cid} name={name} hrefOf={hrefOf} />
    </section>
  )
}
