// Writes docs/dashboard.png: the page at the address that the demo prints.
import { join } from 'node:path'
import { Dashboard, end } from './tests/browser.mjs'
import { CHECKOUT, startDemo } from './tests/demo.mjs'

const demo = await startDemo()
const ui = await Dashboard.at(demo.dashboard)
await ui.page.setViewportSize({ width: 1400, height: 924 })

await ui.page.getByRole('link', { name: 'leecher-1' }).waitFor()
await ui.page.getByRole('img', { name: /^Tasks of the cluster since/ }).waitFor()
await ui.figure('Tasks running', /cores/)
await ui.see('Job recount-words completed')
await ui.see('The cluster is healthy')
await ui.page.screenshot({ path: join(CHECKOUT, 'docs/dashboard.png'), caret: 'initial' })

await end()
await demo.stop()
