/** Charts, most of them over time. */
import { useLayoutEffect, useRef, useState } from 'preact/hooks'
import uPlot from 'uplot'
import { clock } from '../format'
import { Card } from './basics'

const HEIGHT = 140
const LEAST_SECONDS = 30
const POWERS_OF_TWO = Array.from({ length: 52 }, (_, power) => 2 ** power)

/** A canvas cannot follow the theme, so these suit both. */
export const COLORS = { teal: '#14a898', indigo: '#7479f3', red: '#ef5a67', grey: '#7b8696' }

interface ChartProps {
  title: string
  /** Seconds since 1970. */
  times: number[]
  series: { label: string; color: string; values: (number | null)[] }[]
  format: (value: number) => string
  unit?: string
}

interface Layout extends Pick<uPlot.Options, 'scales' | 'series'> {
  x: uPlot.Axis
  y: uPlot.Axis
}

/**
 * Draws `data` into the element that gets `frame`, and again when `revision` changes; `layout` is read once.
 * `pointed` is the index of the values under the pointer.
 */
export function usePlot({ x, y, ...layout }: Layout, data: uPlot.AlignedData, revision: unknown) {
  const frame = useRef<HTMLDivElement>(null)
  const plot = useRef<uPlot | null>(null)
  const [pointed, setPointed] = useState<number | null>()

  useLayoutEffect(() => {
    const element = frame.current!
    const axis = { stroke: COLORS.grey, font: `11px ${getComputedStyle(element).fontFamily}`, ticks: { show: false } }
    const options: uPlot.Options = {
      ...layout,
      width: element.clientWidth,
      height: HEIGHT,
      legend: { show: false },
      cursor: { y: false, drag: { x: false } },
      axes: [
        { ...axis, size: 24, grid: { show: false }, ...x },
        { ...axis, size: 54, grid: { stroke: `${COLORS.grey}28`, width: 1 }, ...y },
      ],
      hooks: { setCursor: [({ cursor }) => setPointed(cursor.idx)] },
    }
    const chart = (plot.current = new uPlot(options, undefined, element))
    const resizing = new ResizeObserver(() => chart.setSize({ width: element.clientWidth, height: HEIGHT }))
    resizing.observe(element)
    return () => {
      resizing.disconnect()
      chart.destroy()
    }
  }, [])
  useLayoutEffect(() => plot.current?.setData(data), [revision])

  return { frame, pointed }
}

export function Chart({ title, times, series, format, unit = '' }: ChartProps) {
  const layout: Layout = {
    scales: {
      x: {
        range: ({ data: [times] }) => {
          const last = times[times.length - 1] ?? Date.now() / 1000
          return [Math.min(times[0] ?? last, last - LEAST_SECONDS), last]
        },
      },
      y: { range: (_plot, _least, most) => [0, Math.max(most * 1.15, 2)] },
    },
    x: { space: 80, values: (_, ticks) => ticks.map((time) => clock(time * 1000)) },
    y: { space: 26, incrs: POWERS_OF_TWO, values: (_, ticks) => ticks.map(format) },
    series: [
      {},
      ...series.map(({ color }) => ({
        stroke: color,
        fill: `${color}22`,
        width: 2,
        points: { show: false },
        paths: uPlot.paths.spline?.(),
      })),
    ],
  }
  const { frame, pointed } = usePlot(layout, [times, ...series.map(({ values }) => values)], times.at(-1))

  const peak = Math.max(0, ...series.flatMap(({ values }) => values.map((value) => value ?? 0)))
  const summary = times[0] ? `${title} since ${clock(times[0] * 1000)}, at most ${format(peak)}${unit}` : title
  return (
    <Card title={title}>
      <div class="legend">
        {series.map(({ label, color, values }) => {
          const value = values.at(pointed ?? -1)
          return (
            <span key={label}>
              <i style={{ background: color }} />
              {label} <b>{value == null ? '–' : format(value) + unit}</b>
            </span>
          )
        })}
      </div>
      <div class="chart" ref={frame} role="img" aria-label={summary} />
    </Card>
  )
}

/** A small line of shares, which may exceed 1. */
export function Sparkline({ label, values }: { label: string; values: number[] }) {
  const most = Math.max(1, ...values)
  const points = values
    .map((value, index) => `${(100 * index) / Math.max(values.length - 1, 1)},${20 - (18 * value) / most}`)
    .join(' ')
  return (
    <svg class="sparkline" viewBox="0 0 100 22" preserveAspectRatio="none" role="img" aria-label={label}>
      <polygon points={`0,22 ${points} 100,22`} />
      <polyline points={points} />
    </svg>
  )
}
