/** Commands that reach the dashboard's node from any machine. */
import { shellWord } from '../format'
import { api, useSession } from '../state/session'

export const API_OPTION = `--api-url ${shellWord(api.url)}`

/** Shown only to a user who has signed in with a token. */
export function TokenNote({ scopes, variable = 'IPFS_KIT_API_TOKEN' }: { scopes: string[]; variable?: string }) {
  if (!useSession().tokenName) return null
  return (
    <small>
      Put a token with the {scopes.length > 1 ? 'scopes' : 'scope'} {scopes.join(' and ')} into <code>{variable}</code>.
    </small>
  )
}
