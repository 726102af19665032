/** The dashboard. `state/` reads the API, `parts/` has the shared components, and `views/` a folder or file for each view. */
import 'uplot/dist/uPlot.min.css'
import './styles/base.css'
import './styles/parts.css'
import './styles/views.css'
import './styles/previews.css'
import './styles/jobs.css'

import { render } from 'preact'
import { useState } from 'preact/hooks'
import { Loaded } from './parts/basics'
import { Shell } from './shell'
import { useQuery } from './state/query'
import { SessionContext, readSession } from './state/session'
import { SignIn } from './views/sign-in'

function App() {
  const [needsToken, setNeedsToken] = useState(false)
  const session = useQuery(readSession, [], { paused: needsToken })
  if (session.data === null) setNeedsToken(true)
  if (!session.data)
    return (
      <main class="entrance">
        <Loaded query={session}>{() => <SignIn />}</Loaded>
      </main>
    )
  return (
    <SessionContext.Provider value={session.data}>
      <Shell error={session.error} />
    </SessionContext.Provider>
  )
}

render(<App />, document.body)
