// Writes src/schema.ts from the OpenAPI document of IPFS_KIT_BIN. With --check it fails if the file differs.
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import openapiTS, { astToString } from 'openapi-typescript'
import { format, resolveConfig } from 'prettier'
import { Daemon } from './daemon.mjs'

const FILE = join(import.meta.dirname, '../src/schema.ts')
/** Second names of routes, and the Pinning Service API, which has clients of its own. */
const LEFT_OUT = /^\w+ \/(api\/v1|pinning)\/|^GET \/api\/v0\//

const object = (properties, required = Object.keys(properties)) => ({ type: 'object', properties, required })

/** An operation as one schema: `request`, and `json` or `line` for the forms of its reply. */
function route({ summary, parameters, requestBody, responses }) {
  const required = parameters.filter((parameter) => parameter.required).map(({ name }) => name)
  const query = Object.fromEntries(
    parameters.map(({ name, schema: { type, items, enum: values }, description }) => [
      name,
      { type, items, enum: values, description },
    ]),
  )
  const body = requestBody?.content['application/json']?.schema
  const request = { ...(parameters.length && { query: object(query, required) }), ...(body && { body }) }
  const { content, description = '' } = responses[200] ?? {}
  const forms = description.split(', or ')
  const reply = (content?.['application/x-ndjson'] ?? content?.['application/json'])?.schema
  const parts = {
    request: parameters.length || body ? object(request, required.length ? ['query', 'body'] : ['body']) : {},
    ...(responses[200] && !content && { json: { type: 'null' } }),
    ...(forms.includes('JSON') && { json: reply }),
    ...(forms.some((form) => form.startsWith('JSON lines')) && { line: reply }),
  }
  return { ...object(parts), description: summary }
}

const daemon = await new Daemon('schema').start()
const text = await (await fetch(`${daemon.url}/openapi.json`)).text()
await daemon.kill()
// TypeScript has no use for formats such as uint64.
const { openapi, info, paths, components } = JSON.parse(text, (key, value) =>
  key === 'format' && typeof value === 'string' ? undefined : value,
)

const routes = Object.entries(paths)
  .flatMap(([path, methods]) =>
    Object.entries(methods).map(([method, operation]) => [`${method.toUpperCase()} ${path}`, operation]),
  )
  .filter(([name]) => !LEFT_OUT.test(name))
  .map(([name, operation]) => [name, route(operation)])
const schemas = { ...components.schemas, Routes: object(Object.fromEntries(routes)) }
const types = await openapiTS(
  { openapi, info, components: { schemas } },
  { defaultNonNullable: false, emptyObjectsUnknown: true },
)
const header = '// Written by `npm run generate` from /openapi.json. Do not edit.\n'
const source = await format(header + astToString(types).replaceAll('@description ', ''), {
  ...(await resolveConfig(FILE)),
  filepath: FILE,
})

if (!process.argv.includes('--check')) {
  writeFileSync(FILE, source)
} else if (source !== readFileSync(FILE, 'utf8')) {
  console.error("the API and sdk/js/src/schema.ts differ: run 'npm run generate' in sdk/js")
  process.exit(1)
}
console.log(`src/schema.ts has the API's ${routes.length} routes`)
