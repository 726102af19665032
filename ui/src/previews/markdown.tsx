/** Renders Markdown. Elements are built from the parser's tokens, so no text of the file becomes markup. */
import MarkdownIt, { type Token } from 'markdown-it'
import { ImageOff } from 'lucide-preact'
import { type ComponentChildren, Fragment, h } from 'preact'
import { useMemo } from 'preact/hooks'
import { bytes, count } from '../format'
import { lazy } from '../parts/lazy'
import { percentDecoded } from '../views/files/paths'
import { type RemoteFile, useReading } from './file'
import { Notes, Readable } from './notes'
import { TextReader } from './text'

const FrontMatter = lazy(async () => (await import('./front-matter')).FrontMatter)

const MAX_BYTES = 256 * 1024
const MAX_TOKENS = 100_000
/** A table of a few bytes can stand for many empty cells. */
const TOO_MANY_TOKENS = `It has more than ${count(MAX_TOKENS)} blocks and table cells. View it as text.`
const PLAIN_TAGS = new Set('p blockquote ul li em strong s hr thead tbody tr'.split(' '))

/** The addresses of a path below the file's folder. */
export interface Folder {
  /** In the dashboard, for links. */
  hrefOf: (path: string) => string
  /** At the gateway, for pictures. */
  sourceOf: (path: string) => string
}

// HTML is parsed to tell its comments from the text.
const parser = new MarkdownIt({ html: true, linkify: true })
parser.block.State = class extends parser.block.State {
  override push(type: string, tag: string, nesting: -1 | 0 | 1) {
    if (this.tokens.length >= MAX_TOKENS) throw new Error(TOO_MANY_TOKENS)
    return super.push(type, tag, nesting)
  }
}

interface Node {
  token: Token
  children: Node[]
}

/** Nests the tokens between each opening token and its closing one. */
function treeOf(tokens: Token[]): Node[] {
  const top: Node[] = []
  const open = [top]
  for (const token of tokens) {
    if (token.nesting < 0) {
      open.pop()
      continue
    }
    const node = { token, children: treeOf(token.children ?? []) }
    open.at(-1)?.push(node)
    if (token.nesting > 0) open.push(node.children)
  }
  return top
}

async function readDocument(file: RemoteFile, signal: AbortSignal) {
  const text = await new TextReader(file).read(MAX_BYTES, signal)
  if (text.includes('\0')) throw new Error('It is not text.')

  const [head = '', frontMatter] = /^---[ \t]*\n([^]*?\n)??---[ \t]*(?:\n|$)/.exec(text) ?? []
  return { frontMatter, nodes: treeOf(parser.parse(text.slice(head.length), {})) }
}

const textOf = ({ token, children }: Node): string => (children.length ? children.map(textOf).join('') : token.content)
const isOutside = (address: string) => /^(https?:\/\/|mailto:)/i.test(address)

/** The name by which a link finds a heading, as on GitHub. */
const anchorOf = (title: string) =>
  title
    .toLowerCase()
    .replace(/[^\p{L}\p{N} _-]/gu, '')
    .replaceAll(' ', '-')

