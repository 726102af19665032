/** Brotli, with its output held to the given length. It has a script of its own because of its dictionary. */
import { BrotliOutput } from 'hyparquet-compressors/src/brotli.streams.js'

export { decompressBrotli } from 'hyparquet-compressors/src/brotli.js'

// The library replaces a full buffer by a larger one without end, and has no option against it.
Object.defineProperty(BrotliOutput.prototype, 'buffer', {
  set(this: BrotliOutput, buffer: Uint8Array) {
    Object.defineProperty(this, 'buffer', {
      get: () => buffer,
      set() {
        throw new Error('a page is larger than it states')
      },
    })
  },
})
