// The dashboard's view of models and datasets. The tests build on each other.
import { after, test } from 'node:test'
import { Daemon } from '../../sdk/js/scripts/daemon.mjs'
import { Dashboard, end, folder } from './browser.mjs'

const MARKUP = '<img src=x onerror=alert(1)>'
const daemon = await new Daemon('laptop').start()
const ui = await Dashboard.open(daemon, 'registry')
const step = (name, run, expected) => test(name, ui.step(run, expected))
const push = (kind, name, ...options) => daemon.run(kind, 'push', name, folder(kind, { 'a.txt': name }), ...options)
after(end)

step('versions are listed with their metrics and aliases', async () => {
  await ui.see('No models yet')
  await push('dataset', 'raw')
  await push('dataset', 'clean', '--from=dataset:raw')
  await push('model', 'acme/net', '--metric=accuracy=0.91', '--metric=Version=7', '--alias=production')
  await push('model', 'acme/net', '--metric=accuracy=0.95', '--param=rate=2e-05', '--from=dataset:clean', '-m', MARKUP)

  await ui.follow('acme/net')
  await ui.row('@1', 'production', '0.91').waitFor()
  await ui.row('@2', MARKUP, '0.95', 'dataset:clean@1').waitFor()
  await ui.row('production', 'moved to @1').waitFor()
  await ui.inspect('registry-versions')
})

step('a version shows the sources of its sources', async () => {
  await ui.follow('@2')
  await ui.row('rate', '2e-05').waitFor()
  await ui.row('dataset:raw@1', 'dataset:clean@1').waitFor()
  await ui.inspect('registry-version')

  await ui.follow('dataset:raw@1')
  await ui.see('No sources were recorded')
  await ui.follow('Browse')
  await ui.row('a.txt').waitFor()
})

step(
  'a removed source stays in the lineage',
  async () => {
    await daemon.run('dataset', 'rm', 'raw@1')
    await ui.follow('Registry')
    await ui.follow('Datasets')
    await ui.follow('@1')
    await ui.see('dataset:raw@1 (removed)')
  },
  /404/,
)
