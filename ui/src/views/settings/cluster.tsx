/** The cluster's settings, with proposals, votes and history. */
import type { Schemas } from 'ipfs-kit-sdk'
import { History, Pencil } from 'lucide-preact'
import { date } from '../../format'
import { Card, IconButton, Loaded } from '../../parts/basics'
import { Checkbox, Field, ask } from '../../parts/dialog'
import { PagedTable } from '../../parts/table'
import { useLive } from '../../state/live'
import { useQuery } from '../../state/query'
import { api, useSession } from '../../state/session'
import { described, hintFor, readable, typed } from './units'

/** Changes `setting`, or one that the user names. */
export function change({ setting, suggestions }: { setting?: Schemas['SettingReply']; suggestions?: string[] }) {
  ask({
    title: setting ? `Change ${setting.key}` : 'Set a value for all members',
    body: (
      <>
        {setting ? (
          <p>{described(setting)}.</p>
        ) : (
          <Field name="key" label="Setting" suggestions={suggestions} required />
        )}
        <Field
          name="value"
          label="New value"
          value={setting && typed(setting.value, setting.unit)}
          hint={hintFor(setting?.unit)}
          required
        />
        {setting?.guarded ? (
          <p class="muted">Most masters have to agree to this change.</p>
        ) : (
          <Checkbox name="propose" label="Let the masters vote on it" />
        )}
      </>
    ),
    verb: setting?.guarded ? 'Propose' : 'Save',
    async run(values) {
      const body = { key: setting?.key ?? values('key'), value: values('value') }
      if (setting?.guarded || values('propose'))
        return `The proposal is ${(await api.call('POST /api/v2/cluster/config/propose', { body })).state}`
      await api.call('POST /api/v2/cluster/config', { body })
      return `${body.key} was changed`
    },
  })
}

function vote({ proposal, key }: Schemas['ProposalReply'], agree: boolean) {
  ask({
    title: `Vote ${agree ? 'for' : 'against'} the change of ${key}?`,
    body: <p>It is decided as soon as most masters have voted the same way.</p>,
    verb: 'Vote',
    run: async () =>
      `The proposal is ${(await api.call('POST /api/v2/cluster/config/vote', { body: { proposal, agree } })).state}`,
  })
}

function restore(revision: number) {
  ask({
    title: `Restore revision ${revision}?`,
    body: <p>Every setting gets the value that it had then.</p>,
    verb: 'Restore',
    isDestructive: true,
    async run() {
      await api.call('POST /api/v2/cluster/config/rollback', { body: { revision } })
      return `Revision ${revision} was restored`
    },
  })
}

/** `shared` are the node's settings that a cluster can set. */
export function ClusterSettings({ shared }: { shared: Schemas['DaemonSetting'][] }) {
  const { canManage } = useSession()
  const { nameOf, cluster } = useLive()
  const query = useQuery((signal) => api.call('GET /api/v2/cluster/config', { signal }))
  const history = useQuery(
    (signal) => api.call('GET /api/v2/cluster/config/history', { signal }),
    [query.data?.revision],
    { once: true, paused: !query.data },
  )
  const shown = (key: string, value: number | null) => {
    const unit = [...(query.data?.settings ?? []), ...shared].find((setting) => setting.key === key)?.unit
    return value === null ? 'default' : readable(value, unit)
  }
  return (
    <Loaded query={query}>
      {({ settings, proposals, revision: latest }) => (
        <>
          {proposals.length > 0 && (
            <Card title="Proposals" aside={<small>Each master votes in its own dashboard.</small>}>
              <PagedTable
                rows={proposals}
                rowKey={({ proposal }) => proposal}
                columns={{
                  Proposal: ({ key, value }) => (
                    <b>
                      {key} → {shown(key, value)}
                    </b>
                  ),
                  For: ({ agree }) => agree.map(nameOf).join(', '),
                  Against: ({ disagree }) => disagree.map(nameOf).join(', '),
                  Actions:
                    canManage &&
                    ((proposal) =>
                      [...proposal.agree, ...proposal.disagree].includes(cluster?.me.node ?? '') ? (
                        <span class="muted">Voted</span>
                      ) : (
                        <>
                          <button onClick={() => vote(proposal, true)}>Agree</button>{' '}
                          <button onClick={() => vote(proposal, false)}>Disagree</button>
                        </>
                      )),
                }}
              />
            </Card>
          )}
          <Card title="Values">
            <PagedTable
              rows={settings}
              rowKey={({ key }) => key}
              columns={{
                Setting: ({ key, about, unit, guarded }) => (
                  <>
                    <b>{key}</b> {guarded && <span class="chip">needs a vote</span>}
                    <small>{described({ about, unit })}</small>
                  </>
                ),
                Value: ({ key, value }) => <code>{shown(key, value)}</code>,
                Origin: ({ revision }) =>
                  revision ? <span class="chip">revision {revision}</span> : <span class="muted">default</span>,
                Actions:
                  canManage &&
                  ((setting) => (
                    <IconButton label={`Change ${setting.key}`} icon={Pencil} onClick={() => change({ setting })} />
                  )),
              }}
            />
          </Card>
          <Card title="History">
            <Loaded query={history}>
              {({ changes }) => (
                <PagedTable
                  rows={changes}
                  rowKey={({ revision }) => revision}
                  columns={{
                    Change: ({ settings }) =>
                      settings.map(({ key, before, after }) => (
                        <p key={key}>
                          <b>{key}</b> {shown(key, before)} → {shown(key, after)}
                        </p>
                      )),
                    Revision: ({ revision }) => revision,
                    By: ({ node }) => nameOf(node),
                    When: ({ time_ms }) => date(time_ms),
                    Actions:
                      canManage &&
                      (({ revision }) =>
                        revision < latest && (
                          <IconButton
                            label={`Restore revision ${revision}`}
                            icon={History}
                            onClick={() => restore(revision)}
                          />
                        )),
                  }}
                >
                  <p class="muted">No setting was changed yet.</p>
                </PagedTable>
              )}
            </Loaded>
          </Card>
        </>
      )}
    </Loaded>
  )
}
