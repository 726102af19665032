/** Types for the libraries, and the parts of them, that come without. */

// @types/papaparse would bring Node's globals into the page's code.
declare module 'papaparse' {
  export interface Parsed {
    data: string[][]
    /** Quotes that are out of place. */
    errors: unknown[]
    /** `cursor` is where the last complete row ends. */
    meta: { cursor: number }
  }

  export class Parser {
    constructor(config: { delimiter: string; newline: '\n'; preview: number; fastMode: false })
    parse(input: string, baseIndex: 0, ignoreLastRow: boolean): Parsed
  }
}

// The package's main module starts WebAssembly, which the page's policy forbids.
declare module 'hyparquet-compressors/src/gzip.js' {
  export { gunzip } from 'hyparquet-compressors'
}
declare module 'hyparquet-compressors/src/lz4.js' {
  export { decompressLz4, decompressLz4Raw } from 'hyparquet-compressors'
}
declare module 'hyparquet-compressors/src/brotli.js' {
  export { decompressBrotli } from 'hyparquet-compressors'
}
declare module 'hyparquet-compressors/src/brotli.streams.js' {
  export class BrotliOutput {}
}
