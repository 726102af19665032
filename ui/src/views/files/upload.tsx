/** Uploads into the files tree. They run one after another, and continue while the user is in other views. */
import type { Entry } from 'ipfs-kit-sdk'
import { FolderUp, Upload as UploadIcon, X } from 'lucide-preact'
import { useLayoutEffect, useState } from 'preact/hooks'
import { bytes, plural, reason } from '../../format'
import { Bar, Card, IconButton } from '../../parts/basics'
import { succeed } from '../../parts/dialog'
import { client } from '../../state/session'
import { Store, useStore } from '../../state/store'
import { join, namesIn } from './paths'

type Picked = Entry & { content?: File }

interface Upload {
  title: string
  sent: number
  total: number
  cancel: AbortController
  error?: string
}

const uploads = new Store<Upload[]>([])
let queue = Promise.resolve()

addEventListener('beforeunload', (event) => uploads.value.some(({ error }) => !error) && event.preventDefault())

const rootOf = ({ path }: Picked) => path.split('/', 1).join()

/** Nothing is replaced: a second `a.txt` becomes `a (2).txt`. */
function withFreeNames(entries: Picked[], taken: Set<string>): Picked[] {
  const names = new Map<string, string>()
  for (const root of new Set(entries.map(rootOf))) {
    let name = root
    for (let number = 2; taken.has(name); number++) name = root.replace(/(?<=.)(\.[^.]*)?$/, ` (${number})$1`)
    taken.add(name)
    names.set(root, name)
  }
  return entries.map((entry) => ({ ...entry, path: names.get(rootOf(entry)) + entry.path.slice(rootOf(entry).length) }))
}

function dismiss(upload: Upload) {
  upload.cancel.abort()
  uploads.set(uploads.value.filter((other) => other !== upload))
}

function upload(folder: string, pick: () => Picked[] | Promise<Picked[]>) {
  const state: Upload = { title: 'Waiting…', sent: 0, total: 0, cancel: new AbortController() }
  const update = (change: Partial<Upload>) => {
    Object.assign(state, change)
    uploads.set([...uploads.value])
  }
  uploads.set([...uploads.value, state])
  const send = async () => {
    const picked = await pick()
    const visible = picked.filter(({ path }) => !isHidden(path))
    const hidden = picked.find(({ path }) => isHidden(path))
    const entries = withFreeNames(visible, await namesIn(folder))
    const roots = [...new Set(entries.map(rootOf))]
    const total = entries.reduce((sum, { content }) => sum + (content?.size ?? 0), 0)
    update({ title: roots.length > 3 ? plural(roots.length, 'item') : roots.join(', '), total })
    // The files tree protects its content from garbage collection.
    await client.addAll(entries, {
      pin: false,
      'to-files': join(folder, ''),
      signal: state.cancel.signal,
      onProgress: (sent) => update({ sent: Math.min(sent, total) }),
    })
    dismiss(state)
    succeed(`Added ${state.title}${hidden ? `, without hidden entries such as ${hidden.path}` : ''}`)
  }
  queue = queue.then(send).catch((error) => update({ error: reason(error) }))
}

async function walk(entry: FileSystemEntry): Promise<Picked[]> {
  const path = entry.fullPath.slice(1)
  // `upload` only reports a hidden entry, so its content is not read.
  if (isHidden(path)) return [{ path }]
  if (entry.isFile)
    return [
      {
        path,
        content: await new Promise<File>((resolve, reject) => (entry as FileSystemFileEntry).file(resolve, reject)),
      },
    ]
  const reader = (entry as FileSystemDirectoryEntry).createReader()
  const found: Picked[][] = [[{ path }]]
  for (;;) {
    const batch = await new Promise<FileSystemEntry[]>((resolve, reject) => reader.readEntries(resolve, reject))
    if (!batch.length) return found.flat()
    found.push(...(await Promise.all(batch.map(walk))))
  }
}

/** As `add` does, folders leave out entries such as `.git` and `.env`. */
const isHidden = (path: string) => path.includes('/.')

export function UploadButtons({ folder }: { folder: string }) {
  const choose = (webkitdirectory: boolean) => {
    const input = Object.assign(document.createElement('input'), { type: 'file', multiple: true, webkitdirectory })
    input.onchange = () =>
      upload(folder, () =>
        [...(input.files ?? [])].map((content) => ({ path: content.webkitRelativePath || content.name, content })),
      )
    input.click()
  }
  return (
    <>
      <button onClick={() => choose(true)}>
        <FolderUp />
        Upload a folder
      </button>
      <button class="primary" onClick={() => choose(false)}>
        <UploadIcon />
        Upload files
      </button>
    </>
  )
}

/** Takes drops anywhere on the page. */
export function DropZone({ folder }: { folder: string }) {
  const [isOver, setOver] = useState(false)
  useLayoutEffect(() => {
    const listening = new AbortController()
    const handle = (event: DragEvent) => {
      if (!event.dataTransfer?.types.includes('Files')) return
      event.preventDefault()
      setOver(event.type === 'dragover' || !!event.relatedTarget)
      if (event.type !== 'drop') return
      // The items are gone after this handler.
      const entries = [...event.dataTransfer.items].flatMap((item) => item.webkitGetAsEntry() ?? [])
      upload(folder, async () => (await Promise.all(entries.map(walk))).flat())
    }
    for (const type of ['dragover', 'dragleave', 'drop'] as const)
      addEventListener(type, handle, { signal: listening.signal })
    return () => listening.abort()
  }, [folder])
  return (
    <div class={`drop ${isOver ? 'over' : ''}`}>
      <UploadIcon />
      Drop files and folders here to add them
    </div>
  )
}

export function Uploads() {
  const all = useStore(uploads)

  if (!all.length) return null
  return (
    <Card title="Uploads">
      {all.map((upload) => {
        const { title, sent, total, error } = upload
        return (
          <div key={upload} class="named">
            <div>
              <b>{title}</b>
              <Bar label={title} share={error ? 1 : sent / total} tone={error ? 'bad' : 'busy'} />
              <small role={error ? 'alert' : undefined}>{error ?? `${bytes(sent)} of ${bytes(total)}`}</small>
            </div>
            <IconButton label={error ? 'Dismiss' : 'Cancel the upload'} icon={X} onClick={() => dismiss(upload)} />
          </div>
        )
      })}
    </Card>
  )
}
