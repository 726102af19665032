// What the peer was sent, and the search for secrets in it.
import { bases } from 'multiformats/basics'
import { CID } from 'multiformats/cid'
import { encode, hex, sha256 } from './wire.mjs'

/** Every name, parameter and file of the cluster contains its word. */
export const WORDS = { name: 'secret-name', parameter: 'secret-parameter', block: 'secret-block' }
/** The channel with all decrypted bytes of a connection. It alone has the echoes of the peer's questions. */
export const CONNECTION = 'connection'

const CODECS = [0x55, 0x70, 0x71, 0x72]
const BASES = ['base32', 'base32upper', 'base36', 'base58btc', 'base64', 'base64url'].map(name => bases[name])

function spellings ({ multihash }) {
  const { bytes, digest } = multihash
  const binaries = [digest, bytes, ...CODECS.map(codec => CID.createV1(codec, multihash).bytes)]
  const texts = binaries.flatMap(binary => BASES.map(base => base.baseEncode(binary)))
  const dhtPosition = sha256(bytes)
  const listOfNumbers = encode([...digest]).subarray(2)
  return [digest, hex(digest), dhtPosition, listOfNumbers, ...texts]
}

export class Recording {
  #tracks = new Map()
  #notes = new Set()
  #asked = new Set()

  add (channel, member, bytes) {
    const key = `${channel} ${member}`
    if (!this.#tracks.has(key)) this.#tracks.set(key, { channel, member, chunks: [] })
    this.#tracks.get(key).chunks.push(Buffer.from(bytes))
  }

  /** Records a finding that needs no search: something that is for members, whatever it contains. */
  note (channel, member, kind) {
    this.#notes.add(`${channel}: ${kind} from ${member}`)
  }

  clear () {
    this.#notes.clear()
    this.#tracks.clear()
  }

  expectEcho (cid) {
    this.#asked.add(hex(cid.multihash.digest))
  }

  /** The words and those of `cids` that were sent, as lines such as "Bitswap want: CID from worker (Qm…)". */
  findings (cids) {
    const secrets = cids.map(cid => ({ cid, patterns: spellings(cid) }))
    const found = [...this.#notes]
    for (const { channel, member, chunks } of this.#tracks.values()) {
      const bytes = Buffer.concat(chunks)
      for (const [kind, word] of Object.entries(WORDS)) {
        if (bytes.includes(word)) found.push(`${channel}: ${kind} from ${member}`)
      }
      for (const { cid, patterns } of secrets) {
        if (channel === CONNECTION && this.#asked.has(hex(cid.multihash.digest))) continue
        if (patterns.some(pattern => bytes.includes(pattern))) found.push(`${channel}: CID from ${member} (${cid})`)
      }
    }
    return found.sort()
  }
}
