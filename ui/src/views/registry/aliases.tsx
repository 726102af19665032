/** The aliases of a version, and the dialogs that set, move and remove them. */
import { X } from 'lucide-preact'
import { useState } from 'preact/hooks'
import { IconButton, Loaded } from '../../parts/basics'
import { Field, ask } from '../../parts/dialog'
import { useQuery } from '../../state/query'
import { api, useSession } from '../../state/session'
import { POLLING, type Version, notices, readLog, split } from './links'

const MAX_ALIAS_CHARACTERS = 40

/** Leechers only read the registry. */
export function useCanTag(): boolean {
  const { can, role } = useSession()
  return can('write') && role !== 'leecher'
}

/** `expected` is the id of the version on which the user has seen the alias, or empty. */
function tag({ reference, id }: Version, alias: string, expected: string, remove: boolean) {
  const { kind, name } = split(reference)
  return api.call('POST /api/v2/registry/tag', { body: { kind, reference: `${name}@${id}`, alias, expected, remove } })
}

/** The node's rule, `check_alias` in src/datasets/reference.rs. */
function problemOf(alias: string): string | undefined {
  const refusal = (why: string) => `${alias} cannot be an alias: ${why}.`
  if (alias === 'latest') return refusal('it always means the newest version')
  if (/^\d+$/.test(alias)) return refusal('a number means the version with that number')
  if (/[^\w.-]/.test(alias)) return refusal('use only a-z, A-Z, 0-9, dots, dashes and underscores')
  if (/^[_.-]/.test(alias)) return refusal('begin with a letter or a digit')
  if (alias.length > MAX_ALIAS_CHARACTERS) return refusal(`use at most ${MAX_ALIAS_CHARACTERS} characters`)
  return undefined
}

function effectOf(alias: string, target: Version, versions: Version[]): string {
  if (!alias) {
    const inUse = versions.flatMap(({ aliases, version }) => aliases.map((alias) => `${alias} (@${version})`))
    return inUse.length ? `In use: ${inUse.join(', ')}.` : `${target.name} has no aliases yet.`
  }

  const holder = versions.find(({ aliases }) => aliases.includes(alias))
  if (!holder) return `${alias} is a new alias.`
  if (holder.id === target.id) return `${alias} points to @${target.version} already.`
  return `${alias} moves from @${holder.version} to @${target.version}.`
}

/** Reads the aliases itself, since someone else may move one while the dialog is open. */
function AliasField({ version }: { version: Version }) {
  const { kind, name } = split(version.reference)
  const [alias, setTyped] = useState('')
  const log = useQuery((signal) => readLog(kind, name, signal), [kind, name], POLLING)
  const others = log.data?.versions.filter(({ id }) => id !== version.id) ?? []
  const onInput = ({ target }: Event) => {
    const input = target as HTMLInputElement
    const typed = input.value.trim()
    input.setCustomValidity(problemOf(typed) ?? '')
    setTyped(typed)
  }
  return (
    <>
      <div onInput={onInput}>
        <Field
          name="alias"
          label="Alias"
          hint="Such as production; up to 40 letters, digits, dots, dashes and underscores"
          suggestions={others.flatMap(({ aliases }) => aliases)}
          required
        />
      </div>
      <Loaded query={log}>
        {({ versions, warnings }) => (
          <>
            {notices(warnings)}
            <input
              type="hidden"
              name="expected"
              value={versions.find(({ aliases }) => aliases.includes(alias))?.id ?? ''}
            />
            <p role="status">{problemOf(alias) ?? effectOf(alias, version, versions)}</p>
          </>
        )}
      </Loaded>
    </>
  )
}

export function setAlias(version: Version) {
  ask({
    title: `Set an alias for ${version.name}@${version.version}`,
    body: <AliasField version={version} />,
    verb: 'Set the alias',
    async run(values) {
      await tag(version, values('alias'), values('expected'), false)
      return `${values('alias')} points to @${version.version}`
    },
  })
}

function removeAlias(version: Version, alias: string) {
  ask({
    title: `Remove the alias ${alias}?`,
    body: (
      <p>
        It points to @{version.version}, which stays. Programs that ask for {version.name}@{alias} will fail.
      </p>
    ),
    verb: 'Remove',
    isDestructive: true,
    run: async () => `${alias} was removed from @${(await tag(version, alias, version.id, true)).version}`,
  })
}

export function Aliases({ version }: { version: Version }) {
  const canTag = useCanTag()
  return (
    <>
      {version.aliases.map((alias) => (
        <span key={alias} class="chip alias">
          {alias}
          {canTag && (
            <IconButton label={`Remove the alias ${alias}`} icon={X} onClick={() => removeAlias(version, alias)} />
          )}
        </span>
      ))}
    </>
  )
}
