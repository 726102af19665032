/** The members in a ring around their leader. */
import { Cpu, Crown, Laptop, Server } from 'lucide-preact'
import { plural } from '../../format'
import { toneOf } from '../../parts/basics'
import type { Member } from '../../state/live'
import { href } from '../../state/route'

const MAX_IN_RING = 10

export function MemberIcon({ member: { role, state, isLeader } }: { member: Member }) {
  const Icon = isLeader ? Crown : role === 'master' ? Server : role === 'worker' ? Cpu : Laptop
  const tone = state === 'alive' && role === 'master' ? 'busy' : toneOf(state)
  return (
    <span class={`avatar ${tone} ${isLeader ? 'leader' : ''}`}>
      <Icon />
    </span>
  )
}

const isTroubled = ({ state = 'alive' }: Member) => state !== 'alive'

function caption(member: Member): string {
  const tasks = member.resources?.tasks
  const detail = isTroubled(member) ? member.state : tasks && plural(tasks, 'task')
  return [member.isLeader ? 'leader' : member.role, detail].filter(Boolean).join(' · ')
}

export function Topology({ members }: { members: Member[] }) {
  const others = members.filter(({ isLeader }) => !isLeader)
  const chosen = [...others].sort((a, b) => Number(isTroubled(b)) - Number(isTroubled(a))).slice(0, MAX_IN_RING)
  const ring = others.filter((member) => chosen.includes(member))
  const position = (member: Member) => {
    const angle = (2 * Math.PI * (ring.indexOf(member) - 0.5)) / ring.length
    const radius = member.isLeader ? 0 : 36
    return { left: `${50 + radius * Math.sin(angle)}%`, top: `${44 - radius * Math.cos(angle)}%` }
  }
  return (
    <>
      <div class="topology">
        <svg aria-hidden="true">
          {others.length < members.length &&
            ring.map((member) => {
              const { left, top } = position(member)
              return (
                <line
                  key={member.peer}
                  x1="50%"
                  y1="44%"
                  x2={left}
                  y2={top}
                  class={member.state !== 'alive' ? 'loose' : member.resources?.tasks ? 'working' : ''}
                />
              )
            })}
        </svg>
        {members
          .filter((member) => member.isLeader || ring.includes(member))
          .map((member) => (
            <a key={member.peer} href={href('members', { id: member.peer })} style={position(member)}>
              <MemberIcon member={member} />
              <b>{member.name}</b>
              <small>{caption(member)}</small>
            </a>
          ))}
      </div>
      {others.length > ring.length && (
        <a href={href('members')}>and {plural(others.length - ring.length, 'more member')}</a>
      )}
    </>
  )
}
