/** A Markdown file of a folder, rendered. */
import { Loaded } from '../parts/basics'
import { lazy } from '../parts/lazy'
import { useQuery } from '../state/query'
import { contentHref } from '../state/route'
import { useSession } from '../state/session'
import { NoGateway, below, useFolderLink } from '../views/files/links'
import { stat } from '../views/files/paths'
import { useRemoteFile } from './file'

export const Markdown = lazy(async () => (await import('./markdown')).Markdown)

interface Props {
  /** The CID of the folder. */
  folder: string
  name: string
  /** Where a link to a path below the folder leads; by default to the view Files. */
  hrefOf?: (path: string) => string
}

export function Readme({ folder, name, hrefOf = (path) => contentHref(`/ipfs/${folder}/${path}`) }: Props) {
  const { gateway } = useSession()
  const entry = useQuery((signal) => stat(`/ipfs/${folder}/${name}`, signal), [folder, name], { once: true })
  const link = useFolderLink(folder)

  if (!gateway) return <NoGateway path={`${folder}/${name}`} />
  return (
    <Loaded query={entry}>
      {({ size }) => (
        <Loaded query={link}>
          {(link) => <Content key={`${folder}/${name}`} {...{ folder, name, hrefOf, size, link }} />}
        </Loaded>
      )}
    </Loaded>
  )
}

function Content({ folder, name, hrefOf, size, link }: Required<Props> & { size: number; link: string }) {
  const file = useRemoteFile(folder, size, below(link, name))
  return <Markdown file={file} folder={{ hrefOf, sourceOf: (path) => below(link, path) }} />
}
