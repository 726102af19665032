// Writes src/schema.ts and src/parameters.ts from the OpenAPI document of IPFS_KIT_BIN. With --check it fails if they differ.
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import openapiTS, { astToString } from 'openapi-typescript'
import { format, resolveConfig } from 'prettier'
import { Daemon } from './daemon.mjs'

const SOURCES = join(import.meta.dirname, '../src')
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

async function write(name, code) {
  const file = join(SOURCES, name)
  const header = '// Written by `npm run generate` from /openapi.json. Do not edit.\n'
  const source = await format(header + code, { ...(await resolveConfig(file)), filepath: file })

  if (!process.argv.includes('--check')) {
    writeFileSync(file, source)
  } else if (source !== readFileSync(file, 'utf8')) {
    console.error(`the API and sdk/js/src/${name} differ: run 'npm run generate' in sdk/js`)
    process.exit(1)
  }
}

// Only the routes whose options the client checks, to keep bundles small.
const client = readFileSync(join(SOURCES, 'client.ts'), 'utf8')
const parameters = routes
  .filter(([name]) => client.includes(`checkedFor('${name}'`))
  .map(([name, { properties }]) => [name, Object.keys(properties.request.properties.query.properties)])

await write('schema.ts', astToString(types).replaceAll('@description ', ''))
await write('parameters.ts', `export const PARAMETERS = ${JSON.stringify(Object.fromEntries(parameters))}`)
console.log(`src/schema.ts has the API's ${routes.length} routes`)
