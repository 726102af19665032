// Chromium on the dashboard of a daemon.
//   CHROMIUM          the browser, if it is not `chromium` in PATH
//   SCREENSHOTS=DIR   saves every inspected view at both widths and in both themes
//   UNEMBEDDED=DIR    serves the files that `npm run build` wrote with the same variable, in place of the binary's
import assert from 'node:assert/strict'
import { execSync } from 'node:child_process'
import { mkdirSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import axe from 'axe-core'
import { chromium } from 'playwright-core'
import { killAll, scratch } from '../../sdk/js/scripts/daemon.mjs'

const { CHROMIUM, SCREENSHOTS, UNEMBEDDED, FULL } = process.env
export const ASSETS = join(import.meta.dirname, '../../src/server/http/ui/assets')
const SIZES = { wide: { width: 1360, height: 900 }, phone: { width: 375, height: 740 } }
const LOOKS = ['phone-light', 'wide-dark', 'phone-dark', 'wide-light'].slice(SCREENSHOTS || FULL ? 0 : 2)

/** A folder of several pages is asked for its README, and a browser logs every 404. */
const MISSING_README = /status of 404 .*\/stat\?arg=[^&]*README\.md$/

const browser = await chromium.launch({
  executablePath: CHROMIUM ?? execSync('command -v chromium').toString().trim(),
  args: [
    '--disable-gpu',
    '--disable-quic',
    '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE *.ipfs.localhost',
  ],
})

export async function end() {
  await browser.close()
  await killAll()
}

/** Writes a folder with these files, by their paths. */
export function folder(name, files) {
  for (const [path, content] of Object.entries(files)) {
    mkdirSync(dirname(join(scratch, name, path)), { recursive: true })
    writeFileSync(join(scratch, name, path), content)
  }
  return join(scratch, name)
}

export class Dashboard {
  /** Console errors, exceptions, and requests to other hosts. */
  errors = []

  static open = (daemon, view = '') => Dashboard.at(`${daemon.url}/ui/`, view)

  static async at(url, view) {
    const ui = new Dashboard()
    const page = (ui.page = await browser.newPage({ viewport: SIZES.wide, reducedMotion: 'reduce' }))
    page.setDefaultTimeout(40_000)
    page.on('console', (line) => {
      const text = `${line.text()} ${line.location().url}`
      if (line.type() === 'error' && !MISSING_README.test(text)) ui.errors.push(text)
    })
    page.on('pageerror', (error) => ui.errors.push(error.stack))
    page.on('request', (request) => request.url().startsWith('http://127.0.0.1:') || ui.errors.push(request.url()))
    if (UNEMBEDDED)
      await page.route('**/ui/*.{js,css}', (route) =>
        route.fulfill({ path: join(UNEMBEDDED, route.request().url().split('/').at(-1)) }),
      )
    ui.url = url
    await (view === undefined ? page.goto(url) : ui.visit(view))
    return ui
  }

  visit = (view) => this.page.goto(`${this.url}#/${view}`)
  button = (name) => this.page.getByRole('button', { name, exact: true })
  press = (name) => this.button(name).click()
  follow = (name) => this.page.getByRole('link', { name, exact: true }).first().click()
  see = (text) => this.page.getByText(text).first().waitFor()
  figure = (name, text) => this.page.getByRole('group', { name }).getByText(text).waitFor()
  row = (...texts) => texts.reduce((rows, hasText) => rows.filter({ hasText }), this.page.locator('tbody tr')).first()

  /** Fills the open dialog, by the labels of its fields, and presses one of its buttons. */
  async answer(name, fields = {}) {
    const dialog = this.page.getByRole('dialog')
    for (const [label, value] of Object.entries(fields)) await dialog.getByLabel(label, { exact: true }).fill(value)
    await dialog.getByRole('button', { name, exact: true }).click()
  }

  async upload(button, paths) {
    const [chooser] = await Promise.all([this.page.waitForEvent('filechooser'), this.press(button)])
    await chooser.setFiles(paths)
  }

  async drop(files) {
    const session = await this.page.context().newCDPSession(this.page)
    for (const type of ['dragEnter', 'dragOver', 'drop']) {
      await session.send('Input.dispatchDragEvent', {
        type,
        x: 600,
        y: 300,
        data: { items: [], files, dragOperationsMask: 1 },
      })
    }
  }

  /** Fails on any finding of axe, and on a page that is wider than the screen. */
  async inspect(name) {
    const { page } = this
    await page.locator('.loading').first().waitFor({ state: 'detached' })
    if (!(await page.evaluate(() => 'axe' in window))) await page.evaluate(axe.source)
    const findings = []
    for (const look of LOOKS) {
      const [size, colorScheme] = look.split('-')
      await page.setViewportSize(SIZES[size])
      await page.emulateMedia({ colorScheme })
      const { violations } = await page.evaluate(() =>
        window.axe
          .run({ resultTypes: ['violations'], iframes: false, preload: false })
          .then(({ violations }) => ({ violations })),
      )
      findings.push(...violations.map(({ id, nodes }) => `${name}, ${look}: ${id} at ${nodes[0].html}`))
      if (await page.evaluate(() => document.documentElement.scrollWidth > innerWidth))
        findings.push(`${name}, ${look}: too wide`)
      if (SCREENSHOTS)
        await page.screenshot({ path: join(SCREENSHOTS, `${name}-${look}.png`), fullPage: true, caret: 'initial' })
    }
    assert.deepEqual(findings, [])
  }

  /** A test that fails on errors of the page other than the `expected` ones. */
  step = (run, expected) => async () => {
    try {
      await run()
    } catch (error) {
      console.log((await this.page.locator('body').innerText()).slice(0, 1500), this.errors.splice(0))
      await this.page.keyboard.press('Escape')
      throw error
    }
    assert.deepEqual(
      this.errors.splice(0).filter((text) => !expected?.test(text)),
      [],
    )
  }
}
