/** Shows the end of a growing log. */
import { useLayoutEffect, useRef, useState } from 'preact/hooks'
import { reason } from '../format'
import { sleep, useWhileVisible } from '../state/query'
import { Card } from './basics'

const MAX_CHARACTERS = 100_000

/** After a failure, and when `inputs` change, `read` starts from the beginning. */
export function Log({ read, inputs }: { read: (signal: AbortSignal) => AsyncIterable<string>; inputs: unknown[] }) {
  const [text, setText] = useState('')
  const [note, setNote] = useState('')
  const box = useRef<HTMLPreElement>(null)
  const isAtEnd = useRef(true)
  useWhileVisible(async (signal) => {
    let all = ''
    // One layout for many lines.
    const show = () => setText(all.slice(-MAX_CHARACTERS))
    const timer = setInterval(() => all && show(), 200)
    while (!signal.aborted) {
      try {
        all = ''
        setNote('Live')
        for await (const piece of read(signal))
          all = (all.length > 2 * MAX_CHARACTERS ? all.slice(-MAX_CHARACTERS) : all) + piece
        show()
        setNote('')
        break
      } catch (error) {
        if (signal.aborted) break
        setNote(reason(error))
        await sleep(3000)
      }
    }
    clearInterval(timer)
  }, inputs)
  useLayoutEffect(() => {
    if (isAtEnd.current) box.current?.scrollTo(0, box.current.scrollHeight)
  }, [text])
  return (
    <Card
      title="Log"
      aside={
        <small>
          {text.length === MAX_CHARACTERS && 'Only the end is shown. '}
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
        {text || 'Nothing was printed so far.'}
      </pre>
    </Card>
  )
}
