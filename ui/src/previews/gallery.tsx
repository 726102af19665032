/** A page of a folder as tiles, and one of its pictures at full size. */
import type { DirectoryEntry } from 'ipfs-kit-sdk'
import { ChevronLeft, ChevronRight, File, Folder, Image, ImageOff, X } from 'lucide-preact'
import { useLayoutEffect, useRef, useState } from 'preact/hooks'
import { bytes } from '../format'
import { IconButton, Loaded } from '../parts/basics'
import type { Query } from '../state/query'
import { below, useFolderLink } from '../views/files/links'
import { isPicture } from './kinds'

/** There are no thumbnails: a tile loads the picture itself. */
const MAX_TILE_BYTES = 8 * 1024 * 1024

interface Props {
  /** The CID of the folder. */
  folder: string
  page: Query<{ entries: DirectoryEntry[] }>
  hrefOf: (name: string) => string
  /** They turn the page, if there is another. */
  onPrevious?: () => void
  onNext?: () => void
}

export function Gallery({ folder, page, hrefOf, onPrevious, onNext }: Props) {
  const link = useFolderLink(folder)
  // The index of the enlarged picture among those of the page; -1 is the last.
  const [enlarged, setEnlarged] = useState<number>()
  const pictures = page.data?.entries.filter(isPicture) ?? []

  function step(by: 1 | -1) {
    if (!page.data || enlarged === undefined) return undefined
    const index = (enlarged < 0 ? pictures.length - 1 : enlarged) + by
    if (pictures[index]) return () => setEnlarged(index)

    const turn = by > 0 ? onNext : onPrevious
    if (!turn) return undefined
    return () => {
      turn()
      setEnlarged(by > 0 ? 0 : -1)
    }
  }

  const tile = (entry: DirectoryEntry, link: string) =>
    isPicture(entry) ? (
      <button title={entry.name} onClick={() => setEnlarged(pictures.indexOf(entry))}>
        {entry.size > MAX_TILE_BYTES ? (
          <span class="blank">
            <Image />
            {bytes(entry.size)}: open to load
          </span>
        ) : (
          <Picture source={below(link, entry.name)} alt="" />
        )}
        <span class="name">{entry.name}</span>
      </button>
    ) : (
      <a title={entry.name} href={hrefOf(entry.name)}>
        <span class="blank">{entry.type === 'directory' ? <Folder class="folder" /> : <File />}</span>
        <span class="name">{entry.name}</span>
      </a>
    )

  return (
    <Loaded query={link}>
      {(link) => (
        <>
          <Loaded query={page}>
            {({ entries }) => (
              <ul class="gallery">
                {entries.map((entry) => (
                  <li key={entry.name}>{tile(entry, link)}</li>
                ))}
              </ul>
            )}
          </Loaded>
          {enlarged !== undefined && (
            <Viewer
              picture={pictures.at(enlarged)}
              isLoading={!page.data}
              link={link}
              hrefOf={hrefOf}
              onPrevious={step(-1)}
              onNext={step(1)}
              onClose={() => setEnlarged(undefined)}
            />
          )}
        </>
      )}
    </Loaded>
  )
}

export function Picture({ source, alt }: { source: string; alt: string }) {
  const [failed, setFailed] = useState<string>()
  if (failed === source)
    return (
      <span class="blank">
        <ImageOff />
        Damaged or unavailable
      </span>
    )
  return <img src={source} alt={alt} loading="lazy" decoding="async" onError={() => setFailed(source)} />
}

interface ViewerProps extends Pick<Props, 'hrefOf' | 'onPrevious' | 'onNext'> {
  picture?: DirectoryEntry
  isLoading: boolean
  link: string
  onClose: () => void
}

function Viewer({ picture, isLoading, link, hrefOf, onPrevious, onNext, onClose }: ViewerProps) {
  const dialog = useRef<HTMLDialogElement>(null)
  useLayoutEffect(() => dialog.current?.showModal(), [])

  const onKeyDown = ({ key }: KeyboardEvent) => {
    if (key === 'ArrowLeft') onPrevious?.()
    if (key === 'ArrowRight') onNext?.()
  }

  // A disabled button would lose the focus, and the dialog the arrow keys.
  return (
    <dialog ref={dialog} class="viewer" aria-label="Picture" onClose={onClose} onKeyDown={onKeyDown}>
      <div class="row">
        <div aria-live="polite">
          {picture && <a href={hrefOf(picture.name)}>{picture.name}</a>}
          {picture && <small>{bytes(picture.size)}</small>}
        </div>
        <IconButton label="Close" icon={X} onClick={() => dialog.current?.close()} />
      </div>
      <div class="stage">
        {picture && <Picture key={picture.name} source={below(link, picture.name)} alt={picture.name} />}
        {!picture && <p class="muted">{isLoading ? 'Loading…' : 'This page of the folder has no pictures.'}</p>}
      </div>
      <div class="row">
        <button aria-disabled={!onPrevious} onClick={onPrevious}>
          <ChevronLeft />
          Previous picture
        </button>
        <button aria-disabled={!onNext} onClick={onNext} autofocus>
          Next picture
          <ChevronRight />
        </button>
      </div>
    </dialog>
  )
}
