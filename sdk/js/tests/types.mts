// Compiled against the packed declarations, and never run.
import { IPFSClient } from 'ipfs-kit-sdk'

const { api } = new IPFSClient()
export const leader: string | null = (await api.call('GET /api/v2/cluster/status')).leader
// @ts-expect-error: no such route
await api.call('GET /api/v2/nothing')
// @ts-expect-error: the body is required
await api.call('POST /api/v2/peers/ban')
// @ts-expect-error: `seconds` is a number
await api.call('POST /api/v2/peers/ban', { body: { peer: '', seconds: '1' } })
// @ts-expect-error: the route streams
await api.call('GET /api/v2/events')
