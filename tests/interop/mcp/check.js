// Makes the calls of calls.json with the official JavaScript client. Started by mcp.sh.
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { Client, StreamableHTTPClientTransport } from '@modelcontextprotocol/client'
import { StdioClientTransport } from '@modelcontextprotocol/client/stdio'

const calls = JSON.parse(readFileSync(new URL('calls.json', import.meta.url), 'utf8'))
const args = ['--repo', 'master', 'mcp', '--allow-write', '--allow-folder', 'shared']
const requestInit = { headers: { Authorization: `Bearer ${process.env.TOKEN}` } }
const transports = [
  () => new StdioClientTransport({ command: process.env.BIN, args }),
  () => new StreamableHTTPClientTransport(new URL(process.env.URL), { requestInit })
]

for (const [mode, revision] of [['auto', '2026-07-28'], ['legacy', '2025-11-25']]) {
  for (const transport of transports) {
    const client = new Client({ name: 'check', version: '1' }, { versionNegotiation: { mode } })
    await client.connect(transport())
    assert.equal(client.getNegotiatedProtocolVersion(), revision)
    assert.deepEqual(new Set((await client.listTools()).tools.map(tool => tool.name)), new Set(calls.map(call => call.tool)))
    const kept = {}
    const filled = value => JSON.parse(JSON.stringify(value).replace(/\$[A-Z]+/g, name => kept[name]))
    for (const call of calls) {
      const result = await client.callTool({ name: call.tool, arguments: filled(call.with) })
      for (const [path, wanted] of Object.entries(filled(call.gives))) {
        const found = path.split('.').reduce((value, key) => value?.[key], result.structuredContent)
        assert.deepEqual(found, wanted, `${call.tool}, ${path}: ${result.content[0].text}`)
      }
      for (const [name, key] of Object.entries(call.keep ?? {})) kept[name] = result.structuredContent[key]
    }
    const { contents } = await client.readResource({ uri: `ipfs://${kept.$NOTES}/note%201.txt` })
    assert.equal(contents[0].text, 'note 1\n')
    await client.close()
  }
}
