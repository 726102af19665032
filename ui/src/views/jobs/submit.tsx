/** The dialog that starts a job. */
import { Checkbox, Field, ask } from '../../parts/dialog'
import { go } from '../../state/route'
import { client } from '../../state/session'
import { cidOf } from '../files/paths'
import { runLocally } from './local'

const BUILT_IN = ['word-count', 'hash', 'dag-stat', 'verify', 'car-export']

function parameters(text: string): Record<string, string> {
  const pairs = text
    .split(/\s*\n\s*/)
    .filter(Boolean)
    .map((line) => {
      const [, key, value = ''] = /^([^=]+?)\s*=\s*(.*)$/.exec(line) ?? []
      if (!key) throw new Error(`The parameter ${line} is not of the form key=value`)
      return [key, value] as const
    })
  return Object.fromEntries(pairs)
}

export function submitJob(inCluster: boolean, input?: string) {
  ask({
    title: 'Run a job',
    body: (
      <>
        <Field
          name="kind"
          label="Kind of task"
          suggestions={BUILT_IN}
          hint="A built-in one, such as word-count, or a handler of your workers"
          required
        />
        <Field name="over" label="Input" value={input} hint="A folder: its CID, or its path in Files" required />
        <Field name="name" label="Name" />
        <details>
          <summary>More options</summary>
          <div class="pair">
            <Field name="then" label="Further stages" hint="Kinds, separated by commas" />
            <Field name="reduce" label="Reduce with" suggestions={BUILT_IN} hint="One last task over all results" />
            <Field name="glob" label="Only files that match" hint="Such as **/*.csv" />
            <Field name="chunk" label="Entries for each task" type="number" />
          </div>
          <Field name="params" label="Parameters" type="lines" hint="key=value, one on each line" />
          <Checkbox name="reuse" label="Reuse the results of unchanged work" />
        </details>
      </>
    ),
    verb: 'Run',
    async run(values) {
      const job = {
        kind: values('kind'),
        over: await cidOf(values('over')),
        name: values('name') || undefined,
        then: values('then')
          .split(/\s*,\s*/)
          .filter(Boolean),
        reduce: values('reduce') || undefined,
        glob: [values('glob')].filter(Boolean),
        chunk: Number(values('chunk')) || undefined,
        params: parameters(values('params')),
        reuse: !!values('reuse'),
      }
      const id = inCluster ? (await client.submitJob(job)).id : await runLocally(job)
      go('jobs', { id })
      return 'The job has started'
    },
  })
}
