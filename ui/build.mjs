// Writes the files that the binary embeds. With --check it fails if they differ from what the source gives.
// UNEMBEDDED=DIR writes them there instead, for tests/browser.mjs.
import { mkdirSync, readFileSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { basename, join, resolve } from 'node:path'
import { gzipSync } from 'node:zlib'
import { build } from 'esbuild'

const ASSETS = resolve(process.env.UNEMBEDDED ?? join(import.meta.dirname, '../src/server/http/ui/assets'))
process.chdir(import.meta.dirname)

const { outputFiles, metafile } = await build({
  absWorkingDir: import.meta.dirname,
  entryPoints: { app: 'src/main.tsx' },
  outdir: 'assets',
  bundle: true,
  splitting: true,
  minify: true,
  format: 'esm',
  target: 'es2022',
  legalComments: 'none',
  metafile: true,
  write: false,
})

/** The licences of the packages that have code in the scripts. */
function licences() {
  const folderOf = (path) => /^.*node_modules\/(@[^/]+\/)?[^/]+/.exec(path)?.[0] ?? []
  const folders = new Set(Object.keys(metafile.inputs).flatMap(folderOf))
  const texts = [...folders].sort().map((folder) => {
    const file = readdirSync(folder).find((name) => /^licen[cs]e/i.test(name))
    if (!file) throw new Error(`${folder} has no file with its licence`)
    const text = readFileSync(join(folder, file), 'utf8').replaceAll('\r', '')
    return `# ${folder.split('node_modules/').at(-1)}\n\n${text}`
  })
  return Buffer.from(texts.join('\n\n'))
}

const files = new Map([
  ...outputFiles.map(({ path, contents }) => [basename(path), contents]),
  ...readdirSync('static').map((name) => [name, readFileSync(join('static', name))]),
  ['licences.txt', licences()],
])

// The binary includes this list, since the names of the scripts change with their content.
const rows = [...files.keys()].sort().map((name) => `    ("${name}", include_bytes!("${name}")),\n`)
files.set('list.in', Buffer.from(`&[\n${rows.join('')}]\n`))

if (process.argv.includes('--check')) {
  const embedded = readdirSync(ASSETS)
  const differs = (name) => !embedded.includes(name) || !readFileSync(join(ASSETS, name)).equals(files.get(name))
  const outdated = embedded.find((name) => !files.has(name)) ?? [...files.keys()].find(differs)
  if (outdated) {
    console.error(`the embedded ${outdated} differs from its source: run 'npm run build' in ui/`)
    process.exit(1)
  }
} else {
  mkdirSync(ASSETS, { recursive: true })
  const isOldScript = (name) => /-[A-Z0-9]{8}\.(js|css)$/.test(name) && !files.has(name)
  for (const name of readdirSync(ASSETS).filter(isOldScript)) rmSync(join(ASSETS, name))
  for (const [name, contents] of files) writeFileSync(join(ASSETS, name), contents)
}

const compressed = [...files.values()].reduce((sum, contents) => sum + gzipSync(contents).length, 0)
console.log(`the dashboard has ${compressed} bytes, compressed`)
