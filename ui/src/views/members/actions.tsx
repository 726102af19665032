/** The dialogs that change the cluster's members. */
import type { Schemas } from 'ipfs-kit-sdk'
import { date, sentence, shellWord } from '../../format'
import { Notice, Snippet } from '../../parts/basics'
import { Checkbox, Field, ask, perform } from '../../parts/dialog'
import type { Member } from '../../state/live'
import { api } from '../../state/session'

const ROLES = {
  worker: 'Worker: keeps copies and runs tasks',
  master: 'Master: also coordinates; have 3 or 5',
  leecher: 'Leecher: only reads and submits tasks',
}
type Role = keyof typeof ROLES

const outcome = ({ warning }: Schemas['ChangedMember'], done: string) =>
  warning ? (
    <Notice tone="warn" title={done}>
      {sentence(warning)}
    </Notice>
  ) : (
    done
  )

export function createCluster() {
  ask({
    title: 'Create a cluster',
    body: (
      <>
        <p>This node becomes its first master, and keeps its content.</p>
        <Field name="timing" label="The masters will be" options={{ lan: 'In one network', wan: 'At distant sites' }} />
        <Checkbox name="private" label="Keep its content private" />
      </>
    ),
    verb: 'Create',
    async run(values) {
      await api.call('POST /api/v2/cluster/init', { body: { timing: values('timing'), private: !!values('private') } })
      return 'The cluster was created'
    },
  })
}

export function addMachine() {
  ask({
    title: 'Add a machine',
    body: <Field name="role" label="Role" options={ROLES} />,
    verb: 'Show the command',
    async run(values) {
      const { Addresses: all } = await api.call('POST /api/v0/id')
      const outer = all.filter((address) => !/^\/ip(4\/127\.|6\/(::1\/|fe80))/.test(address))
      const { token, expires_ms } = await api.call('POST /api/v2/cluster/token', {
        body: { role: values('role') as Role },
      })
      // The address by which the browser came is the likeliest to work.
      const rank = (address: string) =>
        2 * Number(address.includes(`/${location.hostname}/`)) + Number(address.includes('/tcp/'))
      const joins = (outer.length ? outer : all)
        .sort((a, b) => rank(b) - rank(a))
        .slice(0, 3)
        .flatMap((address) => ['--join', address])
      return (
        <>
          <p>Install ipfs-kit on the machine, and run:</p>
          <Snippet text={['ipfs-kit', 'daemon', ...joins, '--token', token].map(shellWord).join(' ')} />
          <small>Keep it secret: it admits any machine until {date(expires_ms)}.</small>
          {!outer.length && (
            <Notice tone="warn">
              This master listens on loopback only. For other machines, change its setting swarm.listen.
            </Notice>
          )}
        </>
      )
    },
  })
}

export function drain({ peer: member, name }: Member) {
  ask({
    title: `Drain ${name}?`,
    body: <p>It gets no new tasks, and its copies move to other members. You can resume it at any time.</p>,
    verb: 'Drain',
    run: async () => outcome(await api.call('POST /api/v2/cluster/drain', { body: { member } }), `${name} is draining`),
  })
}

export function undrain({ peer: member, name }: Member) {
  perform(api.call('POST /api/v2/cluster/undrain', { body: { member } }), `${name} takes work again`)
}

export function changeRole({ peer: member, name, role: current }: Member) {
  ask({
    title: `Change the role of ${name}`,
    body: (
      <Field
        name="role"
        label="New role"
        options={Object.fromEntries(Object.entries(ROLES).filter(([role]) => role !== current))}
      />
    ),
    verb: 'Change role',
    async run(values) {
      const role = values('role') as Role
      return outcome(
        await api.call('POST /api/v2/cluster/set-role', { body: { member, role } }),
        `${name} is a ${role} now`,
      )
    },
  })
}

export function remove({ peer: member, name, state }: Member) {
  const isLeecher = !state
  ask({
    title: `Remove ${name}?`,
    body: (
      <>
        <p>
          It leaves the cluster for good. {!isLeecher && 'Drain it first, so that its copies move to other members.'}
        </p>
        {!isLeecher && <Checkbox name="force" label="Even if the only copy of a pin is lost with it" />}
      </>
    ),
    verb: 'Remove',
    isDestructive: true,
    run: async (values) =>
      outcome(
        await api.call('POST /api/v2/cluster/remove', { body: { member, force: !!values('force') } }),
        `${name} was removed`,
      ),
  })
}
