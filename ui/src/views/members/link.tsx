/** A member's name, which leads to its page. */
import { useLive } from '../../state/live'
import { href } from '../../state/route'
import { useSession } from '../../state/session'

export function MemberLink({ peer }: { peer: string }) {
  const { can, role } = useSession()
  const { nameOf } = useLive()
  if (!role) return <>this node</>
  return can('read') ? <a href={href('members', { id: peer })}>{nameOf(peer)}</a> : <>{nameOf(peer)}</>
}
