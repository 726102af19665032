// Writes the files that the binary embeds. With --check it fails if they differ from what the source gives.
import { readFileSync, readdirSync, writeFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { gzipSync } from 'node:zlib'
import { build } from 'esbuild'

process.chdir(import.meta.dirname)
const ASSETS = '../src/server/http/ui/assets'

const libraries = Object.keys(JSON.parse(readFileSync('package.json')).dependencies)
const licences = libraries.map(
  (name) => `/*! ${name}\n\n${readFileSync(`node_modules/${name}/LICENSE`, 'utf8').replaceAll('\r', '')}*/`,
)
const { outputFiles } = await build({
  absWorkingDir: import.meta.dirname,
  entryPoints: { app: 'src/main.tsx' },
  outdir: ASSETS,
  bundle: true,
  minify: true,
  format: 'esm',
  target: 'es2022',
  legalComments: 'none',
  footer: { js: licences.join('\n') },
  write: false,
})
const files = [
  ...outputFiles.map(({ path, contents }) => [basename(path), contents]),
  ...readdirSync('static').map((name) => [name, readFileSync(join('static', name))]),
]
for (const [name, contents] of files) {
  if (!process.argv.includes('--check')) {
    writeFileSync(join(ASSETS, name), contents)
  } else if (!readFileSync(join(ASSETS, name)).equals(contents)) {
    console.error(`the embedded ${name} differs from its source: run 'npm run build' in ui/`)
    process.exit(1)
  }
}
console.log(
  `the dashboard has ${files.reduce((sum, [, contents]) => sum + gzipSync(contents).length, 0)} bytes, compressed`,
)
