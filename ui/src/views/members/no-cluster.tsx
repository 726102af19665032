/** What a lone peer shows in place of members. */
import { Server } from 'lucide-preact'
import { Empty } from '../../parts/basics'
import { useSession } from '../../state/session'
import { createCluster } from './actions'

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
