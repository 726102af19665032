/** Uploads into the files tree. They run one after another, and continue while the user is in other views. */
import { FolderUp, Upload as UploadIcon, X } from 'lucide-preact'
import { useLayoutEffect, useState } from 'preact/hooks'
import { bytes, count, plural, reason } from '../../format'
import { Bar, Card, IconButton } from '../../parts/basics'
import { succeed } from '../../parts/dialog'
import { client } from '../../state/session'
import { Store, useStore } from '../../state/store'
import { join, namesIn } from './paths'
import { type LeftOut, type Selected, type Source, fromChooser, fromDrop, select } from './selection'

const MAX_NAMED = 20

interface Upload {
  title: string
  sent: number
  total: number
  cancel: AbortController
  error?: string
  /** Set once the upload has ended, if it has left out entries. It then stays listed until it is dismissed. */
  leftOut?: LeftOut
}

const uploads = new Store<Upload[]>([])
let queue = Promise.resolve()

const isRunning = ({ error, leftOut }: Upload) => !error && !leftOut

addEventListener('beforeunload', (event) => uploads.value.some(isRunning) && event.preventDefault())

const rootOf = ({ path }: Selected) => path.split('/', 1).join()

/** Nothing is replaced: a second `a.txt` becomes `a (2).txt`. */
function withFreeNames(entries: Selected[], taken: Set<string>): Selected[] {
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

function upload(folder: string, sources: Source[]) {
  const state: Upload = { title: 'Waiting…', sent: 0, total: 0, cancel: new AbortController() }
  const update = (change: Partial<Upload>) => {
    Object.assign(state, change)
    uploads.set([...uploads.value])
  }
  uploads.set([...uploads.value, state])
  const send = async () => {
    const { entries: selected, leftOut } = await select(sources)
    const entries = withFreeNames(selected, await namesIn(folder))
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

    const omitted = leftOut.hidden.length + leftOut.ignored.length
    if (omitted) update({ leftOut })
    else dismiss(state)
    const without = omitted
      ? `, without ${plural(omitted, 'hidden or ignored entry', 'hidden or ignored entries')}`
      : ''
    succeed(`Added ${state.title}${without}`)
  }
  queue = queue.then(send).catch((error) => update({ error: reason(error) }))
}

export function UploadButtons({ folder }: { folder: string }) {
  const choose = (webkitdirectory: boolean) => {
    const input = Object.assign(document.createElement('input'), { type: 'file', multiple: true, webkitdirectory })
    input.onchange = () => upload(folder, fromChooser([...(input.files ?? [])]))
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
      upload(folder, entries.map(fromDrop))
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

function PathList({ label, paths }: { label: string; paths: string[] }) {
  if (!paths.length) return null

  const named = paths.toSorted().slice(0, MAX_NAMED).join(', ')
  const rest = paths.length > MAX_NAMED ? ` and ${count(paths.length - MAX_NAMED)} more` : ''
  return <p>{`${label}: ${named}${rest}`}</p>
}

export function Uploads() {
  const all = useStore(uploads)

  if (!all.length) return null
  return (
    <Card title="Uploads">
      {all.map((upload) => {
        const { title, sent, total, error, leftOut } = upload
        return (
          <div key={upload} class="named">
            <div>
              <b>{title}</b>
              {leftOut ? (
                <>
                  <PathList label="Left out as hidden" paths={leftOut.hidden} />
                  <PathList label="Left out by .ipfsignore" paths={leftOut.ignored} />
                </>
              ) : (
                <>
                  <Bar label={title} share={error ? 1 : sent / total} tone={error ? 'bad' : 'busy'} />
                  <small role={error ? 'alert' : undefined}>{error ?? `${bytes(sent)} of ${bytes(total)}`}</small>
                </>
              )}
            </div>
            <IconButton
              label={isRunning(upload) ? 'Cancel the upload' : 'Dismiss'}
              icon={X}
              onClick={() => dismiss(upload)}
            />
          </div>
        )
      })}
    </Card>
  )
}
