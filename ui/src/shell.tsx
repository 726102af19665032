/** The navigation, and the notices that concern all views. */
import { IPFSError, type Schemas } from 'ipfs-kit-sdk'
import {
  Boxes,
  Compass,
  Folder,
  Globe,
  LayoutDashboard,
  LogOut,
  type LucideIcon,
  Menu,
  Pin,
  Search as SearchIcon,
  Server,
  SlidersHorizontal,
  SunMoon,
  Unplug,
  Workflow,
} from 'lucide-preact'
import type { FunctionComponent } from 'preact'
import { useLayoutEffect, useRef, useState } from 'preact/hooks'
import { Empty, Heading, IconButton, Notice } from './parts/basics'
import { Overlays } from './parts/dialog'
import { lazy } from './parts/lazy'
import { LiveContext, useLiveSource } from './state/live'
import { type Params, href, useRoute } from './state/route'
import { signOut, useSession } from './state/session'
import { Overview } from './views/overview'

const Files = lazy(async () => (await import('./views/files')).Files)
const Jobs = lazy(async () => (await import('./views/jobs')).Jobs)
const Members = lazy(async () => (await import('./views/members')).Members)
const Network = lazy(async () => (await import('./views/network')).Network)
const Pins = lazy(async () => (await import('./views/pins')).Pins)
const Registry = lazy(async () => (await import('./views/registry')).Registry)
const Search = lazy(async () => (await import('./views/search')).Search)
const Settings = lazy(async () => (await import('./views/settings')).Settings)

/** A token needs one of a view's scopes. */
const VIEWS: {
  title: string
  Icon: LucideIcon
  View: FunctionComponent<{ params: Params }>
  scopes: Schemas['Scope'][]
}[] = [
  { title: 'Overview', Icon: LayoutDashboard, View: Overview, scopes: ['read'] },
  { title: 'Members', Icon: Server, View: Members, scopes: ['read'] },
  { title: 'Files', Icon: Folder, View: Files, scopes: ['read'] },
  { title: 'Pins', Icon: Pin, View: Pins, scopes: ['read'] },
  { title: 'Jobs', Icon: Workflow, View: Jobs, scopes: ['read', 'tasks'] },
  { title: 'Registry', Icon: Boxes, View: Registry, scopes: ['read'] },
  { title: 'Search', Icon: SearchIcon, View: Search, scopes: ['read'] },
  { title: 'Network', Icon: Globe, View: Network, scopes: ['read'] },
  { title: 'Settings', Icon: SlidersHorizontal, View: Settings, scopes: ['admin'] },
]

const { style } = document.documentElement
style.colorScheme = localStorage.getItem('theme') ?? ''

/** Switching back to the system's theme follows the system again. */
function switchTheme() {
  const opposite = matchMedia('(prefers-color-scheme: dark)').matches ? 'light' : 'dark'
  style.colorScheme = style.colorScheme === opposite ? '' : opposite
  localStorage.setItem('theme', style.colorScheme)
}

/** `error` is why the session could not be read again. */
export function Shell({ error }: { error: unknown }) {
  const { can, role, tokenName } = useSession()
  const { view, params } = useRoute()
  const live = useLiveSource()
  const main = useRef<HTMLElement>(null)
  const menuButton = useRef<HTMLButtonElement>(null)
  const [isMenuOpen, setMenuOpen] = useState(false)
  const offered = VIEWS.filter(({ scopes }) => scopes.some(can))
  const current = offered.find(({ title }) => !view || title.toLowerCase() === view)
  const isDisconnected = !!error && !(error instanceof IPFSError && error.kind === 'busy')
  useLayoutEffect(() => {
    main.current?.focus({ preventScroll: true })
    scrollTo(0, 0)
  }, [view, params.id, params.task, params.path, params.cid, params.name])

  // On a narrow screen the navigation is a menu.
  useLayoutEffect(() => setMenuOpen(false), [params])
  const closeOnEscape = ({ key }: KeyboardEvent) => {
    if (key !== 'Escape' || !isMenuOpen) return
    setMenuOpen(false)
    menuButton.current?.focus()
  }

  return (
    <LiveContext.Provider value={{ ...live, isDisconnected }}>
      <header class="sidebar" onKeyDown={closeOnEscape}>
        <a class="brand" href="#/">
          <img src="icon.svg" alt="" />
          ipfs-kit
        </a>
        <button ref={menuButton} class="menu" aria-expanded={isMenuOpen} onClick={() => setMenuOpen(!isMenuOpen)}>
          <Menu />
          Menu
        </button>
        <nav aria-label="Views" onClick={() => setMenuOpen(false)}>
          {offered.map(({ title, Icon }) => (
            <a key={title} href={href(title.toLowerCase())} aria-current={title === current?.title && 'page'}>
              <Icon />
              {title}
            </a>
          ))}
        </nav>
        <div class="identity">
          <i class={isDisconnected ? 'bad' : 'good'} />
          <div>
            <b>{live.cluster ? live.nameOf(live.cluster.me.peer) : location.hostname}</b>
            <small>{role ?? 'lone peer'}</small>
            {tokenName && <small>as {tokenName}</small>}
          </div>
          <IconButton label="Switch theme" icon={SunMoon} onClick={switchTheme} />
          {tokenName && <IconButton label="Sign out" icon={LogOut} onClick={signOut} />}
        </div>
      </header>
      <main ref={main} tabIndex={-1}>
        {isDisconnected && (
          <Notice tone="bad" icon={Unplug} title="The node does not answer">
            What you see may be out of date. Start it with <code>ipfs-kit daemon</code>, or open the dashboard of
            another member. The page reconnects by itself.
          </Notice>
        )}
        {!isDisconnected && live.hasNoLeader && (
          <Notice tone="bad" title="The cluster has no leader">
            Pins, jobs and settings cannot change until more than half of the masters run and reach each other. Start
            the missing masters. Stored content is still served.
          </Notice>
        )}
        {current ? (
          <current.View params={params} />
        ) : (
          <>
            <Heading title="Not available" />
            <Empty icon={Compass} title="This view does not exist, or your token does not allow it">
              Most views need the scope read; Settings needs admin.
            </Empty>
          </>
        )}
        <Overlays />
      </main>
    </LiveContext.Provider>
  )
}
