/** Loads a component's script when it is first shown. */
import type { FunctionComponent } from 'preact'
import { useLayoutEffect, useState } from 'preact/hooks'
import { Notice } from './basics'

/** `load` is an `import()` of the component's module, which the build turns into a script of its own. */
export function lazy<Props extends object>(load: () => Promise<FunctionComponent<Props>>): FunctionComponent<Props> {
  let Component: FunctionComponent<Props> | undefined

  return function Lazy(props: Props) {
    const [state, setState] = useState<'loading' | 'loaded' | 'failed'>('loading')
    useLayoutEffect(() => {
      if (Component) return
      load().then(
        (loaded) => {
          Component = loaded
          setState('loaded')
        },
        () => setState('failed'),
      )
    }, [])

    if (Component) return <Component {...props} />
    // A browser does not repeat a failed import.
    if (state === 'failed')
      return (
        <Notice tone="warn" title="This part of the dashboard could not be loaded">
          The node has stopped, or was upgraded. Reload the page.
        </Notice>
      )
    return (
      <p class="loading" role="status">
        Loading…
      </p>
    )
  }
}
