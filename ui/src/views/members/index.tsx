/** Members: their resources, and the actions on them. */
import { ArrowLeftRight, Pause, Play, Plus, Server, Trash2 } from 'lucide-preact'
import { Badge, Card, Empty, Heading, IconButton, Id, Loaded, SearchBox } from '../../parts/basics'
import { PagedTable } from '../../parts/table'
import { type Member, useLive } from '../../state/live'
import { type Params, go, href } from '../../state/route'
import { useSession } from '../../state/session'
import { MemberIcon } from '../overview/topology'
import { addMachine, changeRole, drain, remove, undrain } from './actions'
import { MemberPage } from './member'
import { NoCluster } from './no-cluster'
import { Disk, Load, Memory } from './resources'

export function Members({ params: { id, q = '' } }: { params: Params }) {
  const { role, can, canManage } = useSession()
  const { status, members } = useLive()
  if (id && role) return <MemberPage key={id} id={id} />

  const found = members.filter(({ name, peer, role, state, zone }) =>
    [name, peer, role, state, zone].join(' ').toLowerCase().includes(q.toLowerCase()),
  )
  return (
    <>
      <Heading
        title="Members"
        about={
          role && can('admin') && !canManage
            ? 'To change members, open the dashboard of a master.'
            : 'Masters coordinate, workers store and compute, leechers use the cluster.'
        }
      >
        {canManage && (
          <button class="primary" onClick={addMachine}>
            <Plus />
            Add a machine
          </button>
        )}
      </Heading>
      <Card
        aside={role && <SearchBox label="Name, role, state or zone" value={q} onSubmit={(q) => go('members', { q })} />}
      >
        {!role ? (
          <NoCluster />
        ) : (
          <Loaded query={status}>
            {() => (
              <PagedTable
                key={q}
                rows={found}
                rowKey={({ peer }) => peer}
                columns={{
                  Member: (member) => (
                    <div class="named">
                      <MemberIcon member={member} />
                      <div>
                        <a href={href('members', { id: member.peer })}>{member.name}</a>
                        <small>
                          <Id id={member.peer} />
                        </small>
                      </div>
                    </div>
                  ),
                  Role: ({ role, isLeader, zone }) => (
                    <>
                      {role}
                      <small>{[isLeader && 'leader', zone].filter(Boolean).join(' · ')}</small>
                    </>
                  ),
                  State: ({ state }) => state && <Badge state={state} />,
                  Tasks: ({ resources }) => resources?.tasks,
                  Load: ({ resources }) => resources && <Load resources={resources} />,
                  Memory: ({ resources }) => resources && <Memory resources={resources} />,
                  Disk: ({ resources }) => resources && <Disk resources={resources} />,
                  Actions: canManage && ((member) => <Actions member={member} />),
                }}
              >
                <Empty icon={Server} title="No member matches">
                  Clear the search to see all.
                </Empty>
              </PagedTable>
            )}
          </Loaded>
        )}
      </Card>
    </>
  )
}

function Actions({ member }: { member: Member }) {
  const { name, state } = member
  return (
    <>
      {state === 'draining' ? (
        <IconButton label={`Resume ${name}`} icon={Play} onClick={() => undrain(member)} />
      ) : (
        state && <IconButton label={`Drain ${name}`} icon={Pause} onClick={() => drain(member)} />
      )}
      <IconButton label={`Change the role of ${name}`} icon={ArrowLeftRight} onClick={() => changeRole(member)} />
      <IconButton label={`Remove ${name}`} icon={Trash2} onClick={() => remove(member)} />
    </>
  )
}
