/** A chart of each metric over the versions of a name. */
import { useRef } from 'preact/hooks'
import { plural } from '../../format'
import { Card } from '../../parts/basics'
import { COLORS, usePlot } from '../../parts/chart'
import { Pager, usePages } from '../../parts/table'
import { type Version, valuesOf } from './links'

const CHARTS_PER_PAGE = 6
const WHOLE_STEPS = [1, 10, 100, 1000, 10_000].flatMap((step) => [step, 2 * step, 5 * step])

/** Those of the newest version first. */
export const metricNames = (versions: Version[]) => [
  ...new Set(versions.flatMap(({ metrics }) => [...valuesOf(metrics).keys()])),
]

/** Whole numbers keep all their digits. */
export const rounded = (value: number) => String(Number.isInteger(value) ? value : Number(value.toPrecision(6)))

/** With the fewest digits, from four, that stay within `tolerance` of the value. */
function axisLabel(value: number, tolerance: number): string {
  let near = Number(value.toPrecision(4))
  for (let digits = 5; Math.abs(near - value) > tolerance; digits++) near = Number(value.toPrecision(digits))

  const plain = String(near)
  const exponential = near.toExponential()
  return plain.length <= Math.max(7, exponential.length) ? plain : exponential
}

/** `heights` go from 0 at `least` to 1 at `most`. */
function axisLabels(heights: number[], { least, most }: { least: number; most: number }): string[] {
  if (least === most) return [rounded(least)]

  const tolerance = most / 100 - least / 100
  return heights.map((height) => {
    const value = least * (1 - height) + most * height
    // Two neighbouring floats have none between them.
    const isRepeated = height > 0 && height < 1 && (value <= least || value >= most)
    return isRepeated ? '' : axisLabel(value, tolerance)
  })
}

/** In pixels. uPlot first asks without labels. */
const axisWidth = (labels: string[] | null) => Math.max(68, ...(labels ?? []).map(({ length }) => 16 + 7 * length))

/** `versions` begin with the oldest, and at least one has the metric. */
function MetricChart({ name, versions }: { name: string; versions: Version[] }) {
  const values = versions.map(({ metrics }) => valuesOf<number>(metrics).get(name))
  const known = values.filter((value) => value !== undefined)
  const least = known.reduce((a, b) => Math.min(a, b))
  const most = known.reduce((a, b) => Math.max(a, b))

  // uPlot gets heights from 0 to 1, since it finds no ticks for extreme ranges. Halves cannot overflow.
  const range = most / 2 - least / 2
  const heightOf = (value: number) => (range ? (value / 2 - least / 2) / range : 0.5)
  const heights = values.map((value) => (value === undefined ? null : heightOf(value)))

  // The layout is read once, so its functions take the current values from here.
  const axes = useRef({ versions, least, most })
  axes.current = { versions, least, most }
  const { frame, pointed } = usePlot(
    {
      scales: {
        x: { time: false, range: ({ data: [places] }) => [-0.3, places.length - 0.7] },
        y: { range: [-0.1, 1.1] },
      },
      x: {
        space: 44,
        incrs: WHOLE_STEPS,
        values: (_, places) => places.map((place) => `@${axes.current.versions[place]?.version ?? ''}`),
      },
      y: {
        size: (_, labels) => axisWidth(labels),
        splits: () => (axes.current.least === axes.current.most ? [0.5] : [0, 0.5, 1]),
        values: (_, ticks) => axisLabels(ticks, axes.current),
      },
      series: [{}, { stroke: COLORS.teal, width: 2, points: { show: true, size: 6, fill: COLORS.teal } }],
    },
    [versions.map((_, place) => place), heights],
    versions.map(({ id }) => id).join(),
  )

  const place = pointed ?? values.findLastIndex((value) => value !== undefined)
  const value = values[place]
  const coverage = `${known.length} of ${plural(versions.length, 'version')}`
  return (
    <div class="metric">
      <h3>{name}</h3>
      <div class="legend">
        <span>
          @{versions[place]?.version} <b>{value === undefined ? 'not recorded' : rounded(value)}</b>
        </span>
        {known.length < versions.length && <span>in {coverage}</span>}
      </div>
      <div
        class="chart"
        ref={frame}
        role="img"
        aria-label={`${name} in ${coverage}: at least ${rounded(least)}, at most ${rounded(most)}`}
      />
    </div>
  )
}

/** `versions` begin with the newest. */
export function MetricCharts({ versions }: { versions: Version[] }) {
  const names = metricNames(versions)
  const pages = usePages<number>(names.length)
  if (!names.length) return null

  const first = pages.after ?? 0
  const end = Math.min(first + CHARTS_PER_PAGE, names.length)
  const oldestFirst = versions.toReversed()
  return (
    <Card
      title="Metrics"
      aside={names.length > CHARTS_PER_PAGE && <small>{`${first + 1} to ${end} of ${names.length}`}</small>}
    >
      <div class="metrics">
        {names.slice(first, end).map((name) => (
          <MetricChart key={name} name={name} versions={oldestFirst} />
        ))}
      </div>
      <Pager pages={pages} next={end < names.length ? end : null} />
    </Card>
  )
}
