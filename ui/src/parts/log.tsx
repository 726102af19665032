/** Shows the end of a growing log. */
import { useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks'
import { reason } from '../format'
import { sleep, useWhileVisible } from '../state/query'
import { Card } from './basics'
import { LogLines, type Output, type ShownLine } from './log-lines'

/** One layout serves all the lines that arrive in this time. */
const REDRAW_MS = 200
const RETRY_MS = 3000

function Line({ prefix, spans }: ShownLine) {
  return (
    <span class="line">
      {prefix && <bdi class="prefix">{prefix} │ </bdi>}
      {spans.map(({ content, fg, decorations }, index) =>
        fg || decorations.length ? (
          <span key={index} data-decorations={decorations.join(' ')} style={fg ? { '--printed': `rgb(${fg})` } : {}}>
            {content}
          </span>
        ) : (
          content
        ),
      )}
      {'\n'}
    </span>
  )
}

/** After a failure, and when `inputs` change, `read` starts from the beginning. */
export function Log({ read, inputs }: { read: (signal: AbortSignal) => AsyncIterable<Output>; inputs: unknown[] }) {
  const [{ lines, isCut }, setShown] = useState({ lines: [] as ShownLine[], isCut: false })
  const [note, setNote] = useState('')
  const box = useRef<HTMLPreElement>(null)
  const isAtEnd = useRef(true)

  useWhileVisible(async (signal) => {
    let log = new LogLines()
    let hasGrown = false
    const show = () => {
      hasGrown = false
      setShown({ lines: log.shown(), isCut: log.isCut })
    }

    const timer = setInterval(() => hasGrown && !signal.aborted && show(), REDRAW_MS)
    while (!signal.aborted) {
      try {
        setNote('Live')
        for await (const output of read(signal)) {
          log.add(output)
          hasGrown = true
        }
        show()
        setNote('')
        break
      } catch (error) {
        if (signal.aborted) break
        setNote(reason(error))
        await sleep(RETRY_MS)
        log = new LogLines()
      }
    }
    clearInterval(timer)
  }, inputs)

  useLayoutEffect(() => {
    if (isAtEnd.current) box.current?.scrollTo(0, box.current.scrollHeight)
  }, [lines])

  // The page around the log is redrawn with every reply of the node.
  const content = useMemo(() => lines.map((line, index) => <Line key={index} {...line} />), [lines])
  return (
    <Card
      title="Log"
      aside={
        <small>
          {isCut && 'Only the end is shown. '}
          {note}
        </small>
      }
    >
      <pre
        ref={box}
        class="log"
        tabIndex={0}
        onScroll={({ currentTarget: log }) =>
          (isAtEnd.current = log.scrollHeight - log.scrollTop - log.clientHeight < 20)
        }
      >
        {lines.length ? content : 'Nothing was printed so far.'}
      </pre>
    </Card>
  )
}
