/** Reads from the API, and again after events, after the user's actions and at an interval. */
import { useLayoutEffect, useState } from 'preact/hooks'
import { Store, useStore } from './store'

/** For values whose changes have no events. */
const POLL_MS = 700
const POLL_WITH_EVENTS_MS = 3000
/** The least pause between two reads, however many events arrive. */
const REST_MS = 250

const listeners = new Set<(type?: string) => void>()

/** Repeats the queries that wait for events of this type, or all. */
export function refresh(type?: string) {
  for (const listener of listeners) listener(type)
}

/** A hidden tab sends nothing: all tabs share a browser's six connections to the node. */
const visible = new Store(!document.hidden)
document.addEventListener('visibilitychange', () => visible.set(!document.hidden))

/** Runs `task` while the tab is visible, anew when `inputs` change. It handles its own errors. */
export function useWhileVisible(task: (signal: AbortSignal) => Promise<void>, inputs: unknown[]) {
  const isVisible = useStore(visible)
  useLayoutEffect(() => {
    const ending = new AbortController()
    if (isVisible) void task(ending.signal)
    return () => ending.abort()
  }, [isVisible, ...inputs])
}

export const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))

/** After a failure, `data` is the last value that was read. */
export interface Query<T> {
  data?: T
  error?: unknown
}

interface Options {
  /** The types of the events that outdate the value. */
  on?: RegExp
  everyMs?: number
  /** For a value that cannot change. */
  once?: boolean
  paused?: boolean
}

export function useQuery<T>(
  read: (signal: AbortSignal) => Promise<T>,
  inputs: unknown[] = [],
  options: Options = {},
): Query<T> {
  const { on, everyMs = on ? POLL_WITH_EVENTS_MS : POLL_MS, once, paused } = options
  const key = JSON.stringify(inputs)
  const [state, setState] = useState<Query<T> & { key: string }>({ key })
  useWhileVisible(
    async (signal) => {
      let outdate = () => {}
      const listener = (type?: string) => void ((!type || on?.test(type)) && outdate())
      listeners.add(listener)
      while (!paused && !signal.aborted) {
        const outdated = new Promise<void>((resolve) => (outdate = resolve))
        const began = performance.now()
        const result: Query<T> = await read(signal).then(
          (data) => ({ data }),
          (error: unknown) => ({ error }),
        )
        if (signal.aborted) break
        setState((last) => ({ key, data: last.key === key ? last.data : undefined, ...result }))
        if (once && !result.error) break
        // A read that is hard work for the node is repeated less often.
        const pause = result.error ? 2 * POLL_MS : Math.max(everyMs, 2 * (performance.now() - began))
        await Promise.all([sleep(REST_MS), Promise.race([outdated, sleep(pause)])])
      }
      listeners.delete(listener)
    },
    [key, paused, once],
  )
  return state.key === key ? state : {}
}
