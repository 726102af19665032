/** Lines that fetch a version from this node. */
import { useState } from 'preact/hooks'
import { shellWord } from '../../format'
import { Card, Snippet } from '../../parts/basics'
import { API_OPTION, TokenNote } from '../../parts/command'
import { useQuery } from '../../state/query'
import { api } from '../../state/session'
import { stat } from '../files/paths'
import { type Version, split } from './links'

const HUB = 'Hugging Face'

/** The names that `huggingface_hub` accepts. */
const isHubName = (name: string) => /^([\w.-]*\w\/)?[\w.-]{0,95}\w$/.test(name) && !/--|\.\.|\.git$/.test(name)

/** JSON's strings are Python's too. */
const pythonText = (text: string) => JSON.stringify(text)

/** `selector` is the version's number, or its id if another version has the same number. */
function linesFor({ reference }: Version, selector: string, isFolder: boolean): Record<string, string> {
  const { kind, name } = split(reference)
  const exact = `${name}@${selector}`
  const hubArguments = [
    pythonText(name),
    ...(kind === 'dataset' ? ['repo_type="dataset"'] : []),
    `revision=${pythonText(selector)}`,
    `endpoint=${pythonText(`${api.url}/hf`)}`,
  ]
  return {
    Shell: `ipfs-kit ${kind} pull ${shellWord(exact)} ${API_OPTION}`,
    Python: [
      'from ipfs_kit_sdk import IPFSClient',
      `client = IPFSClient(api_url=${pythonText(api.url)})`,
      `path = client.${kind}s.pull(${pythonText(exact)})`,
    ].join('\n'),
    ...(isFolder &&
      isHubName(name) && {
        [HUB]: `from huggingface_hub import snapshot_download\npath = snapshot_download(${hubArguments.join(', ')})`,
      }),
  }
}

export function Usage({ version, selector }: { version: Version; selector: string }) {
  const [chosen, choose] = useState('Shell')
  const root = useQuery((signal) => stat(`/ipfs/${version.cid}`, signal), [version.cid], { once: true })
  const lines = linesFor(version, selector, root.data?.type === 'directory')
  return (
    <Card
      title="Use this version"
      aside={
        <div class="switch">
          {Object.keys(lines).map((title) => (
            <button key={title} aria-pressed={title === chosen} onClick={() => choose(title)}>
              {title}
            </button>
          ))}
        </div>
      }
    >
      <Snippet text={lines[chosen] ?? ''} />
      <TokenNote scopes={['read']} variable={chosen === HUB ? 'HF_TOKEN' : undefined} />
    </Card>
  )
}
