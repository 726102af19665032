/** The jobs that this page runs on a lone peer. Each lasts as long as its request, and so as long as this page. */
import { type Routes, type Schemas, TaskError } from 'ipfs-kit-sdk'
import { client } from '../../state/session'

/** Each holds one of the browser's six connections to the node. */
const MAX_RUNNING = 2
/** Until a job has begun it is not listed, so it cannot be cancelled. */
const BEGIN_SECONDS = 30

/** A job has an ID once it has begun. */
const running = new Set<{ id?: string }>()
addEventListener('beforeunload', (event) => running.size > 0 && event.preventDefault())

export const endsWithThisPage = (id: string) => [...running].some((job) => job.id === id)

/** Resolves with the job's ID, while the job continues. Its page shows how it ends. */
export async function runLocally(spec: Routes['POST /api/v2/jobs']['request']['body']): Promise<string | undefined> {
  if (running.size >= MAX_RUNNING)
    throw new Error(`This page runs ${MAX_RUNNING} jobs already. Wait until one has ended, or cancel it.`)

  const job: { id?: string } = {}
  const request = new AbortController()
  const tooLate = new Error(`The job has not begun in ${BEGIN_SECONDS} s. Check that this node can fetch its input.`)
  setTimeout(() => job.id || request.abort(tooLate), BEGIN_SECONDS * 1000)

  running.add(job)
  return new Promise((resolve, reject) => {
    const onProgress = ({ id }: { id?: string | null }) => {
      if (!id) return
      job.id = id
      resolve(id)
    }
    client
      .runJob({ ...spec, parallel: 0 }, { onProgress, signal: request.signal })
      .catch((error: unknown) => {
        if (error instanceof TaskError) return error.reply as Schemas['JobOutput']
        throw error
      })
      .then(({ id }) => resolve(id ?? undefined), reject)
      .finally(() => running.delete(job))
  })
}
