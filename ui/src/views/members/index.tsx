/** Members: their resources, and the actions on them. */
import { ArrowLeftRight, Pause, Play, Plus, Server, Trash2 } from 'lucide-preact'
import { bytes, count, plural, span } from '../../format'
import { Badge, Bar, Card, Empty, Heading, IconButton, Id, Loaded, SearchBox } from '../../parts/basics'
import { Sparkline } from '../../parts/chart'
import { PagedTable } from '../../parts/table'
import { type Member, type Resources, useLive } from '../../state/live'
import { type Params, go } from '../../state/route'
import { useSession } from '../../state/session'
import { MemberIcon } from '../overview/topology'
import { addMachine, changeRole, createCluster, drain, remove, undrain } from './actions'

export function NoCluster() {
  return (
    <Empty icon={Server} title="This node is in no cluster">
      <p>A cluster keeps copies of your content on several machines, and runs jobs on all of them.</p>
      {useSession().can('admin') && (
        <button class="primary" onClick={createCluster}>
          Create a cluster
        </button>
      )}
    </Empty>
  )
}

export function Members({ params: { q = '' } }: { params: Params }) {
  const { role, can, canManage } = useSession()
  const { status, members, loads } = useLive()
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
                        <b>{member.name}</b>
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
                  Load: ({ peer, resources }) =>
                    resources && (
                      <>
                        <Sparkline label="Recent load" values={loads.get(peer) ?? []} />
                        <small>
                          {count(resources.load)} on {plural(resources.cores, 'core')}
                        </small>
                      </>
                    ),
                  Memory: ({ resources }) =>
                    resources && (
                      <Usage label="Memory in use" free={resources.memory_free} total={resources.memory_total} />
                    ),
                  Disk: ({ resources }) =>
                    resources && (
                      <>
                        <Usage label="Disk in use" free={resources.disk_free} total={resources.disk_total} />
                        <small>{diskTrend(resources)}</small>
                      </>
                    ),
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

function Usage({ label, free, total }: { label: string; free: number; total: number }) {
  const share = 1 - free / total
  return (
    <>
      <Bar label={label} share={share} tone={share > 0.9 ? 'bad' : 'good'} />
      <small>
        {bytes(total - free)} of {bytes(total)}
      </small>
    </>
  )
}

function diskTrend({ disk_trend: hourly, disk_free: free }: Resources): string {
  if (hourly === null) return ''
  const hours = free / -hourly
  return hourly < 0 && hours < 365 * 24 ? `full in ${span(hours * 3_600_000)} at this rate` : 'not filling up'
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
