/** Asks for a token. */
import { Notice, Snippet } from '../parts/basics'
import { Field, useForm } from '../parts/dialog'
import { hasToken, signIn } from '../state/session'

export function SignIn() {
  const { isBusy, error, onSubmit } = useForm((values) => signIn(values('token')))
  const problem = error ?? (hasToken && 'Your token has expired or was revoked.')
  return (
    <form class="card" onSubmit={onSubmit}>
      <h1 class="brand">
        <img src="icon.svg" alt="" />
        Sign in to ipfs-kit
      </h1>
      {problem && <Notice tone="bad">{problem}</Notice>}
      {!isSecureContext && (
        <Notice tone="warn">This connection is not encrypted, so others on the network can read the token.</Notice>
      )}
      <Field name="token" label="API token" type="password" hint="It is kept until you close this tab." required />
      <button class="primary" aria-disabled={isBusy}>
        Sign in
      </button>
      <p class="muted">To create one, run this on the node’s machine:</p>
      <Snippet text="ipfs-kit auth create dashboard --scope admin --ttl 12h" />
    </form>
  )
}
