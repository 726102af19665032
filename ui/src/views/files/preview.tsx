/** Shows a file from the gateway's origin, where it cannot reach the API or the token. */
import type { DirectoryEntry } from 'ipfs-kit-sdk'
import { Download, ExternalLink, EyeOff } from 'lucide-preact'
import { bytes } from '../../format'
import { Empty, Loaded, Snippet } from '../../parts/basics'
import { useQuery } from '../../state/query'
import { useSession } from '../../state/session'
import { useGatewayPath } from './links'

const MAX_TEXT_BYTES = 64 * 1024

/** Follows a byte order mark; what is not UTF-8 is taken for Windows-1252. */
function decode(data: Uint8Array): string {
  const marked = { '255,254': 'utf-16le', '254,255': 'utf-16be' }[data.subarray(0, 2).join()]
  try {
    return new TextDecoder(marked, { fatal: true }).decode(data, { stream: data.length === MAX_TEXT_BYTES })
  } catch {
    return new TextDecoder('windows-1252').decode(data)
  }
}

async function readBeginning(link: string, size: number, signal: AbortSignal) {
  const headers: HeadersInit = size > MAX_TEXT_BYTES ? { range: `bytes=0-${MAX_TEXT_BYTES - 1}` } : {}
  const response = await fetch(link, { headers, signal }).catch(() => {
    throw new Error(`This browser cannot reach the gateway at ${new URL(link).origin}; see the setting gateway.address`)
  })
  if (!response.ok) throw new Error(`The gateway answered ${response.status}: ${await response.text()}`)
  return {
    type: response.headers.get('content-type') ?? '',
    text: decode(new Uint8Array(await response.arrayBuffer())),
  }
}

export function Preview({ entry }: { entry: DirectoryEntry }) {
  const { gateway } = useSession()
  const path = useGatewayPath(entry)
  if (!gateway)
    return (
      <Empty icon={EyeOff} title="Previews need the gateway">
        <p>Set gateway.address and restart the daemon, or fetch the file with:</p>
        <Snippet text={`ipfs-kit get ${entry.cid}`} />
      </Empty>
    )
  return <Loaded query={path}>{(path) => <Content entry={entry} link={gateway + path} />}</Loaded>
}

function Content({ entry, link }: { entry: DirectoryEntry; link: string }) {
  const query = useQuery((signal) => readBeginning(link, entry.size, signal), [link], { once: true })
  return (
    <div class="preview">
      <Loaded query={query}>
        {({ type, text }) => {
          if (type.startsWith('image/')) return <img src={link} alt={entry.name} />
          if (type.startsWith('video/')) return <video src={link} controls />
          if (type.startsWith('audio/')) return <audio src={link} controls />
          if (type.startsWith('text/html')) return <iframe src={link} title={entry.name} sandbox="" />
          if (text.includes('\0') || type === 'application/pdf')
            return (
              <Empty icon={EyeOff} title={`No preview for ${type}`}>
                Open or download it.
              </Empty>
            )
          return (
            <>
              <pre tabIndex={0}>{text}</pre>
              {entry.size > MAX_TEXT_BYTES && <small>The first {bytes(MAX_TEXT_BYTES)} are shown.</small>}
            </>
          )
        }}
      </Loaded>
      <div class="row">
        <a class="button" href={link} target="_blank" rel="noreferrer">
          <ExternalLink />
          Open in a new tab
        </a>
        <a class="button" href={`${link}&download=true`}>
          <Download />
          Download
        </a>
      </div>
    </div>
  )
}
