/** The one dialog, through which the user's changes go: it asks, runs the action, and shows its error or result. */
import type { ComponentChildren, VNode } from 'preact'
import { useEffect, useId, useLayoutEffect, useRef, useState } from 'preact/hooks'
import { reason } from '../format'
import { refresh } from '../state/query'
import { Store, useStore } from '../state/store'
import { Notice } from './basics'

/** The text in a form's field, by its name. */
type Values = (name: string) => string

interface Question {
  title: string
  body?: ComponentChildren
  /** The button that runs the action. */
  verb?: string
  isDestructive?: boolean
  /** A text becomes a short message; an element stays in the dialog. */
  run?: (values: Values) => Promise<string | VNode>
}

const question = new Store<Question | null>(null)
const message = new Store({ text: '' })

export const ask = (next: Question) => question.set(next)

/** Reports a change, and reads everything again. */
export function succeed(text: string) {
  message.set({ text })
  refresh()
}

/** Runs an action that needs no question. */
export function perform(action: Promise<unknown>, done: string) {
  action.then(
    () => succeed(done),
    (error) => ask({ title: 'That did not work', body: <Notice tone="bad">{reason(error)}</Notice> }),
  )
}

/** A button for an action that must not run twice, however often it is clicked. */
export function ActionButton(props: { run: () => Promise<unknown>; done: string; children: ComponentChildren }) {
  const isBusy = useRef(false)
  const onClick = ({ detail }: MouseEvent) => {
    // The second click of a double click may come after the action has ended.
    if (isBusy.current || detail > 1) return
    isBusy.current = true
    const action = props.run().finally(() => (isBusy.current = false))
    perform(action, props.done)
  }
  return <button onClick={onClick}>{props.children}</button>
}

/** The state of a form that runs `action`. */
export function useForm(action: (values: Values) => Promise<void>) {
  const [state, setState] = useState<{ isBusy?: boolean; error?: string }>({})
  const onSubmit = (event: Event) => {
    event.preventDefault()
    if (state.isBusy) return
    const form = new FormData(event.currentTarget as HTMLFormElement)
    setState({ isBusy: true })
    action((name) => (form.get(name) as string | null)?.trim() ?? '').then(
      () => setState({}),
      (error) => setState({ error: reason(error) }),
    )
  }
  return { ...state, onSubmit }
}

function Dialog({ asked }: { asked: Question }) {
  const { title, body, verb, isDestructive, run } = asked
  const dialog = useRef<HTMLDialogElement>(null)
  const [result, setResult] = useState<VNode>()
  const close = () => dialog.current?.close()
  useLayoutEffect(() => dialog.current?.showModal(), [])
  const { isBusy, error, onSubmit } = useForm(async (values) => {
    if (!run || result) return
    const outcome = await run(values).catch((error: unknown) => {
      // The user has closed the dialog meanwhile.
      if (!dialog.current) message.set({ text: reason(error) })
      throw error
    })
    if (typeof outcome !== 'string') return setResult(outcome)
    close()
    succeed(outcome)
  })
  // The event comes a frame later, when the next question may have been asked.
  const onClose = () => question.value === asked && question.set(null)
  const isAsking = run && !result
  return (
    <dialog ref={dialog} aria-label={title} onClose={onClose}>
      <form onSubmit={onSubmit}>
        <h2>{title}</h2>
        {result ?? body}
        {error && <Notice tone="bad">{error}</Notice>}
        <footer class="row">
          <button type="button" onClick={close}>
            {isAsking && !isBusy ? 'Cancel' : 'Close'}
          </button>
          {isAsking && (
            <button class={isDestructive ? 'danger' : 'primary'} aria-disabled={isBusy}>
              {isBusy ? 'Working…' : verb}
            </button>
          )}
        </footer>
      </form>
    </dialog>
  )
}

export function Overlays() {
  const asked = useStore(question)
  const shown = useStore(message)
  useEffect(() => {
    const timer = setTimeout(() => shown.text && message.set({ text: '' }), 5000)
    return () => clearTimeout(timer)
  }, [shown])
  return (
    <>
      {asked && <Dialog key={asked} asked={asked} />}
      <div class="overlays" role="status">
        {shown.text && <p class="toast">{shown.text}</p>}
      </div>
    </>
  )
}

interface FieldProps {
  name: string
  label: string
  hint?: string
  value?: string
  required?: boolean
  type?: 'number' | 'password' | 'lines'
  /** The only values, with their titles. */
  options?: Record<string, string>
  suggestions?: string[]
}

export function Field({ name, label, hint, value, required, type, options, suggestions }: FieldProps) {
  const id = useId()
  const common = { id, name, required, 'aria-describedby': hint && `${id}-hint` }
  const control = () => {
    if (options)
      return (
        <select {...common}>
          {Object.entries(options).map(([option, title]) => (
            <option key={option} value={option} selected={option === value}>
              {title}
            </option>
          ))}
        </select>
      )
    if (type === 'lines') return <textarea {...common} rows={2} />
    if (type === 'number') return <input {...common} type="number" min={1} defaultValue={value} />
    if (type === 'password') return <input {...common} type="password" autocomplete="current-password" />
    return (
      <>
        <input
          {...common}
          type="text"
          defaultValue={value}
          list={`${id}-list`}
          autocomplete="off"
          autocapitalize="off"
        />
        <datalist id={`${id}-list`}>
          {suggestions?.map((text) => (
            <option key={text} value={text} />
          ))}
        </datalist>
      </>
    )
  }
  return (
    <div class="field">
      <label for={id}>{label}</label>
      {control()}
      {hint && <small id={`${id}-hint`}>{hint}</small>}
    </div>
  )
}

export const Checkbox = ({ name, label }: { name: string; label: string }) => (
  <label class="checkbox">
    <input type="checkbox" name={name} />
    {label}
  </label>
)
