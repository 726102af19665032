/** A value outside of components, which they can watch. */
import { useLayoutEffect, useState } from 'preact/hooks'

export class Store<T> {
  readonly watchers = new Set<(value: T) => void>()

  constructor(public value: T) {}

  set(value: T) {
    this.value = value
    for (const watcher of this.watchers) watcher(value)
  }
}

export function useStore<T>(store: Store<T>): T {
  const [, setValue] = useState(store.value)
  useLayoutEffect(() => {
    store.watchers.add(setValue)
    setValue(store.value)
    return () => void store.watchers.delete(setValue)
  }, [store])
  return store.value
}
