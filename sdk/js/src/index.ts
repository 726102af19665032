/** A client of ipfs-kit. Start with `IPFSClient`; its `api` calls any other route. */
export { Api, type ClientOptions, type Routes, type Schemas } from './api.js'
export {
  type AddOptions,
  type Added,
  Bytes,
  type DirectoryEntry,
  type EventOptions,
  IPFSClient,
  type RunJobOptions,
} from './client.js'
export { type ErrorKind, IPFSError, TaskError } from './errors.js'
export type { Content, Entry } from './upload.js'
