/** A member's disk, memory and load, as it last reported them. */
import type { Schemas } from 'ipfs-kit-sdk'
import { Ruler } from 'lucide-preact'
import { useState } from 'preact/hooks'
import { bytes, clock, count, plural, reason, span } from '../../format'
import { Bar, Card, Notice } from '../../parts/basics'
import { Sparkline } from '../../parts/chart'
import { Table } from '../../parts/table'
import { type Member, type Resources, useLive } from '../../state/live'
import type { Query } from '../../state/query'
import { api } from '../../state/session'

function Usage({ label, free, total }: { label: string; free: number; total: number }) {
  const share = 1 - free / total
  return (
    <>
      <Bar label={label} share={share} tone={share > 0.9 ? 'bad' : 'good'} />
      <small>
        {bytes(total - free)} of {bytes(total)} used
      </small>
    </>
  )
}

function diskTrend({ disk_trend: hourly, disk_free: free }: Resources): string {
  if (hourly === null) return ''
  const hours = free / -hourly
  return hourly < 0 && hours < 365 * 24 ? `full in ${span(hours * 3_600_000)} at this rate` : 'not filling up'
}

export const Disk = ({ resources }: { resources: Resources }) => (
  <>
    <Usage label="Disk in use" free={resources.disk_free} total={resources.disk_total} />
    <small>{diskTrend(resources)}</small>
  </>
)

export const Memory = ({ resources }: { resources: Resources }) => (
  <Usage label="Memory in use" free={resources.memory_free} total={resources.memory_total} />
)

export function Load({ resources: { peer, load, cores } }: { resources: Resources }) {
  return (
    <>
      <Sparkline label="Recent load" values={useLive().loads.get(peer) ?? []} />
      <small>
        {count(load)} on {plural(cores, 'core')}
      </small>
    </>
  )
}

interface Measurement {
  time: number
  usage?: Schemas['MemberUsage']
  unmeasured: number
}

async function measure(peer: string): Promise<Measurement> {
  const { members, unmeasured } = await api.call('GET /api/v2/cluster/usage')
  return { time: Date.now(), usage: members.find((member) => member.peer === peer), unmeasured }
}

function Stored({ time, usage, unmeasured }: Measurement) {
  if (!usage?.store) return <p class="muted">The member did not measure its blocks in time.</p>

  const { store } = usage
  const sizes = {
    'Pinned or held': store.held_bytes,
    'Unpinned, until garbage collection': store.user_bytes,
    'No longer needed by the cluster': store.spare_bytes,
    'Headers and removed blocks': store.overhead_bytes,
    Total: store.used_bytes,
  }
  return (
    <>
      <Table
        rows={Object.entries(sizes)}
        rowKey={([title]) => title}
        columns={{ Blocks: ([title]) => title, Size: ([, size]) => bytes(size) }}
      />
      <small>
        Measured at {clock(time)}. It stores {plural(usage.roots, 'item')} for the cluster, {bytes(usage.bytes)} in all.
        Items are complete copies of pins (also those of jobs), parts of large pins, and results of tasks.{' '}
        {unmeasured > 0 && `The cluster could not measure ${plural(unmeasured, 'pin')}.`}
      </small>
    </>
  )
}

export function Space({ member: { peer, state, resources } }: { member: Member }) {
  // Every member walks all its pins for a measurement, so only the button starts one.
  const [measured, setMeasured] = useState<Query<Measurement>>()
  const isMeasuring = !!measured && !measured.data && !measured.error
  const start = () => {
    if (isMeasuring) return
    setMeasured({})
    measure(peer).then(
      (data) => setMeasured({ data }),
      (error: unknown) => setMeasured({ error }),
    )
  }

  if (!resources)
    return (
      <Card title="Space and load">
        <p class="muted">The leader has no recent report from this member.</p>
      </Card>
    )
  return (
    <Card
      title="Space and load"
      aside={
        state === 'suspect' || state === 'lost' ? (
          <small>As of its last report</small>
        ) : (
          <button aria-disabled={isMeasuring} onClick={start}>
            <Ruler />
            Measure its blocks
          </button>
        )
      }
    >
      <div class="gauges">
        <div>
          <b>Disk: {bytes(resources.disk_free)} free</b>
          <Disk resources={resources} />
          <small>The limit is its disk, or its setting storage.max if that is less.</small>
        </div>
        <div>
          <b>Memory: {bytes(resources.memory_free)} free</b>
          <Memory resources={resources} />
        </div>
        <div>
          <b>Load</b>
          <Load resources={resources} />
        </div>
      </div>
      {isMeasuring && <p role="status">Measuring. This takes longer with more pins.</p>}
      {!!measured?.error && <Notice tone="warn">{reason(measured.error)}</Notice>}
      {measured?.data && <Stored {...measured.data} />}
    </Card>
  )
}