/** The path below the folder that a relative address means. Nothing if it leaves the folder, or is not relative. */
function pathOf(address: string): string | undefined {
  if (/^([^/?#]*:|\/\/)/.test(address)) return undefined

  const names = []
  for (const name of percentDecoded(address.replace(/[?#].*/, '')).split('/')) {
    if (name === '..' && names.pop() === undefined) return undefined
    if (name && name !== '.' && name !== '..') names.push(name)
  }
  return names.join('/')
}

/** The address's fragment is the dashboard's route, so a link within the document scrolls by itself. */
function scrollToHeading(event: MouseEvent, anchor: string) {
  event.preventDefault()
  const article = (event.currentTarget as HTMLElement).closest('.markdown')
  article?.querySelector(`[data-anchor="${CSS.escape(anchor)}"]`)?.scrollIntoView()
}

function link(address: string, children: ComponentChildren, folder?: Folder) {
  if (isOutside(address))
    return (
      <a href={address} target="_blank" rel="noreferrer">
        {children}
      </a>
    )
  if (address.startsWith('#'))
    return (
      <a href={location.hash} onClick={(event) => scrollToHeading(event, anchorOf(percentDecoded(address)))}>
        {children}
      </a>
    )

  const path = pathOf(address)
  if (path === undefined || !folder) return <span title={`${address} is not in this folder`}>{children}</span>
  return <a href={folder.hrefOf(path)}>{children}</a>
}

function picture(address: string, description: string, folder?: Folder) {
  const path = pathOf(address)
  if (path && folder) return <img src={folder.sourceOf(path)} alt={description || path} loading="lazy" />
  return (
    <span class="chip unloaded" title={address.slice(0, 200)}>
      <ImageOff />
      {description || 'Picture'} (outside this folder, not loaded)
    </span>
  )
}

function elementsOf(nodes: Node[], folder?: Folder): ComponentChildren {
  // The levels of the headings above. The page has its own h1, and screen readers expect no level to be skipped.
  let outline: string[] = []

  function element(node: Node): ComponentChildren {
    const { type, tag, content, hidden } = node.token
    const attribute = (name: string) => String(node.token.attrGet(name) ?? '')
    const children = node.children.map(element)

    switch (type) {
      case 'heading_open':
        outline = [...outline.filter((above) => above < tag), tag]
        return h(`h${Math.min(outline.length + 1, 6)}`, { 'data-anchor': anchorOf(textOf(node)) }, children)
      case 'link_open':
        return link(attribute('href'), children, folder)
      case 'image':
        return picture(attribute('src'), textOf(node), folder)
      case 'ordered_list_open':
        return <ol start={Number(attribute('start') || 1)}>{children}</ol>
      case 'table_open':
        return (
          <div class="scrolls" tabIndex={0}>
            <table>{children}</table>
          </div>
        )
      case 'th_open':
      case 'td_open':
        return h(textOf(node) ? tag : 'td', { 'data-align': attribute('style').split(':')[1] }, children)
      case 'fence':
      case 'code_block':
        return <pre tabIndex={0}>{content}</pre>
      case 'code_inline':
        return <code>{content}</code>
      case 'html_block':
      case 'html_inline': {
        const source = content.replace(/<!--[^]*?(-->|$)/g, '').trim()
        if (/^<br\s*\/?>$/i.test(source)) return <br />
        return source && h(type === 'html_block' ? 'p' : 'span', { class: 'html' }, source)
      }
      case 'softbreak':
        return ' '
      case 'hardbreak':
        return <br />
      case 'text':
      case 'text_special':
        return content
      default:
        return PLAIN_TAGS.has(tag) && !hidden ? h(tag, null, children) : h(Fragment, null, children)
    }
  }

  return nodes.map(element)
}

/** The views above poll, so the elements are kept until the folder's addresses change. */
function Elements({ nodes, folder }: { nodes: Node[]; folder?: Folder }) {
  return useMemo(() => <>{elementsOf(nodes, folder)}</>, [nodes, folder?.hrefOf(''), folder?.sourceOf('')])
}

/** Without `folder`, relative links and pictures lead nowhere. */
export function Markdown({ file, folder }: { file: RemoteFile; folder?: Folder }) {
  const query = useReading((signal) => readDocument(file, signal))
  return (
    <Readable query={query} title="This file cannot be shown as Markdown">
      {({ frontMatter, nodes }) => (
        <div class="markdown">
          {frontMatter && <FrontMatter text={frontMatter} />}
          <Elements nodes={nodes} folder={folder} />
          <Notes notes={file.size > MAX_BYTES ? [`The first ${bytes(MAX_BYTES)} are shown.`] : []} />
        </div>
      )}
    </Readable>
  )
}
