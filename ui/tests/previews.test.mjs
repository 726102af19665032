// Previews of files, in an open cluster and then in a private one.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { after, test } from 'node:test'
import { Daemon } from '../../sdk/js/scripts/daemon.mjs'
import { Dashboard, end } from './browser.mjs'
import { MARKUP, ODD_NAME, SHEET, SHEETS, writeSamples } from './samples.mjs'

const KiB = 1024

// It stands for another site, and no preview may ask it.
const outside = createServer((request, response) => {
  ui.errors.push(`${request.url} was loaded from outside`)
  response.end()
}).listen(0, '127.0.0.1')
await once(outside, 'listening')
const outsideUrl = `http://127.0.0.1:${outside.address().port}`

const { path, parquetRows } = writeSamples(outsideUrl)
const daemon = await new Daemon('laptop', { API_AUTH: 'required' }).start()
await daemon.run('cluster', 'init')
const cid = await daemon.run('add', '-rQ', path)
const ui = await Dashboard.open(daemon)
const { page } = ui
page.on('dialog', (dialog) => {
  ui.errors.push('a script of the content has run')
  return dialog.dismiss()
})
after(end)
after(() => outside.close())

const requests = []
page.on('request', (request) => requests.push(request))
const requested = (pattern) => requests.filter((request) => pattern.test(request.url()))

const grid = page.getByRole('region', { name: 'Rows' })
const markdown = page.locator('.markdown')
const cells = () =>
  grid
    .locator('tbody tr')
    .evaluateAll((rows) => rows.map((row) => [...row.cells].slice(1).map((cell) => cell.textContent)))
const names = () => grid.locator('thead th > div').allTextContents()

async function show(name) {
  requests.length = 0
  await ui.visit(`files?path=${encodeURIComponent(`/ipfs/${cid}/${name}`)}`)
  if (name) await page.locator('.crumbs a').last().getByText(name.split('/').at(-1), { exact: true }).waitFor()
}

/** The rows of the table, once this one is its first. */
async function rowsFrom(first) {
  await grid.locator('tbody tr:first-child th').getByText(first.toLocaleString('en'), { exact: true }).waitFor()
  return cells()
}

async function goToRow(row) {
  await page.getByLabel('Go to row').fill(String(row))
  await page.keyboard.press('Enter')
  return rowsFrom(row)
}

/** The bytes that were asked of the gateway since the file was opened. A whole file counts as infinite. */
function bytesRead() {
  const lengths = requested(/\?filename=/).map((request) => {
    const [, first, last] = /^bytes=(\d+)-(\d+)$/.exec(request.headers().range) ?? [null, 0, Infinity]
    return last - first + 1
  })
  assert.ok(lengths.length > 0)
  return lengths.reduce((sum, length) => sum + length)
}

const isDrawn = (image) => image.evaluate((image) => image.decode().then(() => image.naturalWidth === 64))

test(
  'the overview loads no script of the previews',
  ui.step(async () => {
    const scripts = []
    // A reply from the cache has no body that the browser would hand over.
    const read = async (url) => (await page.request.get(url)).text()
    const collect = (response) => response.url().endsWith('.js') && scripts.push(read(response.url()))
    await page.getByLabel('API token').fill(await daemon.run('auth', 'create', 'reader', '--scope', 'read'))
    await page.keyboard.press('Enter')
    await ui.button('Sign out').waitFor()
    page.on('response', collect)
    await page.reload()
    await ui.figure('Leader', 'laptop')

    // Words of the table, Papa Parse, hyparquet, markdown-it, yaml, the tensors and the gallery.
    const words = ['Go to row', 'MissingQuotes', 'PAR1', 'html_block', 'failsafe', 'data_offsets', 'Next picture']
    const loaded = async () => {
      const text = (await Promise.all(scripts)).join()
      return words.filter((word) => text.includes(word))
    }
    assert.deepEqual(await loaded(), [])

    for (const [name, text] of [
      ['tables/plain.csv', 'Müller'],
      ['parquet/wide.parquet', '1 row group'],
      ['README.md', 'All metadata'],
      ['model.safetensors', '60 tensors'],
    ]) {
      await show(name)
      await ui.see(text)
    }
    assert.deepEqual(await loaded(), words)
    page.off('response', collect)
  }),
)

