/** The content of a CID to look at, for views other than Files. */
import { bytes } from '../../format'
import { Id, Loaded } from '../../parts/basics'
import { useQuery } from '../../state/query'
import { Listing } from './listing'
import { stat } from './paths'
import { Preview } from './preview'

interface Props {
  /** A folder or a file. */
  cid: string
  /** What `cid` is called in the path, and in a download if it is a file. */
  name: string
  /** Such as `train/a.csv`; empty for `cid` itself. */
  path: string
  /** The address that shows another such path. */
  hrefOf: (path: string) => string
}

export function FileBrowser({ cid, name, path, hrefOf }: Props) {
  const names = path.split('/').filter(Boolean)
  const pathOf = (names: string[]) => ['/ipfs', cid, ...names].join('/')
  const hrefBelow = (names: string[]) => (path: string) => hrefOf([...names, path].filter(Boolean).join('/'))

  const key = pathOf(names)
  const query = useQuery((signal) => stat(key, signal), [key], { once: true })
  const parentNames = names.slice(0, -1)
  const parent = names.length ? { path: pathOf(parentNames), hrefOf: hrefBelow(parentNames) } : undefined

  return (
    <div class="browser">
      <div>
        <nav class="crumbs" aria-label="Path">
          {[name, ...names].map((name, depth) => (
            <a key={depth} href={hrefOf(names.slice(0, depth).join('/'))}>
              {name}
            </a>
          ))}
        </nav>
        {query.data && (
          <small>
            {bytes(query.data.size)} · <Id id={query.data.cid} />
          </small>
        )}
      </div>
      <Loaded query={query}>
        {(entry) =>
          entry.type === 'directory' ? (
            <Listing key={key} cid={entry.cid} hrefOf={hrefBelow(names)} />
          ) : (
            <Preview key={key} entry={names.length ? entry : { ...entry, name }} parent={parent} />
          )
        }
      </Loaded>
    </div>
  )
}
