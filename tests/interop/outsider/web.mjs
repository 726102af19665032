// HTTP: the members' delegated router and fallback gateway, which have nothing, and a client of their gateways.
import { once } from 'node:events'
import { createServer } from 'node:http'
import { buffer } from 'node:stream/consumers'

export class Web {
  constructor (recording) {
    this.recording = recording
  }

  async start () {
    this.server = createServer(async (request, response) => {
      const [, name, route, , subject] = request.url.split('/')
      const channel = route === 'routing' ? `router ${subject}` : 'fallback gateway'
      this.recording.add(channel, name, [request.url, ...request.rawHeaders].join('\n'))
      this.recording.add(channel, name, await buffer(request).catch(() => ''))
      response.writeHead(request.method === 'PUT' ? 200 : 404).end()
    })
    await once(this.server.listen(0, '127.0.0.1'), 'listening')
  }

  urlFor (name) {
    return `http://127.0.0.1:${this.server.address().port}/${name}`
  }

  async askForContent (member, cid) {
    for (const query of ['', '?format=raw', '?format=car']) await this.#ask(member, 'gateway', cid, `/ipfs/${cid}${query}`)
    await this.#ask(member, 'gateway HEAD', cid, `/ipfs/${cid}`, { method: 'HEAD', headers: { 'cache-control': 'only-if-cached' } })
    await this.#ask(member, 'routing API providers', cid, `/routing/v1/providers/${cid}`)
  }

  async askForName (member, name) {
    const headers = { accept: 'application/vnd.ipfs.ipns-record' }
    await this.#ask(member, 'gateway ipns', name, `/ipns/${name}`, { headers })
    await this.#ask(member, 'routing API ipns', name, `/routing/v1/ipns/${name}`, { headers })
  }

  /** Any status but 401 says something about the CID. */
  async #ask ({ name, gateway }, channel, cid, path, options) {
    // The members run as this user, who needs no token unless a proxy has forwarded the request.
    const headers = { via: '1.1 outsider', ...options?.headers }
    const response = await fetch(gateway + path, { redirect: 'manual', ...options, headers })
    const text = [...response.headers].join('\n') + Buffer.from(await response.arrayBuffer()).toString('latin1')
    this.recording.add(channel, name, Buffer.from(text.replaceAll(cid.toString(), ''), 'latin1'))
    if (response.status !== 401) this.recording.note(channel, name, `status ${response.status}`)
  }

  stop () {
    this.server.close()
    this.server.closeAllConnections()
  }
}