for (const mode of ['open', 'private']) {
  const step = (name, run, expected) => test(`${mode}: ${name}`, ui.step(run, expected))
  // The views look the same in both.
  const inspect = (name) => mode === 'open' && ui.inspect(name)

  step('the gateway follows the mode', async () => {
    await daemon.run('cluster', 'config', 'propose', 'cluster.private', String(mode === 'private'))
    await page.reload()
    await show('tables/plain.csv')
    const link = await page.getByRole('link', { name: 'Download' }).getAttribute('href')
    const proxied = { headers: { via: '1.1 proxy' } }
    assert.equal((await fetch(new URL(`/ipfs/${cid}/README.md`, link), proxied)).status, mode === 'open' ? 200 : 401)
  })

  for (const writer of ['pyarrow', 'polars', 'duckdb'])
    step(`Parquet of ${writer} has exact values across pages and row groups`, async () => {
      await show(`parquet/${writer}.parquet`)
      assert.deepEqual(await rowsFrom(1), parquetRows.slice(0, 50))
      await ui.see(`5,000 rows · 14 columns · 3 row groups · ${writer === 'polars' ? 'zstd' : 'snappy'}`)
      assert.equal(
        (await grid.locator('th small').allTextContents()).join(' '),
        'int64 uint64 string string float32 bool decimal(9, 2) decimal(38, 10) date timestamp[µs, UTC] ' +
          'timestamp[ns] list<int64> struct<x: int32, tags: list<string>> binary',
      )

      await ui.press('Next')
      assert.deepEqual(await rowsFrom(51), parquetRows.slice(50, 100))
      assert.deepEqual(await goToRow(2031), parquetRows.slice(2030, 2080))
      await ui.press('Previous')
      assert.deepEqual(await rowsFrom(1981), parquetRows.slice(1980, 2030))
      assert.deepEqual(await goToRow(4991), parquetRows.slice(4990))
      assert.ok(await ui.button('Next').isDisabled())
      if (writer === 'duckdb') await inspect('parquet')
    })

  step('Parquet with other codecs and encodings', async () => {
    for (const name of ['gzip', 'brotli', 'lz4', 'zstd', 'none', 'encodings']) {
      await show(`parquet/${name}.parquet`)
      assert.deepEqual(await rowsFrom(1), parquetRows.slice(0, 50), name)
    }
  })

  step('the first rows read little of a large row group', async () => {
    for (const writer of ['pyarrow', 'polars', 'duckdb', 'duckdb-zstd']) {
      await show(`parquet/large-${writer}.parquet`)
      const [[id, text]] = await rowsFrom(1)
      assert.deepEqual([id, text], ['0', parquetRows[0][3]])
      assert.ok(bytesRead() < 768 * KiB, `${writer}: ${bytesRead()}`)
      assert.deepEqual((await goToRow(5000))[0], ['4999', parquetRows[4999][3]])
    }
  })

  step('Parquet’s pages are not requested again for the next rows', async () => {
    for (const writer of ['pyarrow', 'polars', 'duckdb']) {
      await show(`parquet/large-${writer}.parquet`)
      await rowsFrom(1)
      const before = bytesRead()
      await ui.press('Next')
      assert.deepEqual((await rowsFrom(51))[0], ['50', parquetRows[50][3]])
      await ui.press('Previous')
      await rowsFrom(1)
      assert.equal(bytesRead(), before, writer)
    }
  })

  step('Parquet with infinite dates and times in UTC', async () => {
    await show('parquet/times.parquet')
    assert.deepEqual(await rowsFrom(1), [['infinity', '-infinity', 'infinity', '-infinity', '23:02:03', '01:02:03']])
    assert.deepEqual((await grid.locator('th small').allTextContents()).slice(-2), ['time[µs, UTC]', 'time[µs]'])
    await inspect('parquet-times')
  })

  step('quotes hide no rows without a note', async () => {
    await show('damaged/stray.tsv')
    const texts = async () => (await rowsFrom(1)).map(([, text]) => text)
    assert.deepEqual(await texts(), ['"Hello" he said', '"unclosed quote', 'third', 'fourth"', 'fifth'])
    await ui.see('Row 1 and 1 more on this page: a quote is not closed')
    await inspect('stray-quotes')

    await show('damaged/joined.tsv')
    await ui.see('Row 1: quotes join several lines')
    assert.deepEqual(await texts(), ['unclosed quote\n2\tsecond\n3\tthird', 'fourth'])

    await show('damaged/mixed.csv')
    await ui.see('Row 3: quotes join several lines')
    assert.deepEqual(await texts(), ['"Hello" he said', 'a, b', 'two\nlines'])
    await inspect('joined-lines')
  })

  step('CSV as spreadsheets save it', async () => {
    for (const [name, [, facts]] of Object.entries(SHEETS)) {
      await show(`tables/${name}`)
      await ui.see(`CSV · 2 rows · 3 columns · ${facts}`)
      assert.deepEqual([await names(), ...(await cells())], SHEET, name)
      assert.equal(await page.locator('.preview .notice').count(), 0, name)
    }
    await inspect('csv')

    await page.getByLabel('View as').selectOption('Text')
    await page.locator('pre').getByText('sep=^').waitFor()
  })

  step('CSV is read by ranges, which may end within a cell or a character', async () => {
    for (const [name, text] of Object.entries({ break: 'one\ntwo', utf8: 'one€', 'late-ansi': 'oneé' })) {
      await show(`tables/${name}.csv`)
      await ui.press('Next')
      assert.deepEqual((await rowsFrom(51)).flat(), ['51', text, '52', 'b'])
    }

    await show('tables/long.csv')
    await ui.press('Next')
    assert.deepEqual((await rowsFrom(51)).at(-1), ['100', 'some words'])
    await ui.press('Previous')
    assert.deepEqual((await rowsFrom(1))[0], ['1', 'some words'])
    assert.ok(bytesRead() <= 128 * KiB)
  })

  step('JSON Lines keeps its numbers and the order of its keys', async () => {
    await show('tables/lines.jsonl')
    assert.deepEqual((await rowsFrom(1)).slice(0, 2), [
      ['9007199254740993', MARKUP, '["猫", {"a": 1.50}]', 'NaN', ''],
      ['-1', '', '', 'null', 'a, "b": }'],
    ])
    assert.deepEqual(await names(), ['id', '2', 'tags', 'loss', '__proto__'])
    await inspect('jsonl')

    await ui.press('Next')
    assert.deepEqual((await rowsFrom(51)).at(-1), ['62'])
    await ui.see('JSON Lines · 62 rows')
  })

  step('safetensors lists its tensors from the header', async () => {
    await show('model.safetensors')
    await ui.see('60 tensors · 491,520 parameters')
    assert.deepEqual(await page.getByLabel('Metadata').locator('*').allTextContents(), ['format', 'pt', 'note', MARKUP])
    assert.ok(bytesRead() < 80 * KiB)

    await ui.press('Next')
    await ui.row().getByText('layers.50.weight').waitFor()
    assert.deepEqual(await ui.row().locator('td').allTextContents(), [
      'layers.50.weight',
      'BF16',
      '[128, 64]',
      '8,192',
      '16 KiB',
    ])
    await inspect('safetensors')
  })

  step('a file without a name is known by its bytes, or shown as the user chooses', async () => {
    const open = async (name) => ui.visit(`files?path=${await daemon.run('resolve', `/ipfs/${cid}/${name}`)}`)
    await open('parquet/polars.parquet')
    await ui.see('Parquet · 5,000 rows')
    await open('model.safetensors')
    await ui.see('60 tensors')
    await open('tables/excel.csv')
    await page.getByLabel('View as').selectOption('Table (CSV)')
    assert.deepEqual(await rowsFrom(1), SHEET.slice(1))
  })

  step('a README is rendered below its folder, and stays within it', async () => {
    await show('')
    await markdown.getByRole('heading', { name: 'Shapes', level: 2 }).waitFor()
    await markdown.getByText('All metadata').waitFor()
    assert.deepEqual(await markdown.locator('dd .chip').allTextContents(), ['mit', 'en', 'de', MARKUP])
    assert.deepEqual(await markdown.locator('td').allTextContents(), ['train', '100', 'test', '20'])
    await markdown.getByText('Circles in many colours & sizes.').waitFor()
    await markdown.locator('pre').getByText('print("<b>")').waitFor()
    await markdown.getByText('<script>alert(1)</script>').waitFor()
    assert.doesNotMatch(await markdown.textContent(), /hidden remark/)

    assert.deepEqual(await markdown.locator('a').allTextContents(), ['the table', 'the end', 'the site'])
    assert.equal(await markdown.locator('img, script, iframe').count(), 1)
    assert.equal(await markdown.getByText('not loaded').count(), 4)
    await markdown.getByAltText('a circle').scrollIntoViewIfNeeded()
    assert.ok(await isDrawn(markdown.getByAltText('a circle')))
    await inspect('readme')

    await ui.follow('the end')
    const last = await markdown.getByRole('heading', { name: 'Last words' }).boundingBox()
    assert.ok(last.y < page.viewportSize().height)
    await ui.follow('the table')
    assert.deepEqual(await rowsFrom(1), SHEET.slice(1))

    await show('README.md')
    assert.ok(await isDrawn(markdown.getByAltText('a circle')))
    await page.getByLabel('View as').selectOption('Text')
    await page.locator('pre').getByText('# Shapes').waitFor()
  })

  step('markup in a name or a page does nothing', async () => {
    await show('tables')
    await ui.follow(`${ODD_NAME}.csv`)
    await rowsFrom(1)
    assert.deepEqual(await names(), [MARKUP, 'b'])
    assert.equal(await page.locator('main img').count(), 0)

    await show('page.html')
    await page.locator('pre').getByText('<img src=').waitFor()
    assert.equal(page.frames().length, 1)
  })

  step('a folder of pictures is a gallery', async () => {
    const tiles = page.locator('.gallery li')
    const viewer = page.getByRole('dialog')
    await show('pictures')
    assert.ok(await isDrawn(tiles.first().locator('img')))
    assert.equal(await tiles.count(), 50)
    await markdown.getByText('Beyond the first page').waitFor()
    await inspect('gallery')

    await ui.press('149.svg')
    await ui.press('Next picture')
    assert.ok(await isDrawn(viewer.getByAltText('150.svg')))
    await inspect('picture')
    for (const name of ['149.svg', '148.svg']) {
      await page.keyboard.press('ArrowLeft')
      assert.ok(await isDrawn(viewer.getByAltText(name)))
    }
    await page.keyboard.press('Escape')

    await ui.press('Next')
    await tiles.filter({ hasText: 'broken.png' }).scrollIntoViewIfNeeded()
    await ui.see('Damaged or unavailable')
    await ui.press(`${ODD_NAME}.svg`)
    assert.ok(await isDrawn(viewer.getByAltText(`${ODD_NAME}.svg`)))
    await ui.press('Close')
    assert.equal(requested(/\/share$/).length, mode === 'private' ? 1 : 0)

    await ui.press('List')
    await ui.row('150.svg').waitFor()
  })

  step('damaged and oversized files say what is wrong', async () => {
    const messages = {
      'damaged/binary.csv': 'It has bytes that are not text',
      'damaged/endless.csv': 'after row 1 the file has a line of more than 4 MiB',
      'damaged/wide.csv': 'The first 100 of 5,000 columns are shown',
      'damaged/empty.csv': 'No rows',
      'damaged/cut.jsonl': 'Row 3: the line is not JSON',
      'damaged/cut.parquet': 'it is cut off, or of another format',
      'damaged/empty.parquet': 'it is cut off, or of another format',
      'damaged/understated.parquet': 'The column id is damaged: a page is larger than it states',
      'damaged/long-footer.parquet': 'Its footer has 17 MiB; a preview reads at most 16 MiB',
      'damaged/lists.parquet': 'Its footer is damaged',
      'parquet/wide.parquet': 'The first 100 of 150 columns are shown',
      'parquet/empty.parquet': 'Parquet · 0 rows · 1 column',
      'parquet/huge-cell.parquet': 'The column huge is not shown: it needs more than 256 MiB of memory',
      'damaged/cut.safetensors': 'it lacks data of 2 tensors',
      'damaged/length.safetensors': 'Its header would be longer than the file',
      'damaged/long-header.safetensors': 'Its header has 17 MiB',
      'damaged/text.safetensors': 'Its header is not JSON',
      'damaged/shape.safetensors': 'The tensor a has no valid type, shape or offsets',
      'damaged/long.md': 'The first 256 KiB are shown',
      'damaged/cells.md': 'It has more than 100,000 blocks and table cells',
      'damaged/binary.md': 'It is not text',
    }
    for (const [name, message] of Object.entries(messages)) {
      await show(name)
      await ui.see(message)
      if (name.includes('/long-')) assert.ok(bytesRead() < 80 * KiB, name)
    }
    await inspect('unreadable')
  })

  step('what is sound in a damaged table is shown', async () => {
    await show('damaged/page.parquet')
    await ui.see('The column id is damaged')
    assert.deepEqual((await cells())[0], ['not read', ...parquetRows[0].slice(1)])

    await show('damaged/uneven.csv')
    await ui.see('Row 1 and 1 more on this page: not the 2 cells that the first line has')
    await ui.see('Row 2: a quote is not closed')
    await ui.see('1 cell on this page is cut after 2,000 characters')
    await inspect('damaged')
    await ui.press('more')
    assert.deepEqual(await cells(), [
      ['1', '', ''],
      ['2', '"open', ''],
      ['3', 'x', 'extra'],
      ['4', `${'y'.repeat(2000)}…less`, ''],
    ])
  })
}

test(
  'a table continues after its gateway was away',
  ui.step(async () => {
    await show('parquet/large-pyarrow.parquet')
    await rowsFrom(1)
    await page.context().setOffline(true)
    await page.getByLabel('Go to row').fill('90001')
    await page.keyboard.press('Enter')
    await ui.see('This browser cannot reach the gateway')
    await page.context().setOffline(false)
    assert.equal((await rowsFrom(90_001))[0][0], '90000')
  }, /net::ERR_/),
)
