/** Small parts that every view uses. */
import { IPFSError } from 'ipfs-kit-sdk'
import { Check, Copy, type LucideIcon, TriangleAlert } from 'lucide-preact'
import type { ComponentChildren } from 'preact'
import { useLayoutEffect, useRef, useState } from 'preact/hooks'
import { reason, short } from '../format'
import type { Query } from '../state/query'

export interface Parent {
  children?: ComponentChildren
}

type Tone = 'good' | 'busy' | 'warn' | 'bad' | 'plain'

const STATES: [Tone, string[]][] = [
  ['good', ['alive', 'pinned', 'completed', 'ok']],
  ['busy', ['running', 'assigned', 'copying', 'leader']],
  ['warn', ['suspect', 'draining', 'under-replicated', 'away', 'check']],
  ['bad', ['lost', 'failed', 'timed_out', 'unavailable', 'banned']],
]

export const toneOf = (state = '') => STATES.find(([, states]) => states.includes(state))?.[0] ?? 'plain'

export const Badge = ({ state }: { state: string }) => (
  <span class={`badge ${toneOf(state)}`}>{state.replace('_', ' ')}</span>
)

/** A view's heading; its children are the view's actions. */
export function Heading({ title, about, children }: Parent & { title: string; about?: ComponentChildren }) {
  useLayoutEffect(() => void (document.title = `${title} · ipfs-kit`), [title])
  return (
    <header class="heading">
      <div>
        <h1>{title}</h1>
        <div class="muted">{about}</div>
      </div>
      <div class="row">{children}</div>
    </header>
  )
}

export function Card({ title, aside, children }: Parent & { title?: string; aside?: ComponentChildren }) {
  return (
    <section class="card" aria-label={title}>
      {(title ?? aside) && (
        <header>
          {title && <h2>{title}</h2>}
          {aside}
        </header>
      )}
      {children}
    </section>
  )
}

export function Figure({ title, value, children }: Parent & { title: string; value: ComponentChildren }) {
  return (
    <div class="card figure" role="group" aria-label={title}>
      <span class="muted">{title}</span>
      <strong>{value}</strong>
      <small>{children}</small>
    </div>
  )
}

export function Notice({
  tone,
  title,
  icon: Icon = TriangleAlert,
  children,
}: Parent & { tone: Tone; title?: string; icon?: LucideIcon }) {
  return (
    <div class={`notice ${tone}`} role={tone === 'bad' ? 'alert' : 'status'}>
      <Icon />
      <div>
        {title && <strong>{title}</strong>}
        {children}
      </div>
    </div>
  )
}

export function Empty({ icon: Icon, title, children }: Parent & { icon: LucideIcon; title: string }) {
  return (
    <div class="empty">
      <Icon />
      <strong>{title}</strong>
      <div class="muted">{children}</div>
    </div>
  )
}

/** Shows that a query is loading or has failed, and its value. */
export function Loaded<T>({
  query: { data, error },
  children,
}: {
  query: Query<T>
  children: (data: T) => ComponentChildren
}) {
  const kind = error instanceof IPFSError && error.kind
  // The shell has a notice for a lost node.
  const isReported = kind === 'connection' && data !== undefined
  return (
    <>
      {!!error && !isReported && (
        <Notice tone="warn" title={reason(error)}>
          {kind !== 'invalid' && 'The page keeps trying.'}
        </Notice>
      )}
      {data !== undefined
        ? children(data)
        : !error && (
            <p class="loading" role="status">
              Loading…
            </p>
          )}
    </>
  )
}

export function Bar({ label, share, tone = 'good' }: { label: string; share: number; tone?: Tone }) {
  return <progress class={tone} aria-label={label} value={Math.min(share, 1) || 0} />
}

export function IconButton({ label, icon: Icon, onClick }: { label: string; icon: LucideIcon; onClick: () => void }) {
  return (
    <button type="button" class="icon" aria-label={label} title={label} onClick={onClick}>
      <Icon />
    </button>
  )
}

async function copy(text: string) {
  if (isSecureContext) return navigator.clipboard.writeText(text)
  // Pages on plain HTTP have no clipboard API.
  const fill = (event: ClipboardEvent) => {
    event.clipboardData?.setData('text/plain', text)
    event.preventDefault()
  }
  document.addEventListener('copy', fill, { once: true })
  document.execCommand('copy')
}

function CopyButton({ text, label }: { text: string; label: string }) {
  const [isCopied, setCopied] = useState(false)
  const confirm = () => {
    setCopied(true)
    setTimeout(setCopied, 1500, false)
  }
  return (
    <IconButton
      label={isCopied ? 'Copied' : label}
      icon={isCopied ? Check : Copy}
      onClick={() => void copy(text).then(confirm)}
    />
  )
}

/** A CID or another ID: shortened, and copied whole. */
export const Id = ({ id }: { id: string }) => (
  <span class="id">
    <code title={id}>{short(id)}</code>
    <CopyButton text={id} label={`Copy ${short(id)}`} />
  </span>
)

/** A command, some lines of code or a link to copy. */
export const Snippet = ({ text }: { text: string }) => (
  <div class="snippet">
    <code>{text}</code>
    <CopyButton text={text} label="Copy" />
  </div>
)

/** Links by their titles; `current` is one of the titles. */
export function Tabs({ links, current }: { links: Record<string, string>; current: string }) {
  return (
    <nav class="tabs" aria-label="Sections">
      {Object.entries(links).map(([title, href]) => (
        <a key={title} href={href} aria-current={title === current && 'page'}>
          {title}
        </a>
      ))}
    </nav>
  )
}

export function SearchBox({
  label,
  value = '',
  button = 'Search',
  onSubmit,
}: {
  label: string
  value?: string
  button?: string
  onSubmit: (text: string) => void
}) {
  const input = useRef<HTMLInputElement>(null)
  useLayoutEffect(() => void (input.current!.value = value), [value])
  const submit = (event: Event) => {
    event.preventDefault()
    onSubmit(input.current!.value.trim())
  }
  return (
    <form class="search" onSubmit={submit}>
      <input ref={input} type="search" aria-label={label} placeholder={label} autocapitalize="off" />
      <button>{button}</button>
    </form>
  )
}

/** Chooses one of `options`, which has a title for each value. */
export function Choice({
  label,
  value = '',
  options,
  onChange,
}: {
  label: string
  value?: string
  options: Record<string, string>
  onChange: (value: string) => void
}) {
  return (
    <select aria-label={label} value={value} onChange={(event) => onChange(event.currentTarget.value)}>
      {Object.entries(options).map(([value, title]) => (
        <option key={value} value={value}>
          {title}
        </option>
      ))}
    </select>
  )
}
