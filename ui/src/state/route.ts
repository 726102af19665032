/** The view and its parameters, kept in the URL as `#/view?name=value`. */
import { Store, useStore } from './store'

export type Params = Record<string, string | undefined>

function read(): { view: string; params: Params } {
  const [view, ...query] = location.hash.slice(2).split('?')
  return { view: view ?? '', params: Object.fromEntries(new URLSearchParams(query.join('?'))) }
}

const route = new Store(read())
addEventListener('hashchange', () => route.set(read()))

export const useRoute = () => useStore(route)

export function href(view: string, params: Params = {}): string {
  const given = Object.entries(params).flatMap(([name, value]) => (value ? [[name, value]] : []))
  const query = new URLSearchParams(given).toString().replaceAll('%2F', '/')
  return `#/${view}${query && '?'}${query}`
}

export const go = (view: string, params?: Params) => location.assign(href(view, params))
export const contentHref = (cid: string, name?: string | null) =>
  href('files', { path: cid.startsWith('/') ? cid : `/ipfs/${cid}`, name: name ?? undefined })
