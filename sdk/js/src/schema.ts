// Written by `npm run generate` from /openapi.json. Do not edit.
export type paths = Record<string, never>
export type webhooks = Record<string, never>
export interface components {
  schemas: {
    /** A line of `add`: progress (`Bytes`), or a file or folder that was added (`Hash`, `Size`). */
    AddEvent: {
      /** Bytes read so far. */
      Bytes?: number | null
      /** The CID. */
      Hash?: string | null
      /** Permissions in octal, with a leading 0. */
      Mode?: string | null
      /** Modification time in seconds since 1970. */
      Mtime?: number | null
      /** Nanoseconds of the modification time. */
      MtimeNsecs?: number | null
      /**
       * The path of the file or folder, or its CID when it has no name.
       * @default
       */
      Name: string
      /** Size of the DAG in bytes, as text. */
      Size?: string | null
    }
    /** The reply of `swarm/addrs`. */
    AddrsReply: {
      /** The known addresses by peer ID. */
      Addrs: {
        [key: string]: string[]
      }
    }
    /** A problem that the operator has to look at. */
    AlertReply: {
      /** The problem and its remedy */
      message: string
      /**
       * The kind of problem: `member-lost`, `member-silent`, `member-duplicated`, `member-outdated`,
       *     `master-unreachable`, `two-masters`, `pins-under-replicated`, `copies-failed`, `disk-low`,
       *     `draining`, `few-holders`, `tasks-full`, `kind-suspended`, `tier-failing`,
       *     `name-duplicated`, `members-stranded`, `privacy-gap`, `deletions-paused`, `clock-jumped`,
       *     `pins-in-one-zone`, `pins-forgotten`, `kind-missing`, `cluster-duplicated` or `no-leader`
       */
      name: string
      /** Peer ID of the affected member; null if the alert concerns the whole cluster */
      peer: string | null
      /** When the leader first noticed the problem, in milliseconds since 1970 */
      since_ms: number
    }
    /** The open alerts of the cluster. */
    AlertsReply: {
      /** Problems to look at, the oldest first */
      alerts: components['schemas']['AlertReply'][]
    }
    /** A token without its secret. */
    ApiToken: {
      /**
       * Whether every member of the cluster accepts the token
       * @default false
       */
      cluster: boolean
      /** Creation time, in milliseconds since 1970 */
      created_ms: number
      /** Whether the token has expired */
      expired: boolean
      /** Expiry time, in milliseconds since 1970; null for never */
      expires_ms: number | null
      /** Maximum total size of those pins in bytes; null for no limit */
      max_bytes: number | null
      /** Maximum number of pins through the Pinning Service API; null for no limit */
      max_pins: number | null
      /** The token's name */
      name: string
      /** Maximum requests per second; null for the setting `api.rate_limit` */
      rate_limit: number | null
      /** `read`, `write`, `tasks`, `pinning` or `admin` */
      scopes: string[]
    }
    /** The tokens of a node. */
    ApiTokens: {
      /** The tokens, the oldest first */
      tokens: components['schemas']['ApiToken'][]
    }
    /** The reply of `swarm/addrs/autonat`. */
    AutonatReply: {
      /** `Public`, `Private` or `Unknown`. */
      reachability: string
      /** Addresses that others have reached. */
      reachable?: string[]
      /** Addresses that another peer could not reach. */
      unreachable?: string[]
    }
    /** The result of a backend's check. */
    Backend: {
      /** Details of the result */
      detail: string
      /** `storage`, `ipfs`, `dht`, `cluster`, `api`, or the URL of a gateway or router */
      name: string
      /** `ok`, `failed`, or `idle` when it has nothing to work with */
      status: string
      /** How long the check took */
      time_ms: number
    }
    BackendCounts: {
      healthy: number
      total: number
      unhealthy: number
    }
    /** The result of checking all backends. */
    BackendsReply: {
      backends: components['schemas']['Backend'][]
      /** Whether no backend has failed */
      healthy: boolean
    }
    /** A block that is missing or damaged. */
    BadNode: {
      /** The block's CID. */
      Cid: string
      /** The problem. */
      Err: string
    }
    /** The result of a ban or unban. */
    BanReply: {
      /** Whether the peer is now banned. */
      banned: boolean
      /** The peer's ID. */
      id: string
    }
    /** Total bytes since the start, and bytes per second. */
    BandwidthLine: {
      RateIn: number
      RateOut: number
      TotalIn: number
      TotalOut: number
    }
    /** A task of a batch. */
    BatchEntry: {
      /**
       * Peer ID of the master that signed the acceptance receipt
       * @default null
       */
      accepted_by: string | null
      /**
       * Raft log index at which the task was accepted
       * @default null
       */
      accepted_index: number | null
      /**
       * How many times the task was assigned to a worker
       * @default null
       */
      attempts: number | null
      /**
       * Why the task failed
       * @default null
       */
      error: string | null
      /** The kind of `error`, such as `denied` or `busy`; null if the task was accepted */
      error_kind: string | null
      /**
       * Fencing token of the last attempt, `EPOCH.INDEX`; that of a later attempt is greater
       * @default null
       */
      fence: string | null
      /**
       * Task ID
       * @default
       */
      id: string
      /**
       * CID of the input
       * @default null
       */
      input: string | null
      /**
       * Kind of task
       * @default null
       */
      kind: string | null
      /**
       * Peer ID of the master that signed the outcome receipt
       * @default null
       */
      outcome_by: string | null
      /**
       * Raft log index of the task's outcome
       * @default null
       */
      outcome_index: number | null
      /**
       * The task's latest receipt, which can be verified without the rest of the batch, as CBOR in
       *     base64; only on request
       */
      receipt: string | null
      /**
       * CID of the result
       * @default null
       */
      result: string | null
      /**
       * `pending`, `assigned`, `running`, `completed`, `failed`, `cancelled` or `timed_out`
       * @default
       */
      state: string
      /**
       * What the task has returned, as any JSON
       * @default null
       */
      value: unknown
      /**
       * Peer ID of the task's current or last worker
       * @default null
       */
      worker: string | null
    }
    /** The result of submitting a batch. */
    BatchReply: {
      /** How many tasks were accepted */
      accepted: number
      /**
       * The tasks in the given order. One that was not accepted has the `state` `refused`, or
       *     `unknown` if no master has answered
       */
      tasks: components['schemas']['BatchEntry'][]
    }
    /** The results of a run. */
    Benchmark: {
      /** Size of each file */
      file_bytes: number
      results: components['schemas']['Measurement'][]
      /** Concurrent operations */
      workers: number
    }
    /** The reply of `block/put` and `block/stat`. */
    BlockReply: {
      /** The CID. */
      Key: string
      /** The block's size in bytes. */
      Size: number
    }
    /** The blocks that were moved or removed. */
    BlockTotal: {
      /** Number of blocks */
      blocks: number
      /** Total size of the blocks in bytes */
      bytes: number
    }
    /** Addresses of bootstrap peers. */
    BootstrapReply: {
      /** The addresses, sorted. */
      Peers: string[]
    }
    /** Where reads have found their blocks since the node's start. */
    CacheStats: {
      /** Blocks that the disk cache has evicted */
      evictions: number
      /** The sources, in the order in which they are tried */
      tiers: components['schemas']['CacheTier'][]
    }
    /** A source of blocks. */
    CacheTier: {
      /** Blocks stored in this source */
      blocks: number
      /** Total size of the stored blocks in bytes */
      bytes: number
      /** Capacity in bytes; null for no limit */
      capacity: number | null
      /** Blocks read from this source */
      hits: number
      /** `memory`, `disk` (the repo), `cache` (the disk cache), `s3` or `network` */
      tier: string
    }
    /** A change of the cluster's settings. */
    ChangeReply: {
      /** Node ID of the master that made the change */
      node: string
      /** Revision that the change created */
      revision: number
      /** The changed settings */
      settings: components['schemas']['ChangedSetting'][]
      /** Time of the change, in milliseconds since 1970 */
      time_ms: number
    }
    /** A member after a change. */
    ChangedMember: {
      /** The member's node ID in the cluster; null for a removed leecher */
      node: string | null
      /** The member's peer ID */
      peer: string
      /** `master`, `worker` or `leecher` */
      role: string
      /** `alive`, `lost`, `draining` or `removed` */
      state: string
      /**
       * Set when pins are below their target of copies without this member, or it was a master
       * @default null
       */
      warning: string | null
    }
    /** A setting before and after a change. */
    ChangedSetting: {
      /** Value after; null for the default */
      after: number | null
      /** Value before; null for the default */
      before: number | null
      /** The setting's name */
      key: string
    }
    /** A line of `cid/format` and `cid/base32`. */
    CidFormatted: {
      /**
       * The CID as it was given.
       * @default
       */
      CidStr: string
      /**
       * Why the CID cannot be converted.
       * @default
       */
      ErrorMsg: string
      /**
       * The converted CID.
       * @default
       */
      Formatted: string
    }
    /** The reply of `cid/inspect`; its keys begin in lower case, as in Kubo. */
    CidInspected: {
      /**
       * The CID as it was given.
       * @default
       */
      cid: string
      /** The same CID as version 0; empty when there is none. */
      cidV0?: string
      /**
       * The same CID as version 1.
       * @default
       */
      cidV1: string
      /** Why the input is not a valid CID. */
      errorMsg?: string
      /**
       * The multibase.
       * @default {
       *       "name": "",
       *       "prefix": ""
       *     }
       */
      multibase: components['schemas']['InspectedBase']
      /**
       * The codec.
       * @default {
       *       "code": 0,
       *       "name": ""
       *     }
       */
      multicodec: components['schemas']['InspectedCodec']
      /**
       * The hash.
       * @default {
       *       "code": 0,
       *       "digest": "",
       *       "length": 0,
       *       "name": ""
       *     }
       */
      multihash: components['schemas']['InspectedHash']
      /**
       * 0 or 1.
       * @default 0
       */
      version: number
    }
    /** A CID in the form of a DAG-JSON link. */
    CidLink: {
      /** The CID as text. */
      '/': string
    }
    /** A line of `dag/put`. */
    CidReply: {
      /** The CID. */
      Cid: components['schemas']['CidLink']
    }
    ClusterGcReply: {
      /** The members on which garbage collection failed */
      failed: components['schemas']['UncollectedMember'][]
      /**
       * Peer IDs of the members that have kept copies that the masters forgot
       * @default []
       */
      keep_forgotten: string[]
      /** The masters and workers that have collected garbage */
      members: components['schemas']['CollectedMember'][]
    }
    ClusterHold: {
      /** The number of copies that the hold requests, if it sets one */
      copies: number | null
      /** When the hold expires, in milliseconds since 1970 */
      expires_ms: number | null
      /**
       * The kind of owner, such as `pin`, `pinning_request`, `followed_name`, `version`, `job`,
       *     `task_result` or `files_tree`
       */
      kind: string
      /** The hold's name */
      name: string | null
      /**
       * The owner's name: the value of `--owner`, a token, a dataset or model, a job or a task; for
       *     a node's own pin, the pin's name
       */
      owner: string | null
      /** The root that replaces this one; the hold ends when that is copied */
      replaced_by: string | null
    }
    /** A pin in a list. */
    ClusterPin: {
      /** `member:PEER` or `token:NAME` that made the pin; null if it belongs to everyone */
      author: string | null
      /** CID that is pinned */
      cid: string
      /** Number of complete copies */
      complete: number | null
      /** The number of copies that this pin asks for; null for that of the cluster's settings */
      copies: number | null
      /** Creation time, in milliseconds since 1970 */
      created_ms: number | null
      /** Expiry time, in milliseconds since 1970 */
      expires_ms: number | null
      /** The `/ipns/` path that the pin follows */
      follows: string | null
      /** The pin's labels */
      labels: {
        [key: string]: string
      }
      /** The pin's name */
      name: string | null
      /** The job, token or other owner of the pin; null for a user's pin */
      owner: string | null
      /**
       * The root before an update: it stays until this one is copied, and is pinned again if this
       *     pin is removed first
       */
      replaces: string | null
      /** Identifies the pin in this state, for a removal or an update of exactly what was listed */
      revision: string
      /** `pinned`, `under-replicated` or `unavailable` */
      state: string | null
      /** Target number of copies */
      target: number | null
    }
    /** The pin of a user or of an owner. */
    ClusterPinEntry: {
      /** `member:PEER` or `token:NAME` that made the pin; null if it belongs to everyone */
      author: string | null
      /** CID that is pinned */
      cid: string
      /** The number of copies that this pin asks for; null for that of the cluster's settings */
      copies: number | null
      /** Creation time, in milliseconds since 1970 */
      created_ms: number | null
      /** Expiry time, in milliseconds since 1970 */
      expires_ms: number | null
      /** The `/ipns/` path that the pin follows */
      follows: string | null
      /** The pin's labels */
      labels: {
        [key: string]: string
      }
      /** The pin's name */
      name: string | null
      /** The job, token or other owner of the pin; null for a user's pin */
      owner: string | null
      /**
       * The root before an update: it stays until this one is copied, and is pinned again if this
       *     pin is removed first
       */
      replaces: string | null
      /** Identifies the pin in this state, for a removal or an update of exactly what was listed */
      revision: string
    }
    /** Pins of the cluster. */
    ClusterPinPage: {
      /** The roots. */
      cids: string[]
      /** The cursor of the next page; null on the last. */
      next: string | null
      /** Effects of a change that the caller may not expect. */
      notes?: string[]
      /** The details, if asked for. */
      pins?: components['schemas']['ClusterPin'][] | null
    }
    /** Pins of the cluster. */
    ClusterPinsReply: {
      /** The roots. */
      cids: string[]
      /** The cursor of the next page; null on the last. */
      next: string | null
      /** Effects of a change that the caller may not expect. */
      notes?: string[]
    }
    /** The free resources of the members' machines. */
    ClusterResources: {
      /** Masters and workers that have reported to the leader lately */
      members: components['schemas']['MemberResourcesReply'][]
    }
    /** An item of `cid/bases`, `cid/codecs` and `cid/hashes`. */
    CodeAndName: {
      /** The code of the base, codec or hash function. */
      Code: number
      /** The name of the base, codec or hash function. */
      Name: string
    }
    CollectedMember: {
      /** Bytes by which the member's block files have shrunk */
      freed_bytes: number
      /** Peer ID of the member */
      peer: string
      /** Number of blocks that were removed */
      removed_blocks: number
      /** Current size of the member's block files in bytes */
      used_bytes: number
    }
    /** The threads and tasks of the process. */
    Concurrency: {
      /** Requests whose response has not ended */
      active_requests: number
      /** Acceptors of the API */
      api_workers: number
      /** Asynchronous tasks on those threads */
      runtime_tasks: number
      /** Threads that all services share */
      runtime_threads: number
    }
    ConfigField: {
      Key: string
      /** The effects of a change; not in Kubo. */
      Notes?: string[]
      Value: unknown
    }
    /** The sources of a CID. */
    ContentRoute: {
      /** The CID */
      cid: string
      /** Whether the search has ended within its time limit */
      complete: boolean
      /** Whether its block is stored here */
      local: boolean
      /** The sources, best first */
      sources: components['schemas']['Source'][]
    }
    /** A member's copy of a pin. */
    CopyReply: {
      /** The S3 buckets on which a complete copy depends; null if the member has not reported them */
      buckets: string[] | null
      /** Peer ID of the member */
      peer: string
      /** Why the copy is incomplete, if known; or until when it is kept */
      reason: string | null
      /** `pinned`, `queued`, `copying`, `failed` or `away` */
      state: string
      /** The member's zone */
      zone: string | null
    }
    /** A setting of a daemon. */
    DaemonSetting: {
      /** The setting's description */
      about: string
      /** The setting's name */
      key: string
      /**
       * `default`, a file and line, an environment variable, an option or a revision of the
       *     cluster's settings
       */
      origin: string
      /**
       * Unit of its value in `cluster/config`: `bytes`, `ms`, `flag` or `number`; null if a cluster
       *     cannot set it
       */
      unit: string | null
      /** The setting's value, as `config get` prints it */
      value: string
    }
    /** The settings of a daemon. */
    DaemonSettings: {
      /** File that was read; null when there is none */
      file: string | null
      settings: components['schemas']['DaemonSetting'][]
    }
    /** The daemon at a glance. */
    DaemonStatus: {
      /** The agent version. */
      agent_version: string
      /** Total size of the stored blocks in bytes */
      block_bytes: number
      /** Stored blocks */
      blocks: number
      /** The peer id. */
      id: string
      /** Connected peers */
      peers: number
      process: components['schemas']['Process']
      /** The repo's folder, without symlinks. */
      repo: string
      requests: components['schemas']['RequestStatistics']
      /** `master`, `worker` or `leecher`; null outside a cluster */
      role: string | null
      /** `ok`. */
      status: string
      /** Seconds since the daemon's start */
      uptime: number
      workers: components['schemas']['WorkerStatus'][]
    }
    /** The size of a DAG. */
    DagStatReply: {
      /**
       * CID of the DAG's root.
       * @default
       */
      Cid: string
      /** Number of blocks in the DAG. */
      NumBlocks?: number
      /** Total size of the DAG's blocks in bytes. */
      Size?: number
    }
    /** A pack whose blocks count as absent. */
    DamagedPack: {
      /** The number of its blocks that this node has nowhere else */
      blocks: number
      /** The URL of the pack's object */
      object: string
      /** Why the pack counts as damaged */
      reason: string
      /** The tier's name */
      tier: string
    }
    DhtBucket: {
      Peers: components['schemas']['DhtServer'][]
    }
    DhtLine: {
      Buckets: components['schemas']['DhtBucket'][]
      Name: string
    }
    DhtServer: {
      AgentVersion: string
      Connected: boolean
      ID: string
      /** When the server last responded. */
      LastQueriedAt: string
    }
    /** The result of `doctor`. */
    DoctorReply: {
      /** The result of each check */
      findings: components['schemas']['Finding'][]
      /** Whether nothing needs a change */
      healthy: boolean
    }
    /** Numbers of tasks that have ended. */
    EndedTasks: {
      /** Tasks that have completed */
      completed: number
      /** Tasks that have failed or timed out */
      failed: number
    }
    /** A node of a tree. */
    EntryReply: {
      cid: string
      /** The recorded permission bits */
      mode?: number | null
      /** The recorded time of modification: seconds since 1970, and nanoseconds */
      mtime?: [number, number] | null
      name?: string
      /** Bytes of a file, a chunk or a target */
      size: number
      /** Target of a symbolic link */
      target?: string
      type: components['schemas']['EntryType']
    }
    EntryType: ('file' | 'directory' | 'symlink') | 'unknown'
    /** The JSON body of an error response. */
    ErrorBody: {
      /** Kubo's error code: 0 for a failure, 1 for a client error. */
      Code: number
      /**
       * `not_found`, `invalid`, `denied`, `conflict`, `busy`, `timeout`, `offline`, `corrupt` or
       *     `bug`; not in Kubo.
       */
      Kind?: string | null
      /** The message. */
      Message: string
      /** Always `error`. */
      Type: string
    }
    /** Something that happened on a node or in its cluster. */
    Event: {
      /** The event's details, whose fields depend on its type */
      data: components['schemas']['EventData']
      /** Position in this node's events, after which a reader can resume */
      id: number
      /** A one-line summary of the event */
      message: string
      /** When this node learned of the event, such as `2026-12-31T10:00:00.000Z` */
      time: string
      /** The event's type, such as `pin.added`; `missed` replaces events that were lost */
      type: string
    }
    /** The details of an event. Fields that do not apply to its type are omitted. */
    EventData: {
      /** The root of a pin, or the result of a task or a job */
      cid?: string | null
      /** How many events were missed, if known */
      count?: number | null
      /** Why a task or its attempt failed */
      error?: string | null
      /** The longest time from a heartbeat to the next event, in milliseconds */
      interval_ms?: number | null
      /** The job's id */
      job?: string | null
      /** The task's kind */
      kind?: string | null
      /** The name of a pin or an alert */
      name?: string | null
      /** The peer, the member, or the worker of a task */
      peer?: string | null
      /** The member's role */
      role?: string | null
      /** The member's state */
      state?: string | null
      /** The task's id */
      task?: string | null
      /** The topic whose events were missed */
      topic?: components['schemas']['EventTopic'] | null
    }
    /**
     * A category of events that a reader can subscribe to.
     * @enum {string}
     */
    EventTopic: 'peers' | 'members' | 'pins' | 'tasks' | 'alerts' | 'jobs'
    /** Why a task runs on its worker, or why it is not running. */
    ExplainReply: {
      /**
       * The failed attempts, oldest first
       * @default []
       */
      failures: components['schemas']['FailureReply'][]
      /** Task ID */
      id: string
      /** For a pending task: all members, and whether each can take it */
      members: components['schemas']['FitReply'][]
      /** Why the task runs on its worker, or why it is not running */
      reason: string
      /** The task's state, as in `task status` */
      state: string
    }
    /** A task of a job that did not complete. */
    FailedTask: {
      /** Names of the task's entries */
      entries: string[]
      /** Why the task failed */
      error: string
      /** Task ID; null if it was not accepted */
      id: string | null
      /**
       * The end of the task's log, as plain text; only for the first failed task of a stage, and not
       *     in a list of jobs
       */
      log?: string | null
      /**
       * A shell command that runs this input again on one machine; only for the same task, and not
       *     in a list of jobs
       */
      repeat?: string | null
      /** Name of the task's stage */
      stage?: string | null
    }
    FailureReason: {
      /** @default  */
      details: string
      /** A code such as `NOT_FOUND`. */
      reason: string
    }
    /** An attempt that failed. */
    FailureReply: {
      /** When the attempt was assigned, in milliseconds since 1970 */
      assigned_ms: number
      /** When the attempt ended, in milliseconds since 1970 */
      ended_ms: number
      /** Why the attempt failed */
      error: string
      /** Peer ID of the member that ran the attempt */
      worker: string
    }
    /** Damage in the repo. */
    FaultReply: {
      /**
       * CID of the damaged block; null when there is none or it is not known
       * @default null
       */
      cid: string | null
      /**
       * Damaged file, relative to the repo's folder
       * @default
       */
      file: string
      /**
       * Whether the damage was repaired, or removed if that was requested
       * @default false
       */
      mended: boolean
      /**
       * Offset of the damage in bytes; null when it is the whole file
       * @default null
       */
      offset: number | null
      /**
       * The problem and its remedy
       * @default
       */
      reason: string
    }
    /** One finding. */
    Finding: {
      /**
       * `peers`, `dht`, `reachability`, `peering`, `autoconf`, `bootstrap`, `router`, `gateway`, `denylist`, `tier`,
       *     `scanner`, `cluster`, `privacy` or `handler`
       */
      about: string
      /** The remedy; null when none is needed */
      advice: string | null
      /** The result of the check */
      found: string
      /** Whether the check passed */
      ok: boolean
    }
    /** Whether a member can take a task. */
    FitReply: {
      /** Whether the member can take the task, or why not */
      note: string
      /** Peer ID of the member */
      peer: string
      /** `master` or `worker` */
      role: string
    }
    /** The reply of `files/flush`. */
    FlushReply: {
      /** CID of the file or directory at the path. */
      Cid: string
    }
    /** A line of `repo/gc`: a block that was removed, or an error. */
    GcLine: {
      /** The error; only with the option `stream-errors`. */
      Error?: string
      /**
       * CID of the block, with the codec `raw`.
       * @default null
       */
      Key: components['schemas']['CidLink'] | null
    }
    HeldRoot: {
      /** The current and assigned holders; with `parts`, those of the least replicated part */
      copies: components['schemas']['CopyReply'][]
      /** The holds on this root */
      holds: components['schemas']['ClusterHold'][]
      /** The held root that contains the CID; null if the CID itself is held */
      inside: string | null
      /**
       * Risks such as a shared bucket or zone, and the members that did not report their buckets
       * @default []
       */
      notes: string[]
      /** The number of parts in which the CID is kept; null if members keep it whole */
      parts: number | null
      /**
       * The buckets on which every complete copy depends
       * @default []
       */
      shared_buckets: string[]
      /** The number of copies that the cluster keeps: the largest of its holds */
      target: number
    }
    /** The latest changes of the cluster's settings. */
    HistoryReply: {
      /** The changes, the latest first */
      changes: components['schemas']['ChangeReply'][]
    }
    /** The reply of `id`. */
    IdReply: {
      /** The peer's listen addresses, with `/p2p/…`. */
      Addresses: string[]
      /** The peer's agent version. */
      AgentVersion: string
      /** The peer id. */
      ID: string
      /** The protocols that the peer supports. */
      Protocols: string[]
      /** The public key as protobuf in base64; empty when unknown. */
      PublicKey: string
    }
    /** An event of an import. */
    ImportEvent:
      | {
          progress: components['schemas']['ImportProgress']
        }
      | {
          left_behind: components['schemas']['Skipped']
        }
      | {
          done: components['schemas']['ImportProgress']
        }
    /** A line of `dag/import`: a root or, at the end, the totals. */
    ImportEvent2: {
      /** A root of an archive, and whether it was pinned. */
      Root?: components['schemas']['ImportRoot'] | null
      /** The totals. */
      Stats?: components['schemas']['ImportStats'] | null
    }
    /** Progress of an import, and its final totals. */
    ImportProgress: {
      /** Blocks stored by this import. */
      blocks: number
      /** Links to blocks that were already stored. */
      blocks_here: number
      /** Total size of the stored blocks. */
      bytes: number
      /** Blocks of that tree that the source does not have. */
      files_missing: number
      /** The root of the imported files tree, if any. */
      files_root: string | null
      /** Items that were not imported. */
      left_behind: number
      /** Pins of the source repo. */
      pins: number
      /** Pins added by this import. */
      pins_brought: number
      /** Pins that existed before. */
      pins_here: number
    }
    /** A root of an archive. */
    ImportRoot: {
      /** The root's CID. */
      Cid: components['schemas']['CidLink']
      /** Why the root could not be pinned; empty on success. */
      PinErrorMsg: string
    }
    /** The totals of the imported archives. */
    ImportStats: {
      /** Total size of the blocks in bytes. */
      BlockBytesCount: number
      /** Number of blocks, repeated ones counted each time. */
      BlockCount: number
    }
    /** Everything that determines CIDs: the options of the request, with the node's defaults. */
    ImportTerms: {
      chunker: string
      cid_version: number
      /**
       * Whether the threshold counts a directory's whole block, or only its names and CIDs; null if
       *     the size is ignored
       */
      hamt_counts_block: boolean | null
      hamt_fanout: number
      hamt_threshold_bytes: number
      /** Code of the hash function */
      hash: number
      inline_limit: number | null
      max_directory_links: number
      max_file_links: number
      mode: number | null
      mtime: number | null
      mtime_nsecs: number | null
      raw_leaves: boolean
      trickle: boolean
    }
    /** Content with missing blocks. */
    Incomplete: {
      /** The root CID */
      cid: string
      /** Whether more paths lack blocks */
      has_more: boolean
      /** The files and folders that lack blocks, as `ROOT/PATH`; at most 100 */
      missing: string[]
      /** The name of its pin; `cluster` for a copy of a cluster pin, `files` for the files tree */
      name: string | null
    }
    /** A multibase. */
    InspectedBase: {
      /**
       * Name of the multibase
       * @default
       */
      name: string
      /**
       * Character that text in this multibase begins with
       * @default
       */
      prefix: string
    }
    /** A codec. */
    InspectedCodec: {
      /**
       * Multicodec number of the codec
       * @default 0
       */
      code: number
      /**
       * Name of the codec
       * @default
       */
      name: string
    }
    /** A hash. */
    InspectedHash: {
      /**
       * Multicodec number of the hash function
       * @default 0
       */
      code: number
      /**
       * Digest in hexadecimal
       * @default
       */
      digest: string
      /**
       * Length of the digest in bytes
       * @default 0
       */
      length: number
      /**
       * Name of the hash function
       * @default
       */
      name: string
    }
    Inspection: {
      Entry: components['schemas']['RecordFields']
      HexDump: string
      PbSize: number
      SignatureType: string
      Validation: components['schemas']['Validation'] | null
    }
    /** The backends that are in use, in the format that monitors of IPFS nodes read. */
    IpfsHealth: {
      details: components['schemas']['Backend'][]
      nodes: components['schemas']['BackendCounts']
      /** `healthy` if none has failed, `unhealthy` if the storage has, otherwise `degraded` */
      status: string
    }
    /** A line of the reply. */
    JobEvent:
      | {
          progress: components['schemas']['JobProgress']
        }
      | {
          done: components['schemas']['JobOutput']
        }
    /** A page of jobs. */
    JobList: {
      /** The jobs, the newest first */
      jobs: components['schemas']['JobStatus'][]
      /** `after` for the next page; null on the last */
      next: string | null
    }
    /** Lines that a task of a job has printed. */
    JobLog: {
      /** Why the task's log, or its rest, could not be read; `text` then only says that */
      error?: string | null
      /** Name of the task's first entry */
      first: string
      /** Name of the task's stage */
      stage: string
      /** Task ID */
      task: string
      /** Log lines; messages from the node, such as the task's error, are in square brackets */
      text: string
      /** Peer ID of the member that runs or ran the task */
      worker: string | null
    }
    /** The outcome of a job. */
    JobOutput: {
      /** CID of the folder with the results */
      cid: string
      /** Number of entries */
      entries: number
      /** The tasks that did not complete */
      failed: components['schemas']['FailedTask'][]
      /** Job ID */
      id?: string | null
      /**
       * Warnings about the results
       * @default []
       */
      notes: string[]
      /** The pushed version, such as `dataset:NAME@3` */
      pushed: string | null
      /**
       * Number of entries whose results were reused
       * @default 0
       */
      reused: number
      /**
       * Stages of the job
       * @default []
       */
      stages: components['schemas']['JobStage'][]
      /** Number of tasks */
      tasks: number
    }
    /** The progress of a job's current stage. */
    JobProgress: {
      /** The number of tasks that have ended. */
      ended: number
      /** The ID under which a foreground job is listed. */
      id?: string | null
      /** CID of the stage's input; after the first stage, the results of the previous one. */
      over: string
      /** Estimated seconds until the stage ends; `None` before a task has ended. */
      seconds_left: number | null
      /** The number of the stage, from 1. */
      stage: number
      /** The number of tasks in the stage. */
      tasks: number
      /** Why a task is waiting, if none has ended for some seconds. */
      waiting: string | null
    }
    /** The progress of a stage of a job. */
    JobStage: {
      /** CID of the results, once the stage has ended */
      cid: string | null
      /** Tasks that completed without an output */
      empty: number
      /** Tasks that have ended */
      ended: number
      /** Number of entries */
      entries: number
      /** Tasks that have failed */
      failed: number
      /** Task kind */
      kind: string
      /** Equal outputs of one name that counted as one; 0 unless a release up to 0.3.0 ran the stage */
      merged: number
      /** Name of the stage */
      name: string
      /** CID of the input, once the stage has started */
      over: string | null
      /** Entries whose results were reused */
      reused: number
      /** Name of the stage's script */
      script?: string | null
      /** Estimated seconds until the stage ends */
      seconds_left: number | null
      /** `pending`, `running`, `completed`, `failed` or `cancelled` */
      state: components['schemas']['JobState']
      /** Number of tasks, reused ones included */
      tasks: number
      /** Why a task is waiting, if no task has ended for several seconds */
      waiting: string | null
    }
    /**
     * The state of a job, a stage or a task. A failed task is `split` when two smaller ones replace
     *     it, `retried` when one does.
     * @enum {string}
     */
    JobState: 'pending' | 'running' | 'completed' | 'failed' | 'cancelled' | 'split' | 'retried'
    /** A detached job, or a foreground job of this node. */
    JobStatus: {
      /** Peer ID of the node that submitted the job */
      author: string
      /** CID of the folder with the results, which are partial if the job failed */
      cid: string | null
      /** Submission time, in milliseconds since 1970 */
      created_ms: number
      /** Tasks that have ended */
      ended: number
      /** End time, in milliseconds since 1970 */
      ended_ms: number | null
      /** Number of entries in the stages that have started */
      entries: number
      /** Why the job failed */
      error: string | null
      /**
       * When the job is removed with its input and results, in milliseconds since 1970; null until
       *     it ends, or if it never expires
       */
      expires_ms: number | null
      /** The first few tasks that did not complete */
      failed: components['schemas']['FailedTask'][]
      /**
       * Whether the job runs or ran in the foreground
       * @default false
       */
      foreground: boolean
      /** Job ID */
      id: string
      /** Name of the job */
      name: string
      /** Warnings about the results */
      notes: string[]
      /** The entry that `--only` has selected, if any */
      only?: string | null
      /** CID of the input */
      over: string
      /** The dataset or model that the result is to be pushed to */
      push: string | null
      /** The pushed version, such as `dataset:NAME@3` */
      pushed: string | null
      /** Entries whose results were reused */
      reused: number
      /** Estimated seconds until the running stages end */
      seconds_left: number | null
      /** Stages of the job */
      stages: components['schemas']['JobStage'][]
      /** `pending` while its input is copied, `running`, `completed`, `failed` or `cancelled` */
      state: components['schemas']['JobState']
      /** Number of tasks in the stages that have started */
      tasks: number
      /** Name of the API token that submitted a detached job, if that token lacks the scope `write` */
      token?: string | null
      /** Why the job is waiting, if the wait is long */
      waiting: string | null
    }
    /** A task of a job. */
    JobTask: {
      /** End time, in milliseconds since 1970 */
      ended_ms: number | null
      /** Number of entries */
      entries: number
      /** Why the task failed */
      error: string | null
      /** Name of the first entry */
      first: string
      /** Task ID */
      id: string
      /** Name of the task's stage */
      stage: string
      /**
       * When the worker received the task, in milliseconds since 1970; null if the leader did not
       *     observe it
       */
      started_ms: number | null
      /** State of the task */
      state: components['schemas']['JobState']
      /** Peer ID of the member that runs or ran the task */
      worker: string | null
    }
    /** A page of a job's tasks. */
    JobTasks: {
      /** `after` for the next page; null on the last */
      next: number | null
      /** The tasks, in the order of their submission */
      tasks: components['schemas']['JobTask'][]
    }
    KeyRenameReply: {
      Id: string
      Now: string
      Overwrite: boolean
      Was: string
    }
    KeyReply: {
      Id: string
      Name: string
    }
    KeySignReply: {
      Key: components['schemas']['KeyReply']
      Signature: string
    }
    KeyVerifyReply: {
      Key: components['schemas']['KeyReply']
      SignatureValid: boolean
    }
    KeysReply: {
      Keys: components['schemas']['KeyReply'][]
    }
    /** A list of CIDs. */
    KeysReply2: {
      /** The CIDs. */
      Keys: components['schemas']['Link'][]
    }
    KuboCommand: {
      Name: string
      Options: components['schemas']['KuboOption'][]
      Subcommands: components['schemas']['KuboCommand'][]
    }
    KuboOption: {
      Names: string[]
    }
    /** The leader after a transfer. */
    LeaderReply: {
      /** Peer ID of the new leader */
      leader: string
    }
    /** The cluster that the node has left. */
    LeaveReply: {
      /** ID of the cluster that the node was in */
      cluster: string
      /**
       * Set when pins are below their target of copies without this member, it was a master, or no
       *     master has confirmed that it left
       * @default null
       */
      warning: string | null
    }
    /** The reply of `bitswap/ledger`. */
    LedgerReply: {
      /** Messages with blocks. */
      Exchanged: number
      /** The peer's ID. */
      Peer: string
      /** Bytes received. */
      Recv: number
      /** Bytes sent. */
      Sent: number
      /** Bytes sent for each byte received. */
      Value: number
    }
    /** The leechers that hold a certificate and have not been removed. */
    LeechersReply: {
      /** The connected leechers, and then the most recently seen. */
      leechers: components['schemas']['ListedLeecher'][]
      /** Whether the cluster has more leechers than it records */
      truncated: boolean
    }
    /** A CID as a link. */
    Link: {
      /** The CID. */
      '/': string
    }
    /** A leecher and its last contact. */
    ListedLeecher: {
      /** Whether the leecher is connected to the node that was asked, or is that node */
      connected: boolean
      /** When its certificate expires, in milliseconds since 1970; null if unknown */
      expires_ms: number | null
      /** Peer ID of a leecher */
      id: string
      /** The leecher's `node.name`; null if it has reported none in the last days */
      name: string | null
      /** A time on the last day on which a master saw it, in milliseconds since 1970; null if unknown */
      seen_ms: number | null
    }
    /** A join token without its secret. */
    ListedToken: {
      /** Creation time, in milliseconds since 1970 */
      created_ms: number
      /** Expiry time, in milliseconds since 1970 */
      expires_ms: number
      /** The token's ID, for `cluster token revoke` */
      id: string
      /** Node ID of the master that created the token */
      node: string
      /** Whether the token was revoked */
      revoked: boolean
      /** Role that the token grants: `master`, `worker` or `leecher` */
      role: string
    }
    /** A pin of this node. */
    LocalPin: {
      /** The pin's root */
      cid: string
      /** The pin's name, if it has one */
      name: string | null
      /** Whether the pin also covers the blocks below its root */
      recursive: boolean
    }
    /** A page of this node's pins. */
    LocalPins: {
      /** `after` for the next page; null on the last */
      next: string | null
      /** The pins, ordered by the bytes of their CIDs */
      pins: components['schemas']['LocalPin'][]
    }
    /** An entry of the log. */
    LogEntry: {
      /** `error`, `warn`, `info`, `debug` or `trace` */
      level: string
      /** The subsystem, or the module of a library */
      logger: string
      /** The message, and its values as NAME=VALUE */
      msg: string
      /** Time of the entry, in RFC 3339 format */
      ts: string
    }
    /** The requested levels, or a description of the change. */
    LogLevelReply: {
      /** Levels by subsystem */
      Levels?: {
        [key: string]: string
      }
      /** Description of the change */
      Message?: string
    }
    /** One entry of `files/ls`. */
    LsEntry: {
      /** The entry's CID; empty without `long`. */
      Hash: string
      /** The entry's name. */
      Name: string
      /** Bytes of a file; 0 without `long`. */
      Size: number
      /** 0 = file, 1 = directory; 0 without the option `long`. */
      Type: number
    }
    /** One entry of a folder. */
    LsLink: {
      /** The entry's CID. */
      Hash: string
      /**
       * Time of modification (RFC 3339); the year 1 when it was not recorded.
       * @default
       */
      ModTime: string
      /**
       * Permissions with Go's bits for the kind; 0 when they were not recorded.
       * @default 0
       */
      Mode: number
      /** The entry's name; empty for a part of a file. */
      Name: string
      /** Bytes of a file. */
      Size: number
      /**
       * Target of a symlink.
       * @default
       */
      Target: string
      /** 1 = folder, 2 = file, 4 = symlink, 0 = unknown. */
      Type: number
    }
    /** One path of `ls`. */
    LsObject: {
      /** The path as it was given. */
      Hash: string
      /** The entries at the path. */
      Links: components['schemas']['LsLink'][]
    }
    /** `ls`: one reply with all entries, or one for each entry when streamed. */
    LsReply: {
      /** One for each requested path. */
      Objects: components['schemas']['LsObject'][]
    }
    /** The reply of `files/ls`. */
    LsReply2: {
      /** The entries; null for an empty directory. */
      Entries: components['schemas']['LsEntry'][] | null
    }
    /** The node that was asked for the cluster's status. */
    MeReply: {
      /** The node's ID in the cluster, such as `1.7`; null for a leecher */
      node: string | null
      /** Peer ID of the node that was asked */
      peer: string
      /** `master`, `worker` or `leecher` */
      role: string
    }
    /** The speed of one operation. */
    Measurement: {
      /** `hash`, `add` (durable and pinned), `fetch` (by Bitswap over loopback) or `cat` */
      operation: string
      /** Number of operations */
      operations: number
      /** Throughput */
      operations_per_second: number
      /** Median latency in milliseconds */
      p50_ms: number
      /** 99th percentile of the latency in milliseconds */
      p99_ms: number
      /** Duration of the measurement */
      seconds: number
    }
    /** A member's name, role and labels, as it reported them. */
    MemberName: {
      /** The member's `tasks.labels` */
      labels: string[]
      /** The member's `node.name` */
      name: string
      /** The member's peer ID */
      peer: string
      /** `gateway`, `observer` or `auto`, if that is its setting `role` */
      preset: string | null
      /** `master`, `worker` or `leecher` */
      role: components['schemas']['Role']
    }
    /** A member of the cluster. */
    MemberReply: {
      /** The member's known listen addresses */
      addresses: string[]
      /** The member's node ID in the cluster */
      node: string
      /** Peer ID of the master or worker */
      peer: string
      /** `master` or `worker` */
      role: string
      /** `alive`, `suspect`, `lost` or `draining` */
      state: string
      /** Whether the member votes in Raft */
      voter: boolean
    }
    /** The free resources of a member's machine. */
    MemberResourcesReply: {
      /** Number of processors */
      cores: number
      /** Free bytes on the repo's disk, within `storage.max` */
      disk_free: number
      /** Size of the repo's disk in bytes, or `storage.max` if that is less */
      disk_total: number
      /** Change in free disk space, in bytes per hour; null during the first ten minutes */
      disk_trend: number | null
      /**
       * The member's `tasks.labels`, such as `gpu` or `gpus=2`
       * @default []
       */
      labels: string[]
      /** Load average over one minute */
      load: number
      /** Available memory in bytes */
      memory_free: number
      /** Total memory in bytes, or the limit of the member's cgroup */
      memory_total: number
      /** The member's `node.name`; null until it has reported one */
      name: string | null
      /** Peer ID of the member */
      peer: string
      /** `master` or `worker` */
      role: string
      /** Number of running tasks */
      tasks: number
    }
    MemberUsage: {
      /** Total size of those copies in bytes */
      bytes: number
      /** The member's free bytes, as last reported */
      disk_free: number | null
      /** The smaller of the member's `storage.max` and its disk */
      disk_total: number | null
      /** Peer ID of the member */
      peer: string
      /** Number of complete copies of pins, their parts and task results on the member */
      roots: number
      /**
       * `alive`, `suspect`, `lost` or `draining`; the copies of a member that is away are not
       *     counted
       */
      state: string
      /** All bytes of the member's block store; absent if it has not measured them in time */
      store?: components['schemas']['StoreReply'] | null
    }
    /** The result of a query. */
    MetaFound: {
      /** How many records were compared with the query */
      compared: number
      /**
       * If no record matches: what may be wrong with the query
       * @default []
       */
      hints: string[]
      /** The index scan that found the candidates */
      index: string
      /** The records that match */
      records: components['schemas']['MetaRecord'][]
    }
    /** The result of an import. */
    MetaImported: {
      /** Number of imported records */
      imported: number
    }
    /** A node with a copy. */
    MetaLocation: {
      /** A peer ID, the name of a service, or an address from a record */
      peer: string
      /**
       * `here` for this node, `s3` for its tier, `cluster` for a member that pins it, `remote` for a
       *     pinning service, `provider` for a node that says in the DHT that it has it, `record` if only
       *     a record names it
       */
      source: string
    }
    /** Where copies of a CID are. */
    MetaLocations: {
      /** CID that was asked for */
      cid: string
      /** Nodes that have copies, as far as known */
      locations: components['schemas']['MetaLocation'][]
    }
    /** A page of all records. */
    MetaPage: {
      /** The cursor of the next page; null on the last. */
      next: string | null
      /** The records. */
      records: components['schemas']['MetaRecord'][]
    }
    /** A record about a CID. */
    MetaRecord: {
      /**
       * Peer ID of the record's author; ignored in a request
       * @default null
       */
      author: string | null
      /**
       * CID that the record describes
       * @default
       */
      cid: string
      /**
       * Person, organisation or program that made the content
       * @default null
       */
      creator: string | null
      /**
       * CIDs that the content was derived from
       * @default []
       */
      derived_from: string[]
      /**
       * Description
       * @default null
       */
      description: string | null
      /**
       * Locations of copies when the record was written: peer IDs or URLs
       * @default []
       */
      locations: string[]
      /**
       * Name of the file or folder
       * @default null
       */
      name: string | null
      /**
       * Other properties by name: strings, integers and booleans
       * @default {}
       */
      properties: unknown
      /**
       * Size in bytes
       * @default null
       */
      size: number | null
      /**
       * Tags
       * @default []
       */
      tags: string[]
      /**
       * When the record was written, as `2026-12-31T10:00:00Z`; ignored in a request
       * @default null
       */
      time: string | null
      /**
       * Title
       * @default null
       */
      title: string | null
      /**
       * Media type, such as `application/pdf`; `inode/directory` for a folder
       * @default null
       */
      type: string | null
    }
    /** Records about CIDs. */
    MetaRecords: {
      /** The records */
      records: components['schemas']['MetaRecord'][]
    }
    /** The request body of `POST /api/v2/meta/rm`. */
    MetaRemoval: {
      /** The CIDs whose records are to be removed. */
      cids: string[]
    }
    /** How many records a node has. */
    MetaStats: {
      /** Hash of all records; equal on nodes with the same records */
      digest: string
      /** Records, of all authors */
      records: number
      /** Records that their authors removed */
      removed: number
    }
    /** The result of a comparison with other members. */
    MetaSynced: {
      /** Number of members that were reached */
      members: number
      /** Number of records that were new here */
      new: number
    }
    /** A member with its name. */
    NamedMeReply: {
      /** The member's `node.name`; null until it has reported one */
      name: string | null
      /** The node's ID in the cluster, such as `1.7`; null for a leecher */
      node: string | null
      /** Peer ID of the node that was asked */
      peer: string
      /** `master`, `worker` or `leecher` */
      role: string
    }
    /** A member with its name. */
    NamedMemberReply: {
      /** The member's known listen addresses */
      addresses: string[]
      /** The member's `node.name`; null until it has reported one */
      name: string | null
      /** The member's node ID in the cluster */
      node: string
      /** Peer ID of the master or worker */
      peer: string
      /** `master` or `worker` */
      role: string
      /** `alive`, `suspect`, `lost` or `draining` */
      state: string
      /** Whether the member votes in Raft */
      voter: boolean
    }
    /** The cluster's state, as one member sees it. */
    NamedStatus: {
      /** Last log index that the answering master has applied */
      applied: number
      /**
       * Age of the last complete backup with content; null without one, or without a leader
       * @default null
       */
      backup_age_seconds: number | null
      /**
       * Time within which all content at that backup's destination was read or written; null until
       *     that has happened once
       * @default null
       */
      backup_read_age_seconds: number | null
      /** ID of the cluster */
      cluster: string
      /** Last committed Raft log index */
      committed: number
      /**
       * Version of the formats that the masters use; raised automatically once all are upgraded
       * @default 0
       */
      feature_level: number
      /**
       * Whether there are no warnings
       * @default false
       */
      healthy: boolean
      /** Peer ID of the leader; null when none is known */
      leader: string | null
      /** The node that was asked. */
      me: components['schemas']['NamedMeReply']
      /** The masters and workers, including lost ones. */
      members: components['schemas']['NamedMemberReply'][]
      /**
       * Risks that do not affect `healthy`, such as members that archive to one bucket
       * @default []
       */
      notes: string[]
      /**
       * What is restricted to members: nothing (`open`), the `topics`, or topics and all content
       *     (`private`)
       * @default open
       */
      privacy: components['schemas']['Privacy']
      /** Raft term */
      term: number
      /**
       * Problems for the operator to look at, such as a lost member or a wrong clock, each with its
       *     remedy
       * @default []
       */
      warnings: string[]
    }
    /** The members that have reported their names. */
    NamesReply: {
      /** Masters, workers, and the leechers of the last two days */
      members: components['schemas']['MemberName'][]
    }
    /** A new token. */
    NewApiToken: {
      /**
       * Whether every member of the cluster accepts the token
       * @default false
       */
      cluster: boolean
      /** Creation time, in milliseconds since 1970 */
      created_ms: number
      /** Whether the token has expired */
      expired: boolean
      /** Expiry time, in milliseconds since 1970; null for never */
      expires_ms: number | null
      /** Maximum total size of those pins in bytes; null for no limit */
      max_bytes: number | null
      /** Maximum number of pins through the Pinning Service API; null for no limit */
      max_pins: number | null
      /** The token's name */
      name: string
      /** Maximum requests per second; null for the setting `api.rate_limit` */
      rate_limit: number | null
      /** `read`, `write`, `tasks`, `pinning` or `admin` */
      scopes: string[]
      /** The secret, which is shown only once */
      token: string
    }
    /** The node's latest samples. */
    NodeHistory: {
      /** One sample per second, oldest first */
      samples: components['schemas']['NodeSample'][]
    }
    NodeHold: {
      /** The held root that contains the CID; null if the CID itself is held */
      inside: string | null
      /**
       * The kind of owner, such as `pin`, `pinning_request`, `followed_name`, `version`, `job`,
       *     `task_result` or `files_tree`
       */
      kind: string
      /**
       * The owner's name: the value of `--owner`, a token, a dataset or model, a job or a task; for
       *     a node's own pin, the pin's name
       */
      owner: string | null
    }
    /** The node's totals at one time. */
    NodeSample: {
      /** Bytes received from peers since the daemon started */
      received: number
      /** Bytes sent to peers since the daemon started */
      sent: number
      /** Bytes of the stored blocks */
      stored: number
      /** The cluster's tasks that this master has seen end; null on other nodes */
      tasks: components['schemas']['EndedTasks'] | null
      /** Time of the sample, in milliseconds since 1970 */
      time_ms: number
    }
    /** One block, by `/api/v2/stat`. */
    NodeStatReply: {
      /** Bytes of the block */
      block_size: number
      /** CID of the block */
      cid: string
      /** Name of the block's codec in the multicodec table */
      codec: string
      /**
       * Bytes of the whole DAG, repeated blocks counted each time, as the DAG itself says
       *     (`dag stat` reads and counts them); null when its codec does not say
       */
      cumulative_size: number | null
      /** Number of links in the block */
      links: number
      /** Bytes of a file's content; null for other types */
      size: number | null
      /** `file`, `directory` or `symlink`; `unknown` when it is not UnixFS */
      type: string
    }
    OkToStopReply: {
      /** Whether the cluster can do without all of the members at once */
      ok: boolean
      /** Why the members cannot be stopped */
      reasons: string[]
    }
    /** A chunk of the output of a task's last attempt. */
    OutputReply: {
      /** The attempt's fencing token; none before the first attempt. */
      attempt: string | null
      /** The offset to request next. */
      next: number
      /**
       * The offset of the text: greater than the requested one when the bytes between are no longer
       *     kept.
       * @default 0
       */
      offset: number
      /** How many bytes the attempt has printed by now. */
      printed: number
      /** Whether the task has not ended, so that more may follow. */
      running: boolean
      /** The text; invalid UTF-8 is replaced. */
      text: string
      /** Peer id of the attempt's worker. */
      worker: string | null
    }
    OwnerUsage: {
      /** Total size of those roots in bytes */
      bytes: number
      /** Total size of all complete copies of those roots in bytes */
      copied_bytes: number
      /**
       * The kind of owner, such as `pin`, `pinning_request`, `followed_name`, `version`, `job`,
       *     `task_result` or `files_tree`
       */
      kind: string
      /**
       * The owner's name: the value of `--owner`, a token, a dataset or model, a job or a task; for
       *     a node's own pin, the pin's name
       */
      owner: string | null
      /** Number of roots that the owner holds */
      roots: number
    }
    /** A stored bundle. */
    PackedBundle: {
      /** CID of the bundle, for a job's `program` */
      cid: string
    }
    /** The parts in which a large pin is kept. */
    PartsReply: {
      /**
       * Files and folders with data in those parts, the fewest copies first; not looked up while
       *     waiting
       */
      at_risk: components['schemas']['PathAtRisk'][]
      /** Parts with fewer copies than the pin's target */
      lacking: number
      /** Members with a complete copy of any part */
      members: number
      /** Whether more paths are at risk than are listed */
      more_at_risk: boolean
      /** Number of parts */
      total: number
    }
    PathAtRisk: {
      /** Complete copies of the path's least replicated part, on reachable members */
      copies: number
      /** Path below the root; `/` is the root itself */
      path: string
    }
    /** The reply of `resolve`. */
    PathReply: {
      /** `/ipfs/CID`, and the rest of the path within that block. */
      Path: string
    }
    /** A peer's information from the identify protocol. */
    PeerIdentify: {
      /**
       * The peer's agent version.
       * @default
       */
      AgentVersion: string
      /**
       * The peer id.
       * @default
       */
      ID: string
      /**
       * The protocols that the peer supports.
       * @default []
       */
      Protocols: string[]
    }
    /** The reputation of a peer. */
    PeerScore: {
      /** The peer's ID. */
      id: string
      /** The reasons for the score. */
      reasons: string[]
      /** The score in [0, 1]; 0.5 for an unknown peer, 0 while banned. */
      score: number
    }
    /** A line of `swarm/peering/add` and `swarm/peering/rm`. */
    PeeringLine: {
      /** The peer's ID. */
      ID: string
      /** `success`. */
      Status: string
    }
    /** The reply of `swarm/peering/ls`. */
    PeeringReply: {
      /** The peers and their addresses. */
      Peers: components['schemas']['RoutingPeer'][]
    }
    /** The daemon's load. */
    Performance: {
      /** Processor time since the daemon's start */
      cpu_seconds: number
      /** Resident memory; null where the system does not report it */
      memory_bytes: number | null
      /** The limits of the diagnostic routes */
      pools: {
        [key: string]: components['schemas']['PoolStatus']
      }
      requests: components['schemas']['RequestStatistics']
      /** Seconds since the daemon's start */
      uptime: number
      workers: components['schemas']['Concurrency']
    }
    PinCount: {
      Failed: number
      Pinned: number
      Pinning: number
      Queued: number
    }
    /** A line of `pin/add`: the pins, or progress. */
    PinEvent: {
      /** Total size of those blocks in bytes. */
      Bytes?: number
      /** The CIDs of the pins; absent in a line of progress. */
      Pins?: string[]
      /** Number of blocks that are in the repo so far. */
      Progress?: number
    }
    /** One line of `pin/ls` with streaming. */
    PinLine: {
      /** The CID. */
      Cid: string
      /** The pin's name, if it has one and names were requested. */
      Name?: string
      /** As in [`PinType`]. */
      Type: string
    }
    /** The reply of `pin/ls` without streaming. */
    PinList: {
      /** Type and name by CID; absent when there is none. */
      Keys?: {
        [key: string]: components['schemas']['PinType']
      }
    }
    PinRestoreReply: {
      /** What was not restored, and why */
      failures: string[]
      /** CIDs that are pinned again, and have a complete copy */
      restored: string[]
      /** Warnings to show to the user, such as missing copies */
      warnings: string[]
    }
    /** Where the copies of pins are. */
    PinStatusPage: {
      /** The cursor of the next page; null on the last */
      next: string | null
      pins: components['schemas']['ReplicasReply'][]
    }
    /** One pin of `pin/ls` as a map's value. */
    PinType: {
      /**
       * The pin's name, if names were requested.
       * @default
       */
      Name: string
      /** `recursive`, `direct`, `indirect` or `indirect through CID`. */
      Type: string
    }
    /** One line of `pin/verify`. */
    PinVerifyLine: {
      /** The missing and damaged blocks. */
      BadNodes?: components['schemas']['BadNode'][]
      /** The pin's root. */
      Cid?: string
      /** Whether the pin's DAG is complete and undamaged; absent when it is not. */
      Ok?: boolean
    }
    /** A line of `ping`: a round trip, a failed one, or a remark. */
    PingLine: {
      /** Whether the peer answered; true for a remark. */
      Success: boolean
      /** A remark or an error. */
      Text: string
      /** The round trip in nanoseconds. */
      Time: number
    }
    /** The body of an error response. */
    PinningFailure: {
      error: components['schemas']['FailureReason']
    }
    /** The content that a client asks to have pinned. */
    PinningPin: {
      /** The root of the DAG. */
      cid: string
      /**
       * Labels.
       * @default {}
       */
      meta: {
        [key: string]: string
      }
      /** A name of up to 255 characters. */
      name?: string | null
      /**
       * Up to 20 addresses of peers that have the content.
       * @default []
       */
      origins: string[]
    }
    /** A page of requests, the newest first. */
    PinningResults: {
      /** The number of all matches. */
      count: number
      results: components['schemas']['PinningStatus'][]
    }
    /** A request and its state. */
    PinningStatus: {
      /** The creation time in RFC 3339 format. No two requests of a token have the same time. */
      created: string
      /**
       * Addresses of the peers that fetch the content.
       * @default []
       */
      delegates: string[]
      /**
       * `dag_size` once it is pinned; `status_details` if it has failed.
       * @default {}
       */
      info: {
        [key: string]: unknown
      }
      pin: components['schemas']['PinningPin']
      requestid: string
      /** `queued`, `pinning`, `pinned` or `failed`. */
      status: string
    }
    /** The reply of `pin/rm` and `pin/update`. */
    PinsReply: {
      /** The CIDs of the pins. */
      Pins: string[]
    }
    PluginList: {
      /** The plugins, in the order of the settings */
      plugins: components['schemas']['PluginStatus'][]
    }
    PluginResult: {
      /** The method's return value */
      result: unknown
    }
    /** @enum {string} */
    PluginState: 'disabled' | 'starting' | 'running' | 'failed'
    /** A plugin of the daemon. */
    PluginStatus: {
      /** Whether the plugin is enabled */
      enabled: boolean
      /** Reason for the last failure */
      error: string | null
      /** Number of crashes, timeouts and failed starts */
      failures: number
      /** Methods that the plugin offered at its last start */
      methods: string[]
      /** Name of the plugin */
      name: string
      /** Scopes of the plugin's token */
      scopes: string[]
      /** `disabled`, `starting`, `running`, or `failed` until its next start */
      state: components['schemas']['PluginState']
    }
    /** The concurrent calls of a costly route. */
    PoolStatus: {
      active: number
      max_workers: number
    }
    /**
     * The data that is restricted to members: nothing (`open`), the cluster's topics (`topics`), or
     *     the topics and all content (`private`).
     * @enum {string}
     */
    Privacy: 'open' | 'topics' | 'private'
    /** The daemon's process. */
    Process: {
      /** Whether there are several acceptors; all run in this process */
      multiprocess_mode: boolean
      /** The process ID */
      pid: number
      /** Index of the acceptor that took this connection */
      worker_id: number
      /** Number of acceptors (the setting `api.workers`) */
      workers: number
    }
    /** The node's identity and process. */
    ProcessHealth: {
      /** The agent version. */
      agent_version: string
      /** The peer id. */
      id: string
      process: components['schemas']['Process']
      /** The repo's folder, without symlinks. */
      repo: string
      /** `ok`. */
      status: string
    }
    /** A value that masters vote on. */
    ProposalReply: {
      /** Node IDs of the masters that agree */
      agree: string[]
      /** Node IDs of the masters that disagree */
      disagree: string[]
      /** Name of the setting */
      key: string
      /** The proposal's number, for `cluster config vote` */
      proposal: number
      /** `open`, `accepted` or `rejected` */
      state: string
      /** Proposed value; null for the default */
      value: number | null
    }
    /** A published name. Kubo has the first two fields only. */
    PublishReply: {
      /**
       * The number of DHT servers and routers that have taken the record.
       * @default 0
       */
      Copies: number
      /** The URL of the name at the node's gateway. */
      Link: string | null
      Name: string
      /** @default 0 */
      Sequence: number
      Value: string
    }
    /** A line of `pubsub/sub`. */
    PubsubMessage: {
      /** The payload, in multibase */
      data: string
      /** Peer ID of the message's author */
      from: string
      /** The author's sequence number: eight bytes, big-endian, in multibase */
      seqno: string
      /** The message's topic, in multibase */
      topicIDs: string[]
    }
    /** The reply of a node that is ready. */
    Ready: {
      /** Always true: a node that is not ready returns an error */
      ready: boolean
    }
    RecordFields: {
      Sequence: number
      TTL: number
      Validity: string
      ValidityType: number
      Value: string
    }
    /** A line of `refs` and `refs/local`. */
    RefLine: {
      /**
       * Why the references of a root are not complete.
       * @default
       */
      Err: string
      /**
       * The reference, formatted.
       * @default
       */
      Ref: string
    }
    RegistryChange_double: {
      /** Value in the first version; null if it was added */
      from: number | null
      /** Name of the metric or parameter */
      name: string
      /** Value in the second version; null if it was removed */
      to: number | null
    }
    RegistryChange_string: {
      /** Value in the first version; null if it was added */
      from: string | null
      /** Name of the metric or parameter */
      name: string
      /** Value in the second version; null if it was removed */
      to: string | null
    }
    RegistryDiff: {
      /** The files that differ, in the order of their paths */
      files: components['schemas']['RegistryFileChange'][]
      /** The first version, as `model:NAME@3` */
      from: string
      /** The metrics that differ */
      metrics: components['schemas']['RegistryChange_double'][]
      /** The parameters that differ */
      params: components['schemas']['RegistryChange_string'][]
      /** Whether the leader could not be asked, so that a version may be removed by now */
      stale: boolean
      /** The second version */
      to: string
      /** Whether more files differ than are listed */
      truncated: boolean
      /** Warnings to show to the user */
      warnings: string[]
    }
    RegistryFileChange: {
      /** Mode in the first version: 644, 755, 600 or 700; null unless the mode has changed */
      from_mode: string | null
      /** Size in bytes in the first version; null if the file was added */
      from_size: number | null
      /** Path of the file; `.` for a version that is one file */
      path: string
      /** Mode in the second version; null unless the mode has changed */
      to_mode: string | null
      /** Size in bytes in the second version; null if the file was removed */
      to_size: number | null
    }
    RegistryList: {
      /**
       * Whether the leader could not be asked, so that later changes may be missing
       * @default false
       */
      stale: boolean
      /** The latest version of each name */
      versions: components['schemas']['RegistryVersion'][]
      /**
       * Warnings to show to the user
       * @default []
       */
      warnings: string[]
    }
    /** A file or folder of a version. */
    RegistryLocation: {
      /** The path below the version's files: empty, or beginning with a slash */
      path: string
      version: components['schemas']['RegistryVersion']
    }
    RegistryLog: {
      /** The changes of aliases, the newest first */
      moves: components['schemas']['RegistryMove'][]
      /**
       * Whether the leader could not be asked, so that later changes may be missing
       * @default false
       */
      stale: boolean
      /** The versions, the newest first */
      versions: components['schemas']['RegistryVersion'][]
      /**
       * Warnings to show to the user
       * @default []
       */
      warnings: string[]
    }
    /** A change of an alias. */
    RegistryMove: {
      /** The alias that was moved */
      alias: string
      /** Peer ID of the node that moved it */
      author: string
      /** Time of the move, in milliseconds since 1970 */
      created_ms: number
      /** The id of the version that the alias now points to; null if the alias was removed */
      id: string | null
      /** Sequence number of the move; the highest one wins */
      sequence: number
    }
    RegistryRemoved: {
      /** The versions as they were, the newest first */
      removed: components['schemas']['RegistryVersion'][]
    }
    RegistryRemovedList: {
      /** The removed versions, the last removed first; their files may be gone */
      removed: components['schemas']['RegistryRemovedVersion'][]
      /** Warnings to show to the user */
      warnings: string[]
    }
    /** A removed version of a dataset or a model. */
    RegistryRemovedVersion: {
      /** Aliases that were removed with it */
      aliases: string[]
      /** CID of the version's files */
      cid: string
      /** Name of the dataset or model */
      name: string
      /** Time of the removal, in milliseconds since 1970 */
      removed_ms: number
      /** Size of the version's blocks in bytes */
      size: number | null
      /** Version number */
      version: number
    }
    RegistryRestored: {
      /** The versions that are not, and why */
      failures: string[]
      /** The versions that are back */
      restored: components['schemas']['RegistryVersion'][]
    }
    RegistrySource: {
      /** The id of the source version, or another CID */
      cid: string
      /** The source version, as `dataset:NAME@3` */
      reference: string | null
    }
    /** A version of a dataset or a model. */
    RegistryVersion: {
      /** Aliases that point to this version */
      aliases: string[]
      /** Peer ID of the node that pushed it */
      author: string
      /**
       * The chunker that the name remembers for its pushes; null for the node's default
       * @default null
       */
      chunker: string | null
      /** CID of the version's files */
      cid: string
      /**
       * The number of copies that the cluster keeps; null for its setting pins.target_copies
       * @default null
       */
      copies: number | null
      /** Time of the push, in milliseconds since 1970 */
      created_ms: number
      /**
       * Whether the manifest lists files that are executable or private
       * @default false
       */
      has_executables: boolean
      /** CID of the version's manifest, which is pinned; `NAME@ID` always means this version */
      id: string
      /** Description of the changes */
      message: string | null
      /** Measured numbers by name */
      metrics: unknown
      /** Name of the dataset or model */
      name: string
      /** Parameters that the version was made with, as strings by name */
      params: unknown
      /** Kind, name and number, as `model:NAME@3` */
      reference: string
      /** Size of the version's blocks in bytes */
      size: number | null
      /** Inputs that the version was made from */
      sources: components['schemas']['RegistrySource'][]
      /**
       * Whether the leader could not be asked, so that later changes may be missing
       * @default false
       */
      stale: boolean
      /** Version number, starting at 1 */
      version: number
      /**
       * Warnings to show to the user, such as missing copies
       * @default []
       */
      warnings: string[]
    }
    /** The cluster after its key was replaced. */
    RekeyReply: {
      /** New ID of the cluster */
      cluster: string
      /** Peer IDs of the masters and workers that still trust the old key */
      missing: string[]
      /** Peer IDs of the leechers that are off, or are clients that have to join again */
      missing_leechers: string[]
      /** Peer IDs of the members that have taken the new key */
      switched: string[]
      /** What is left to do */
      warnings: string[]
    }
    /** A pin at a service. */
    RemotePin: {
      Cid: string
      Name: string
      Status: string
    }
    RemoteService: {
      ApiEndpoint: string
      Service: string
      Stat?: components['schemas']['ServiceStat'] | null
    }
    RemoteServices: {
      RemoteServices: components['schemas']['RemoteService'][]
    }
    /** A line of `block/rm`. */
    Removed: {
      /** Why the block could not be removed; empty on success. */
      Error?: string
      /** The CID. */
      Hash?: string
    }
    /** A job that was removed. */
    RemovedJob: {
      /**
       * Whether the job ran in the foreground; its result then stays pinned until that pin expires
       * @default false
       */
      foreground: boolean
      /** Job ID */
      id: string
    }
    /** Pins of the cluster. */
    RemovedPinsReply: {
      /** The roots. */
      cids: string[]
      /** The cursor of the next page; null on the last. */
      next: string | null
      /** Effects of a change that the caller may not expect. */
      notes?: string[]
      /** The pins that were removed; empty for all pins of an owner. */
      removed: components['schemas']['ClusterPinEntry'][]
    }
    /** Where the copies of a pin are. */
    ReplicasReply: {
      /** CID that is pinned */
      cid: string
      /** How many copies are complete, on members that can be reached */
      complete: number
      /**
       * Whether the target of copies is complete, or after a wait as many as the live members can
       *     hold
       */
      copied: boolean
      /** The current and assigned holders; for a pin in parts, those of its least replicated part */
      copies: components['schemas']['CopyReply'][]
      /**
       * Up to 100 pins that keep this CID. One with another CID was updated, and keeps this CID
       *     until the new one is copied
       * @default []
       */
      entries: components['schemas']['ClusterPinEntry'][]
      /** The pin's minimum number of copies */
      min: number
      /**
       * Risks such as a shared bucket or zone, and the members that did not report their buckets
       * @default []
       */
      notes: string[]
      /** The parts of a large pin that is spread over members; absent for other pins */
      parts?: components['schemas']['PartsReply'] | null
      /** Whether at least the minimum of copies is complete */
      replicated: boolean
      /**
       * The buckets on which every complete copy depends
       * @default []
       */
      shared_buckets: string[]
      /** The pin's target number of copies */
      target: number
    }
    /** The reply of `repo/stat` and `stats/repo`. */
    RepoStat: {
      /**
       * Number of blocks; 0 with the option `size-only`.
       * @default 0
       */
      NumObjects: number
      /**
       * The repo's folder; empty with `size-only`.
       * @default
       */
      RepoPath: string
      /**
       * Bytes of all files of the repo.
       * @default 0
       */
      RepoSize: number
      /**
       * Storage limit for blocks in bytes; `u64::MAX` when there is no limit.
       * @default 0
       */
      StorageMax: number
      /**
       * Version of the repo's layout, such as `fs-repo@2`; empty with `size-only`.
       * @default
       */
      Version: string
    }
    /** The reply of `repo/version`. */
    RepoVersion: {
      /** Version of the layout. */
      Version: string
    }
    /** The API's requests since the daemon's start. */
    RequestStatistics: {
      /** Mean seconds until the response began */
      avg_response_time: number
      /** Requests with a status of 400 or above */
      failed_requests: number
      /** Median seconds until the response began */
      p50_response_time: number
      /** 99th percentile of the seconds until the response began */
      p99_response_time: number
      /** Mean request rate over the last minute */
      requests_per_second: number
      /** Percentage of successful requests */
      success_rate: number
      /** Requests with a status below 400 */
      successful_requests: number
      /** Requests that were answered */
      total_requests: number
    }
    /** The reply of `dag/resolve`. */
    ResolveReply: {
      /** CID of the last block on the path. */
      Cid: components['schemas']['CidLink']
      /** Rest of the path within that block, with a leading slash; may be empty. */
      RemPath: string
    }
    /** A limited resource. */
    ResourceReply: {
      /** The limit; null when only each connection has one */
      limit: number | null
      /** `connections`, `inbound-streams`, `outbound-streams` or `known-peers` */
      name: string
      /** Number in use */
      used: number
    }
    /** The swarm's resource usage and limits. */
    ResourcesReply: {
      /** Connections, streams and known peers */
      resources: components['schemas']['ResourceReply'][]
    }
    /** A backend that was restarted. */
    RestartReply: {
      /** Description of the action taken */
      done: string
      /** Name of the backend */
      name: string
    }
    /** The pin of a user or of an owner. */
    RestorablePin: {
      /** `member:PEER` or `token:NAME` that made the pin; null if it belongs to everyone */
      author: string | null
      /** CID that is pinned */
      cid: string
      /** The number of copies that this pin asks for; null for that of the cluster's settings */
      copies: number | null
      /** Creation time, in milliseconds since 1970 */
      created_ms: number | null
      /** Expiry time, in milliseconds since 1970 */
      expires_ms: number | null
      /** The `/ipns/` path that the pin follows */
      follows: string | null
      /** The pin's labels */
      labels: {
        [key: string]: string
      }
      /** The pin's name */
      name: string | null
      /** The job, token or other owner of the pin; null for a user's pin */
      owner: string | null
      /** Time of the removal, in milliseconds since 1970; null for a forgotten pin */
      removed_ms: number | null
      /**
       * The root before an update: it stays until this one is copied, and is pinned again if this
       *     pin is removed first
       */
      replaces: string | null
      /** Identifies the pin in this state, for a removal or an update of exactly what was listed */
      revision: string
    }
    RestorablePins: {
      /** Why the list may be incomplete */
      failures: string[]
      /** The pins, the last removed first */
      pins: components['schemas']['RestorablePin'][]
    }
    /** The reply to a step of a restore. */
    RestoreReply: {
      /** What was not restored, and why */
      failures: string[]
      /** ID of an upload, which continues at `/api/v2/uploads/blocks` */
      id: string
      /** Whether the backup is of this cluster, under any of its keys */
      is_same_cluster: boolean
      /** Number of metadata records in the page */
      records: number
      /** Names of the settings that were set */
      settings: string[]
      /** Names of the API tokens that were added */
      tokens: string[]
      /** CIDs of the blocks that the upload wants */
      wanted: string[]
      /** What was restored with a difference */
      warnings: string[]
    }
    /** The role of a cluster member. A node without a cluster is a plain peer and has none. */
    Role: 'master' | 'worker' | 'leecher'
    /** The settings of the cluster after a rollback. */
    RollbackReply: {
      /** The new revision, which has the values of the old one */
      revision: number
      /** All settings of the cluster */
      settings: components['schemas']['SettingReply'][]
    }
    /** All observed sources, and what Bitswap has received since the daemon's start. */
    RouteStats: {
      /** Wanted blocks that were received since the daemon's start */
      blocks_received: number
      /** Total size of the received blocks */
      bytes_received: number
      /** Known DHT servers */
      dht_servers: number
      /** Blocks that were received again */
      duplicate_blocks: number
      /** Connected peers */
      peers: number
      /** The sources, best first */
      sources: components['schemas']['Source'][]
    }
    /** The sources of each CID. */
    RoutesReply: {
      routes: components['schemas']['ContentRoute'][]
    }
    /** One line of `routing/findprovs`. */
    RoutingEvent: {
      /** Empty. */
      Extra: string
      /** ID of the peer that returned the provider record. */
      ID: string
      /** The providers. */
      Responses: components['schemas']['RoutingPeer'][]
      /** 4 = provider. */
      Type: number
    }
    /** A peer in a [`RoutingEvent`]. */
    RoutingPeer: {
      /** The peer's multiaddresses. */
      Addrs: string[]
      /** The peer id. */
      ID: string
    }
    /** A page of files, as columns of equal length. */
    SamplePage: {
      /** The files' CIDs */
      cids: string[]
      /** Not a column: the paths of folders without entries */
      empty_folders: string[]
      /** Not a column: the paths of symbolic links and other entries that are not files */
      left_out: string[]
      /** The files' paths below the folder */
      paths: string[]
      /** The files' sizes in bytes */
      sizes: number[]
    }
    /**
     * A permission. `admin` includes the others, which are independent.
     * @enum {string}
     */
    Scope: 'read' | 'write' | 'tasks' | 'pinning' | 'admin'
    ServiceStat: {
      /** Why the service is invalid; not in Kubo. */
      Error?: string | null
      PinCount?: components['schemas']['PinCount'] | null
      /** `valid` or `invalid`. */
      Status: string
    }
    /** The caller of a request. */
    Session: {
      /** When the token expires, in milliseconds since 1970; null for never */
      expires_ms: number | null
      /** URL of this node's gateway, as programs on its machine reach it; null without one */
      gateway: string | null
      /** Whether the gateway needs a token or a signed link */
      private: boolean
      /** This node's role: `master`, `worker` or `leecher`; null outside a cluster */
      role: string | null
      /** The caller's permissions, including those that `admin` implies */
      scopes: components['schemas']['Scope'][]
      /** Name of the caller's token; null without one */
      token: string | null
    }
    /** A setting of the cluster. */
    SettingReply: {
      /** The setting's description */
      about: string
      /** Whether a majority of the masters has to agree to a change */
      guarded: boolean
      /** The setting's name */
      key: string
      /** Revision that set the value; null for the default */
      revision: number | null
      /**
       * Unit of the value: `seconds`, `ms`, `bytes`, `bytes_per_second`, `flag` or `number`
       * @default
       */
      unit: string
      /** The setting's value; durations of members' settings are in milliseconds */
      value: number
    }
    /** The settings of the cluster. */
    SettingsReply: {
      /** Proposals that the masters vote on */
      proposals: components['schemas']['ProposalReply'][]
      /** Number of changes so far */
      revision: number
      /** All settings of the cluster */
      settings: components['schemas']['SettingReply'][]
    }
    /** The reply of a node that has settled. */
    Settled: {
      /** Always true: a node that has not settled returns an error */
      settled: boolean
    }
    /** A link to content. */
    SharedLink: {
      /** CID of the shared content; the link covers everything below it */
      cid: string
      /** When the link expires, in milliseconds since 1970; null if the content is public */
      expires_ms: number | null
      /** The link's path, valid at the gateway of any member */
      path: string
      /**
       * The link's URL at this node's gateway, as programs on that machine reach it; null without a
       *     gateway
       */
      url: string | null
    }
    /** An item that was not imported. */
    Skipped: {
      /** The item's CID or name. */
      name: string
      /** Why the item was skipped, and what to do. */
      reason: string
      /**
       * The type of the item: `pin`, `files`, `key`, `block`, `state`, or `archive` for damage that
       *     has no CID.
       */
      what: string
    }
    /** A peer or gateway that content comes from. */
    Source: {
      /** Peer ID, or the URL of a gateway */
      id: string
      /** Why it has this rank */
      reasons: string[]
      /** Reputation from 0 to 1; 0.5 if unknown */
      score: number
      /** Whether it is neither banned nor waiting after a failure */
      usable: boolean
    }
    /** The reply of `files/stat`. */
    StatReply: {
      /**
       * Number of links in the root block.
       * @default 0
       */
      Blocks: number
      /**
       * Bytes of the whole DAG.
       * @default 0
       */
      CumulativeSize: number
      /**
       * The CID.
       * @default
       */
      Hash: string
      /** Whether the whole DAG is in the repo. */
      Local?: boolean
      /**
       * Go's file mode in octal digits: permissions, and bits for directories and links; empty when
       *     there is none.
       */
      Mode?: string
      /** Modification time in seconds since 1970; 0 when there is none. */
      Mtime?: number
      /** Nanoseconds of the modification time. */
      MtimeNsecs?: number
      /**
       * Bytes of a file.
       * @default 0
       */
      Size: number
      /** Bytes of the DAG that are in the repo. */
      SizeLocal?: number
      /**
       * `file` or `directory`.
       * @default
       */
      Type: string
      /** Whether `local` and `size_local` are known. */
      WithLocality?: boolean
    }
    /** The reply of `bitswap/stat`. */
    StatReply2: {
      /** Wanted blocks received. */
      BlocksReceived: number
      /** Blocks sent. */
      BlocksSent: number
      /** Bytes of wanted blocks received. */
      DataReceived: number
      /** Bytes of blocks sent. */
      DataSent: number
      /** Blocks received that were stored already. */
      DupBlksReceived: number
      /** Bytes of duplicate blocks received. */
      DupDataReceived: number
      /** Messages received. */
      MessagesReceived: number
      /** The peers that have sent a wantlist. */
      Peers: string[]
      /** The blocks this node wants. */
      Wantlist: components['schemas']['Link'][]
    }
    /** The reply of `provide/stat`. */
    StatReply3: {
      /** The figures that have a key in Kubo's reply. */
      Sweep: unknown
      /** Announcements that DHT servers have stored. */
      announced: number
      /** Announcements that no DHT server has stored. */
      failed: number
      /** When the last sweep ended, in milliseconds since 1970. */
      last_sweep_ms: number | null
      /** CIDs that are waiting to be announced or retried. */
      queued: number
      /** Whether all roots are being announced again. */
      sweeping: boolean
      /** Roots announced in the current or last sweep. */
      swept: number
    }
    /** A line of `dag/stat`. Values of 0 are left out, as in Kubo. */
    StatSummary: {
      /** The size of each DAG. */
      DagStats?: components['schemas']['DagStatReply'][]
      /** Bytes of all DAGs divided by bytes of the unique blocks; at the end only. */
      Ratio?: number
      /** Bytes saved by blocks that several DAGs share; at the end only. */
      SharedSize?: number
      /** Total size of the unique blocks in bytes. */
      TotalSize?: number
      /** Number of unique blocks in all DAGs; at the end only. */
      UniqueBlocks?: number
    }
    /** The cluster's state, as one member sees it. */
    StatusReply: {
      /** Last log index that the answering master has applied */
      applied: number
      /** ID of the cluster */
      cluster: string
      /** Last committed Raft log index */
      committed: number
      /** Peer ID of the leader; null when none is known */
      leader: string | null
      /** The node that was asked. */
      me: components['schemas']['MeReply']
      /** The masters and workers, including lost ones. */
      members: components['schemas']['MemberReply'][]
      /** Raft term */
      term: number
    }
    /** The bytes of a block store. Held, user's, spare and overhead add up to the used ones. */
    StoreReply: {
      /** Held bytes that only forgotten copies keep, as after `cluster restore` */
      forgotten_bytes: number
      /** Blocks below a pin or another hold */
      held_bytes: number
      /** Headers of blocks, and removed blocks until their file is compacted */
      overhead_bytes: number
      /** The cluster's blocks that nothing holds; the member reclaims them */
      spare_bytes: number
      /** Bytes that count toward `storage.max` */
      used_bytes: number
      /** Unpinned blocks that users added or fetched from outside; garbage collection removes them */
      user_bytes: number
    }
    /** The error that a request for this task alone would get. */
    StreamError: {
      /**
       * The ID of a submitted task; null if it was refused before it got one.
       * @default null
       */
      id: string | null
      /** Its kind, such as `denied`. */
      kind: string
      /**
       * Whether no master has answered the submission, so that the task may run.
       * @default false
       */
      may_be_accepted: boolean
      /** What has failed, and why. */
      message: string
    }
    /** What has happened to one task. It has one of `accepted`, `ended` and `error`. */
    StreamLine: {
      /** The task, which a master has accepted. */
      accepted?: components['schemas']['TaskReply'] | null
      /** The task, which has completed or ended otherwise. Only those of `follow` have all keys. */
      ended?: components['schemas']['TaskReport'] | null
      /** Why nothing more is reported about the task. */
      error?: components['schemas']['StreamError'] | null
      /**
       * The `index` of the call. In a stream it is the task's position in `tasks`, from 0, and those
       *     of `follow` continue the count.
       */
      index: number
    }
    /** Lines of text, as in the reply of `swarm/connect`. */
    Strings: {
      /** The lines of text. */
      Strings: string[]
    }
    /** One peer of `swarm/peers`. */
    SwarmPeer: {
      /** The peer's address, without `/p2p/…`. */
      Addr: string
      /**
       * 1 = inbound, 2 = outbound.
       * @default 0
       */
      Direction: number
      /**
       * The peer's information from the identify protocol.
       * @default {
       *       "AgentVersion": "",
       *       "ID": "",
       *       "Protocols": []
       *     }
       */
      Identify: components['schemas']['PeerIdentify']
      /**
       * The last ping's round trip as Go writes it; empty when unknown or not asked for.
       * @default
       */
      Latency: string
      /**
       * Empty.
       * @default
       */
      Muxer: string
      /** The peer id. */
      Peer: string
      /**
       * Always null here.
       * @default null
       */
      Streams: string[] | null
    }
    /** The reply of `swarm/peers`. */
    SwarmPeers: {
      /** The connected peers; null when there are none, as in Kubo. */
      Peers: components['schemas']['SwarmPeer'][] | null
    }
    /** A page of tasks, with their times and needs. */
    TaskPage: {
      /** The cursor of the next page; null on the last. */
      next: string | null
      /** The tasks. */
      tasks: components['schemas']['TaskReport'][]
    }
    /** A task; fields that are not known yet are null. */
    TaskReply: {
      /**
       * Peer ID of the master that signed the acceptance receipt
       * @default null
       */
      accepted_by: string | null
      /**
       * Raft log index at which the task was accepted
       * @default null
       */
      accepted_index: number | null
      /**
       * How many times the task was assigned to a worker
       * @default null
       */
      attempts: number | null
      /**
       * Why the task failed
       * @default null
       */
      error: string | null
      /**
       * Fencing token of the last attempt, `EPOCH.INDEX`; that of a later attempt is greater
       * @default null
       */
      fence: string | null
      /**
       * Task ID
       * @default
       */
      id: string
      /**
       * CID of the input
       * @default null
       */
      input: string | null
      /**
       * Kind of task
       * @default null
       */
      kind: string | null
      /**
       * Peer ID of the master that signed the outcome receipt
       * @default null
       */
      outcome_by: string | null
      /**
       * Raft log index of the task's outcome
       * @default null
       */
      outcome_index: number | null
      /**
       * CID of the result
       * @default null
       */
      result: string | null
      /**
       * `pending`, `assigned`, `running`, `completed`, `failed`, `cancelled` or `timed_out`
       * @default
       */
      state: string
      /**
       * Peer ID of the task's current or last worker
       * @default null
       */
      worker: string | null
    }
    /** [`TaskReply`] with fields of later versions. */
    TaskReport: {
      /**
       * Peer ID of the master that signed the acceptance receipt
       * @default null
       */
      accepted_by: string | null
      /**
       * Raft log index at which the task was accepted
       * @default null
       */
      accepted_index: number | null
      /**
       * Time of acceptance, in milliseconds since 1970
       * @default null
       */
      accepted_ms: number | null
      /**
       * The task's arguments, as any JSON; null while only its receipt is known
       * @default null
       */
      args: unknown
      /**
       * How many times the task was assigned to a worker
       * @default null
       */
      attempts: number | null
      /**
       * Peer ID of the node that submitted the task; null while only its receipt is known
       * @default null
       */
      author: string | null
      /**
       * Raft log index of the task's last change; null while only its receipt is known
       * @default null
       */
      changed_index: number | null
      /**
       * Time of the last change, in milliseconds since 1970
       * @default null
       */
      changed_ms: number | null
      /**
       * Why the task failed
       * @default null
       */
      error: string | null
      /**
       * Deadline after which the task times out, in milliseconds since 1970
       * @default null
       */
      expires_ms: number | null
      /**
       * Fencing token of the last attempt, `EPOCH.INDEX`; that of a later attempt is greater
       * @default null
       */
      fence: string | null
      /**
       * Task ID
       * @default
       */
      id: string
      /**
       * CID of the input
       * @default null
       */
      input: string | null
      /**
       * Kind of task
       * @default null
       */
      kind: string | null
      /**
       * The task's requirements for a worker, such as `gpu` or `cores=4`
       * @default []
       */
      needs: string[]
      /**
       * Peer ID of the master that signed the outcome receipt
       * @default null
       */
      outcome_by: string | null
      /**
       * Raft log index of the task's outcome
       * @default null
       */
      outcome_index: number | null
      /**
       * The task's parameters; empty while only its receipt is known
       * @default {}
       */
      params: {
        [key: string]: string
      }
      /**
       * CID of the result
       * @default null
       */
      result: string | null
      /**
       * `pending`, `assigned`, `running`, `completed`, `failed`, `cancelled` or `timed_out`
       * @default
       */
      state: string
      /**
       * What the task has returned, as any JSON
       * @default null
       */
      value: unknown
      /**
       * Why the task is not done yet, and which command helps; only `task status` asks for it
       * @default null
       */
      waiting: string | null
      /**
       * Peer ID of the task's current or last worker
       * @default null
       */
      worker: string | null
    }
    /** A tier, and what this node has in it. */
    Tier: {
      /** The total size of the packs, in bytes */
      bytes: number
      /**
       * Whether uploads have a checksum header, as Object Lock needs; detected, and ignored in a
       *     request
       * @default false
       */
      checksums: boolean
      /**
       * Whether the server honours conditional writes; null before the test
       * @default null
       */
      conditional_writes: boolean | null
      /** A file on the node with the access key; null for the node's environment */
      credentials_file: string | null
      /** The server's URL; null for Amazon S3 */
      endpoint: string | null
      /** This node's folder below the URL */
      folder: string
      /** The tier's name */
      name: string
      /** The number of packs (CAR objects) in the folder */
      packs: number
      /** The profile in the credentials file, or else in the node's `~/.aws/credentials` */
      profile: string | null
      /** The URL of an HTTP proxy */
      proxy: string | null
      /** The bucket's region; null for `us-east-1`, and in a request for the default of `tier add` */
      region: string | null
      /**
       * Server-side encryption: `AES256`, `aws:kms` or `aws:kms:dsse`; in a request null keeps it,
       *     and `none` removes it
       */
      sse: string | null
      /** The KMS key for server-side encryption; in a request null keeps it, and `none` removes it */
      sse_kms_key: string | null
      /** The storage class of new packs; in a request null keeps it, and `none` removes it */
      storage_class: string | null
      /** `s3://BUCKET` or `s3://BUCKET/PREFIX` */
      url: string
      /**
       * Whether the bucket keeps deleted objects as old versions; detected, and ignored in a request
       * @default false
       */
      versioned: boolean
      /**
       * Whether the bucket is named in the host instead of the path
       * @default false
       */
      virtual_hosts: boolean
    }
    /** A problem of a tier. */
    TierAlert: {
      /** The problem and its remedy */
      message: string
      /** `tier-unreachable`, `tier-throttled`, `tier-denied` or `tier-damaged` */
      name: string
      /** The tier's name */
      tier: string
    }
    /** The result of a check. */
    TierCheck: {
      /** The retained content that has blocks in damaged packs */
      affected: components['schemas']['Incomplete'][]
      /** The packs whose blocks count as absent */
      damaged: components['schemas']['DamagedPack'][]
      /** Packs that were looked for in a listing */
      packs: number
      /** Why a tier could not be checked or repaired */
      problems: string[]
      /** Total size of the hashed packs in bytes */
      read_bytes: number
      /** Packs whose blocks were hashed */
      read_packs: number
      /** The repairs that the check made */
      repaired: string[]
      /** S3 requests of the node during the check */
      requests: number
    }
    /** The tiers of a node. */
    TierList: {
      /** The tiers; cold content goes to the last */
      tiers: components['schemas']['Tier'][]
    }
    /** The result of a recovery. */
    TierRecovery: {
      /** Blocks that this node lacked */
      blocks: number
      /** Total size of those blocks in bytes */
      bytes: number
      /** Why objects were skipped */
      damaged: string[]
      /** The folder that was read */
      folder: string
      /** CIDs of the other pins, of which the folder lacks blocks */
      incomplete: string[]
      /**
       * Whether the folder's list may lack the latest pins
       * @default false
       */
      is_list_outdated: boolean
      /**
       * The missing content of each incomplete pin
       * @default []
       */
      missing: components['schemas']['Incomplete'][]
      /** Pins of the folder that this node has now */
      pins: number
      /**
       * Blocks of the folder that no pin leads to; garbage collection removes them
       * @default 0
       */
      unlisted_blocks: number
      /** What else the recovery has changed */
      warnings: string[]
    }
    /** Where blocks are. */
    TierStatus: {
      /** The open alerts */
      alerts: components['schemas']['TierAlert'][]
      /** Blocks in tiers */
      archived_blocks: number
      /** Total size of the blocks in tiers in bytes */
      archived_bytes: number
      /**
       * The roots of the pins that a recovery has left incomplete
       * @default []
       */
      incomplete: string[]
      /** Blocks on the disk */
      local_blocks: number
      /** Total size of the blocks on the disk in bytes */
      local_bytes: number
      /**
       * Blocks in missing or damaged packs
       * @default 0
       */
      lost_blocks: number
      /** S3 requests since the node's start */
      requests: number
    }
    /** A token for joining the cluster. */
    TokenReply: {
      /** ID of the cluster */
      cluster: string
      /** Expiry time, in milliseconds since 1970 */
      expires_ms: number
      /** Role that the token grants: `master`, `worker` or `leecher` */
      role: string
      /** The token, for `daemon --token` */
      token: string
    }
    /** The join tokens of the cluster. */
    TokensReply: {
      /** The tokens that have not expired, the oldest first */
      tokens: components['schemas']['ListedToken'][]
    }
    UncollectedMember: {
      /** Why garbage collection failed */
      error: string
      /** Peer ID of the member */
      peer: string
    }
    UploadReply: {
      id: string
      /** Set if only the cluster has the content: the owner of a pin that keeps it for a day */
      lease_owner: string | null
      /** CIDs of the blocks to send next; empty when the upload is complete */
      wanted: string[]
      warnings: string[]
    }
    UploadTerms: {
      import: components['schemas']['ImportTerms']
      /** Whether the node is a master or a worker */
      member: boolean
      /** Bytes that the cluster can still store, if the content would be streamed to it in parts */
      room: number | null
    }
    /** The bytes that the cluster keeps. */
    UsageReply: {
      /** The masters and workers */
      members: components['schemas']['MemberUsage'][]
      /** The owners, the largest first; a root with several owners counts for each */
      owners: components['schemas']['OwnerUsage'][]
      /** Roots that count with 0 bytes, because no member with a complete copy could measure them */
      unmeasured: number
    }
    Validation: {
      Name: string
      Reason: string
      Valid: boolean
    }
    /** A line of `repo/verify`. */
    VerifyLine: {
      /** The damage; Kubo does not have this key. */
      Fault?: components['schemas']['FaultReply'] | null
      /**
       * The damage or the final result; empty in a line of progress.
       * @default
       */
      Msg: string
      /**
       * Number of blocks that were hashed so far.
       * @default 0
       */
      Progress: number
    }
    /** The reply of `version`. */
    VersionReply: {
      /** Empty. */
      Commit: string
      /** Empty, as this program is not written in Go. */
      Golang: string
      /** Version of the repo's layout. */
      Repo: string
      /** CPU and operating system, such as `x86_64/linux`. */
      System: string
      /** Version of this program. */
      Version: string
    }
    VfsEntry: {
      cid: string
      name: string
      /** Bytes of a file */
      size: number
      type: string
    }
    /** A directory of the files tree. */
    VfsListing: {
      entries: components['schemas']['VfsEntry'][]
      path: string
    }
    /** The blocks that one walk of a DAG waits for. */
    WaitReply: {
      /**
       * Peers that got requests for blocks of the DAG.
       * @default 0
       */
      asked: number
      /**
       * Number of blocks that the walk is waiting for.
       * @default 0
       */
      blocks: number
      /**
       * The block with the longest wait.
       * @default
       */
      cid: string
      /**
       * Bytes of the block `cid` that have arrived so far.
       * @default 0
       */
      coming: number
      /**
       * Providers that were found.
       * @default 0
       */
      providers: number
      /**
       * How many of those peers replied that they do not have a block.
       * @default 0
       */
      refused: number
      /**
       * The root of the DAG.
       * @default
       */
      root: string
      /**
       * Duration of that wait in milliseconds.
       * @default 0
       */
      waited_ms: number
    }
    /** The blocks that a node waits for. */
    WaitsReply: {
      /**
       * Number of connected peers.
       * @default 0
       */
      peers: number
      /**
       * The waits, the longest first.
       * @default []
       */
      waits: components['schemas']['WaitReply'][]
    }
    /** The holds that keep a CID. */
    WhyReply: {
      /** The CID */
      cid: string
      /** The roots that the cluster holds: the CID, and those that contain it */
      cluster: components['schemas']['HeldRoot'][]
      /** Why the lists may be incomplete; empty if they are complete */
      gaps: string[]
      /** The holds of this node */
      node: components['schemas']['NodeHold'][]
      /** Whether this node stores the CID's block */
      stored: boolean
    }
    /** The properties of a worker's CPython that determine which wheels it can use. */
    WorkerPython: {
      /** Architecture and C library as uv names them, such as `x86_64-manylinux_2_36`. */
      platform: string
      /** Major, minor and patch number. */
      version: number[]
    }
    /** The Python interpreters on the workers that would run this node's programs. */
    WorkerPythons: {
      /** The oldest patch release of each kind, by the name of its environment in a bundle. */
      pythons: {
        [key: string]: components['schemas']['WorkerPython']
      }
    }
    /** An acceptor of the API. */
    WorkerStatus: {
      /** Open connections accepted since the last restart */
      active_connections: number
      /** Requests on those connections whose response has not ended */
      active_requests: number
      /** Whether the acceptor takes connections */
      alive: boolean
      /** Index of the acceptor, from 0 */
      id: number
      /** How many times the acceptor was restarted */
      restarts: number
      /** Requests answered since the daemon's start */
      total_requests: number
    }
    /** The API's acceptors. */
    Workers: {
      process: components['schemas']['Process']
      workers: components['schemas']['WorkerStatus'][]
    }
    Routes: {
      /** Check all backends at once */
      'GET /api/backends/health': {
        request: unknown
        json: components['schemas']['BackendsReply']
      }
      /** Restart a backend */
      'POST /api/backends/restart': {
        request: {
          query: {
            /** A name from the check, or a peer ID */
            name: string
          }
        }
        json: components['schemas']['RestartReply']
      }
      /** Measure this machine */
      'POST /api/benchmark': {
        request: {
          query?: {
            /** Overrides `duration` in the body */
            duration?: string
            /** Overrides `workers` in the body */
            workers?: number
          }
          /** How long and how concurrently to measure. */
          body: {
            /**
             * Seconds for all operations together, from 0.1 to 3,600
             * @default 10
             */
            duration?: number
            /**
             * Concurrent operations, up to 256; 0 is one for each core
             * @default 0
             */
            workers?: number
          }
        }
        json: components['schemas']['Benchmark']
      }
      /** Rank the sources of CIDs */
      'GET /api/routes/optimize': {
        request: {
          query: {
            /** Up to 256, separated by commas */
            cids: string
            /** Time for the search, 10 s at most */
            timeout?: string
          }
        }
        json: components['schemas']['RoutesReply']
      }
      /** Show all observed sources */
      'GET /api/routes/stats': {
        request: unknown
        json: components['schemas']['RouteStats']
      }
      /** The same as /performance */
      'GET /api/stats': {
        request: unknown
        json: components['schemas']['Performance']
      }
      /** Add files and folders */
      'POST /api/v0/add': {
        request: {
          query?: {
            /** Pin the roots; true by default */
            pin?: boolean
            /** Name of the pins */
            'pin-name'?: string
            /** Also copy the roots to this path of the files tree */
            'to-files'?: string
            /** Wrap the roots in a directory */
            'wrap-with-directory'?: boolean
            /** Compute the CIDs and store nothing */
            'only-hash'?: boolean
            /** Send lines with the bytes read so far */
            progress?: boolean
            /** Send no lines for added content */
            silent?: boolean
            /** Send no lines for the entries of folders */
            'roots-only'?: boolean
            /** Keep the named roots for a push or a job, for a minute at most, and announce them to members only */
            'for-push'?: boolean
            /** A named set of import parameters */
            profile?: string
            /** 0 or 1 */
            'cid-version'?: number
            /** Hash function */
            hash?: string
            /** Chunker, such as `size-262144` */
            chunker?: string
            /** Store leaves as raw blocks */
            'raw-leaves'?: boolean
            /** Use the trickle layout */
            trickle?: boolean
            /** Put small blocks into their CIDs */
            inline?: boolean
            /** Maximum size of an inlined block in bytes */
            'inline-limit'?: number
            /** Maximum number of links in a file node */
            'max-file-links'?: number
            /** Maximum number of entries in a directory before it is sharded */
            'max-directory-links'?: number
            /** Width of a sharded directory */
            'max-hamt-fanout'?: number
            /** Keep empty directories; true by default */
            'empty-dirs'?: boolean
            /** Store the permissions of the parts */
            'preserve-mode'?: boolean
            /** Store the modification times of the parts */
            'preserve-mtime'?: boolean
            /** Permissions to store */
            mode?: string
            /** Modification time to store, in seconds since 1970 */
            mtime?: number
            /** Nanoseconds of `mtime` */
            'mtime-nsecs'?: number
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        line: components['schemas']['AddEvent']
      }
      /** Show the exchange with a peer */
      'POST /api/v0/bitswap/ledger': {
        request: {
          query: {
            /** The peer ID */
            arg: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['LedgerReply']
      }
      /** The same as `routing/reprovide` */
      'POST /api/v0/bitswap/reprovide': {
        request: {
          query?: {
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: null
      }
      /** Count exchanged blocks */
      'POST /api/v0/bitswap/stat': {
        request: {
          query?: {
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['StatReply2']
      }
      /** List wanted blocks */
      'POST /api/v0/bitswap/wantlist': {
        request: {
          query?: {
            /** Show this peer's wantlist instead */
            peer?: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['KeysReply2']
      }
      /** Read a block */
      'POST /api/v0/block/get': {
        request: {
          query: {
            /** A CID or path */
            arg: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
      }
      /** Store blocks */
      'POST /api/v0/block/put': {
        request: {
          query?: {
            /** Codec; `raw` by default */
            'cid-codec'?: string
            /** Hash function; `sha2-256` by default */
            mhtype?: string
            /** Pin the blocks */
            pin?: boolean
            /** Accept blocks of up to 4 MiB */
            'allow-big-block'?: boolean
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        line: components['schemas']['BlockReply']
      }
      /** Remove unpinned blocks */
      'POST /api/v0/block/rm': {
        request: {
          query: {
            /** The CIDs */
            arg: string[]
            /** Ignore missing blocks */
            force?: boolean
            /** List failures only */
            quiet?: boolean
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        line: components['schemas']['Removed']
      }
      /** Show the size of a block */
      'POST /api/v0/block/stat': {
        request: {
          query: {
            /** A CID or path */
            arg: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['BlockReply']
      }
      /** The same as `bootstrap/list` */
      'POST /api/v0/bootstrap': {
        request: {
          query?: {
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['BootstrapReply']
      }
      /** Add bootstrap peers */
      'POST /api/v0/bootstrap/add': {
        request: {
          query: {
            /** Multiaddresses with `/p2p/PEER` */
            arg: string[]
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['BootstrapReply']
      }
      /** Add the public bootstrap peers */
      'POST /api/v0/bootstrap/add/default': {
        request: {
          query?: {
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['BootstrapReply']
      }
      /** List bootstrap peers */
      'POST /api/v0/bootstrap/list': {
        request: {
          query?: {
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['BootstrapReply']
      }
      /** Remove bootstrap peers */
      'POST /api/v0/bootstrap/rm': {
        request: {
          query?: {
            /** Multiaddresses or peer IDs */
            arg?: string[]
            /** Remove all */
            all?: boolean
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['BootstrapReply']
      }
      /** Remove all bootstrap peers */
      'POST /api/v0/bootstrap/rm/all': {
        request: {
          query?: {
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['BootstrapReply']
      }
      /** Read files */
      'POST /api/v0/cat': {
        request: {
          query: {
            /** CIDs or paths */
            arg: string[]
            /** First byte */
            offset?: number
            /** Maximum number of bytes */
            length?: number
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
      }
      /** Convert CIDs to version 1 in base32 */
      'POST /api/v0/cid/base32': {
        request: {
          query: {
            /** The CIDs */
            arg: string[]
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        line: components['schemas']['CidFormatted']
      }
      /** List multibases */
      'POST /api/v0/cid/bases': {
        request: {
          query?: {
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['CodeAndName'][]
      }
      /** List codecs */
      'POST /api/v0/cid/codecs': {
        request: {
          query?: {
            /** Only those that the node can decode */
            supported?: boolean
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['CodeAndName'][]
      }
      /** Convert and format CIDs */
      'POST /api/v0/cid/format': {
        request: {
          query: {
            /** The CIDs */
            arg: string[]
            /** Format string; `%s` by default */
            f?: string
            /** CID version */
            v?: string
            /** Codec */
            mc?: string
            /** Multibase */
            b?: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        line: components['schemas']['CidFormatted']
      }
      /** List hash functions */
      'POST /api/v0/cid/hashes': {
        request: {
          query?: {
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['CodeAndName'][]
      }
      /** Show the parts of a CID */
      'POST /api/v0/cid/inspect': {
        request: {
          query: {
            /** The CID */
            arg: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['CidInspected']
      }
      /** List masters and workers */
      'POST /api/v0/cluster/peers': {
        request: {
          query?: {
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['NamedMemberReply'][]
      }
      /** Pin in the cluster */
      'POST /api/v0/cluster/pin/add': {
        request: {
          query: {
            /** CIDs or paths */
            arg: string[]
            /** Number of copies; by default that of the cluster's settings */
            replication?: number
            /** Minimum number of copies */
            'replication-min'?: number
            /** Maximum number of copies */
            'replication-max'?: number
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['ClusterPinsReply']
      }
      /** Remove the caller's pins of the cluster */
      'POST /api/v0/cluster/pin/rm': {
        request: {
          query: {
            /** CIDs or paths */
            arg: string[]
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['ClusterPinsReply']
      }
      /** List a page of the cluster's pins */
      'POST /api/v0/cluster/pins': {
        request: {
          query?: {
            /** `next` of the previous page */
            after?: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['ClusterPinsReply']
      }
      /** Show where the copies of pins are */
      'POST /api/v0/cluster/status': {
        request: {
          query?: {
            /** CIDs or paths; without any, a page of all pins */
            arg?: string[]
            /** `next` of the previous page */
            after?: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['PinStatusPage']
      }
      /** List the routes below `/api/v0`, with their options */
      'POST /api/v0/commands': {
        request: {
          query?: {
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['KuboCommand']
      }
      /** Read or change a setting by Kubo's key */
      'POST /api/v0/config': {
        request: {
          query: {
            /** The key, and its new value */
            arg: string[]
            /** The value is JSON */
            json?: boolean
            /** The value is true or false */
            bool?: boolean
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['ConfigField']
      }
      /** Show the settings that Kubo has keys for */
      'POST /api/v0/config/show': {
        request: {
          query?: {
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: unknown
      }
      /** Export a DAG as a CAR */
      'POST /api/v0/dag/export': {
        request: {
          query: {
            /** A CID or path */
            arg: string
            /** Leave out blocks that are not in the repo */
            'local-only'?: boolean
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
      }
      /** Read an IPLD value */
      'POST /api/v0/dag/get': {
        request: {
          query: {
            /** A CID or path */
            arg: string
            /** Codec of the reply; `dag-json` by default */
            'output-codec'?: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
      }
      /** Import CAR files */
      'POST /api/v0/dag/import': {
        request: {
          query?: {
            /** Pin the roots; true by default */
            'pin-roots'?: boolean
            /** Accept incomplete DAGs, without pinning them */
            'local-only'?: boolean
            /** End with the number of blocks and bytes */
            stats?: boolean
            /** Accept blocks of up to 4 MiB */
            'allow-big-block'?: boolean
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        line: components['schemas']['ImportEvent2']
      }
      /** Store IPLD values */
      'POST /api/v0/dag/put': {
        request: {
          query?: {
            /** Codec of the blocks; `dag-cbor` by default */
            'store-codec'?: string
            /** Codec of the input; `dag-json` by default */
            'input-codec'?: string
            /** Hash function */
            hash?: string
            /** Pin the blocks */
            pin?: boolean
            /** Accept blocks of up to 4 MiB */
            'allow-big-block'?: boolean
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        line: components['schemas']['CidReply']
      }
      /** Find the block that a path ends in */
      'POST /api/v0/dag/resolve': {
        request: {
          query: {
            /** The path */
            arg: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['ResolveReply']
      }
      /** Count the blocks and bytes of DAGs */
      'POST /api/v0/dag/stat': {
        request: {
          query: {
            /** CIDs or paths */
            arg: string[]
            /** Send interim counts; true by default */
            progress?: boolean
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        line: components['schemas']['StatSummary']
      }
      /** Change a directory's CID version or hash */
      'POST /api/v0/files/chcid': {
        request: {
          query?: {
            /** The path */
            arg?: string
            /** CID version of new nodes */
            'cid-version'?: number
            /** Hash function of new nodes */
            hash?: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: null
      }
      /** Set permissions */
      'POST /api/v0/files/chmod': {
        request: {
          query: {
            /** Octal mode and path */
            arg: string[]
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: null
      }
      /** Replace the root of the tree */
      'POST /api/v0/files/chroot': {
        request: {
          query: {
            /** CID of the new root; an empty directory by default */
            arg?: string
            /** Must be true */
            confirm: boolean
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['FlushReply']
      }
      /** Copy content into or within the tree */
      'POST /api/v0/files/cp': {
        request: {
          query: {
            /** Source and destination */
            arg: string[]
            /** Replace an existing file */
            force?: boolean
            /** Fetch blocks only when they are read; true by default; not in Kubo */
            lazy?: boolean
            /** Create missing parent directories */
            parents?: boolean
            /** Make the change durable; true by default */
            flush?: boolean
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: null
      }
      /** Make all changes durable */
      'POST /api/v0/files/flush': {
        request: {
          query?: {
            /** The path whose CID is returned */
            arg?: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['FlushReply']
      }
      /** List a directory */
      'POST /api/v0/files/ls': {
        request: {
          query?: {
            /** The path; `/` by default */
            arg?: string
            /** Include CIDs, types and sizes */
            long?: boolean
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['LsReply2']
      }
      /** Create a directory */
      'POST /api/v0/files/mkdir': {
        request: {
          query: {
            /** The path */
            arg: string
            /** Create missing parent directories */
            parents?: boolean
            /** CID version of new nodes */
            'cid-version'?: number
            /** Hash function of new nodes */
            hash?: string
            /** Make the change durable; true by default */
            flush?: boolean
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: null
      }
      /** Move a file or directory */
      'POST /api/v0/files/mv': {
        request: {
          query: {
            /** Source and destination */
            arg: string[]
            /** Create missing parent directories */
            parents?: boolean
            /** Make the change durable; true by default */
            flush?: boolean
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: null
      }
      /** Read a file */
      'POST /api/v0/files/read': {
        request: {
          query: {
            /** The path */
            arg: string
            /** First byte */
            offset?: number
            /** Maximum number of bytes */
            count?: number
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
      }
      /** Remove files or directories */
      'POST /api/v0/files/rm': {
        request: {
          query: {
            /** The paths */
            arg: string[]
            /** Remove directories too */
            recursive?: boolean
            /** Also ignore missing paths */
            force?: boolean
            /** Remove only directories without entries; not in Kubo */
            'only-empty'?: boolean
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: null
      }
      /** Show the CID, type and size of a path */
      'POST /api/v0/files/stat': {
        request: {
          query: {
            /** The path */
            arg: string
            /** Measure how much of it is in the repo */
            'with-local'?: boolean
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['StatReply']
      }
      /** Set the modification time */
      'POST /api/v0/files/touch': {
        request: {
          query: {
            /** The path */
            arg: string
            /** Modification time in seconds since 1970 */
            mtime?: number
            /** Nanoseconds of `mtime` */
            'mtime-nsecs'?: number
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: null
      }
      /** Write to a file */
      'POST /api/v0/files/write': {
        request: {
          query: {
            /** The path */
            arg: string
            /** First byte */
            offset?: number
            /** Maximum number of bytes */
            count?: number
            /** Create the file if it is missing */
            create?: boolean
            /** Empty the file first */
            truncate?: boolean
            /** Write at the file's end instead of at `offset`; not in Kubo */
            append?: boolean
            /** Fail if the file exists; not in Kubo */
            exclusive?: boolean
            /** Store leaves as raw blocks */
            'raw-leaves'?: boolean
            /** Create missing parent directories */
            parents?: boolean
            /** CID version of new nodes */
            'cid-version'?: number
            /** Hash function of new nodes */
            hash?: string
            /** Make the change durable; true by default */
            flush?: boolean
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: null
      }
      /** Download a file or folder as a tar archive */
      'POST /api/v0/get': {
        request: {
          query: {
            /** A CID or path */
            arg: string
            /** With `compress`, put a single file into an archive too */
            archive?: boolean
            /** Compress with gzip */
            compress?: boolean
            /** 1 to 9 */
            'compression-level'?: number
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
      }
      /** Show the identity of this node or a peer */
      'POST /api/v0/id': {
        request: {
          query?: {
            /** A peer ID */
            arg?: string
            /** Multibase of the peer ID */
            'peerid-base'?: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['IdReply']
      }
      /** Generate a key */
      'POST /api/v0/key/gen': {
        request: {
          query: {
            /** The key's name */
            arg: string
            /**
             * The key's algorithm
             * @enum {string}
             */
            type?: 'ed25519' | 'secp256k1' | 'rsa'
            /** Bits of an RSA key: 2048, 3072 or 4096 */
            size?: number
            /** Multibase of IDs, or b58mh; by default base36 */
            'ipns-base'?: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['KeyReply']
      }
      /** Store the key of a protobuf or PEM file */
      'POST /api/v0/key/import': {
        request: {
          query: {
            /** The key's name */
            arg: string
            /** Multibase of IDs, or b58mh; by default base36 */
            'ipns-base'?: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['KeyReply']
      }
      /** List the keys */
      'POST /api/v0/key/list': {
        request: {
          query?: {
            /** Multibase of IDs, or b58mh; by default base36 */
            'ipns-base'?: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['KeysReply']
      }
      /** List the keys */
      'POST /api/v0/key/ls': {
        request: {
          query?: {
            /** Multibase of IDs, or b58mh; by default base36 */
            'ipns-base'?: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['KeysReply']
      }
      /** Rename a key */
      'POST /api/v0/key/rename': {
        request: {
          query: {
            /** The old name and the new one */
            arg: string[]
            /** Replace a key that has the new name */
            force?: boolean
            /** Multibase of IDs, or b58mh; by default base36 */
            'ipns-base'?: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['KeyRenameReply']
      }
      /** Remove keys */
      'POST /api/v0/key/rm': {
        request: {
          query: {
            /** The keys' names */
            arg: string[]
            /** Multibase of IDs, or b58mh; by default base36 */
            'ipns-base'?: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['KeysReply']
      }
      /** Sign a file */
      'POST /api/v0/key/sign': {
        request: {
          query?: {
            /** Name or ID of the key */
            key?: string
            /** Multibase of IDs, or b58mh; by default base36 */
            'ipns-base'?: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['KeySignReply']
      }
      /** Check the signature of a file */
      'POST /api/v0/key/verify': {
        request: {
          query: {
            /** Name or ID of the key */
            key?: string
            /** The signature in a multibase */
            signature: string
            /** Multibase of IDs, or b58mh; by default base36 */
            'ipns-base'?: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['KeyVerifyReply']
      }
      /** Show or change log levels */
      'POST /api/v0/log/level': {
        request: {
          query?: {
            /** A subsystem or `all`, then its new level or `default` */
            arg?: string[]
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['LogLevelReply']
      }
      /** List the subsystems of the log */
      'POST /api/v0/log/ls': {
        request: {
          query?: {
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['Strings']
      }
      /** Follow the log */
      'POST /api/v0/log/tail': {
        request: {
          query?: {
            /** Leave out entries below this level */
            'log-level'?: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        line: components['schemas']['LogEntry']
      }
      /** List the entries of folders */
      'POST /api/v0/ls': {
        request: {
          query: {
            /** CIDs or paths */
            arg: string[]
            /** Fetch entries for their types; true by default */
            'resolve-type'?: boolean
            /** Fetch entries for their sizes; true by default */
            size?: boolean
            /** Send a line for each entry, unsorted */
            stream?: boolean
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        line: components['schemas']['LsReply']
      }
      /** Decode a file */
      'POST /api/v0/multibase/decode': {
        request: {
          query?: {
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
      }
      /** Encode a file */
      'POST /api/v0/multibase/encode': {
        request: {
          query?: {
            /** The multibase; by default base64url */
            b?: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
      }
      /** The same as `cid/bases` */
      'POST /api/v0/multibase/list': {
        request: {
          query?: {
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['CodeAndName'][]
      }
      /** Convert a file to another base */
      'POST /api/v0/multibase/transcode': {
        request: {
          query?: {
            /** The multibase; by default base64url */
            b?: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
      }
      /** Get the signed record of a name */
      'POST /api/v0/name/get': {
        request: {
          query: {
            /** The name */
            arg: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
      }
      /** Show the fields of a record */
      'POST /api/v0/name/inspect': {
        request: {
          query?: {
            /** The name to verify the record against */
            verify?: string
            /** Add a hex dump; by default true */
            dump?: boolean
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['Inspection']
      }
      /** Point the name of a key to a path */
      'POST /api/v0/name/publish': {
        request: {
          query: {
            /** The path */
            arg: string
            /** Name or ID of the key; by default self */
            key?: string
            /** Check first that the path exists; by default true */
            resolve?: boolean
            /** How long the record is valid; by default 48h */
            lifetime?: string
            /** How long resolvers cache the record; by default 5m */
            ttl?: string
            /** The record's sequence number, above the current one */
            sequence?: number
            /** Add the fields for old nodes; by default true */
            v1compat?: boolean
            /** Multibase of the name, or b58mh */
            'ipns-base'?: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['PublishReply']
      }
      /** Store a signed record, and republish it until it expires */
      'POST /api/v0/name/put': {
        request: {
          query: {
            /** The record's name */
            arg: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['PublishReply']
      }
      /** Resolve an IPNS name or a DNSLink */
      'POST /api/v0/name/resolve': {
        request: {
          query?: {
            /** The name; by default the node's own */
            arg?: string
            /** Follow names that point to names; by default true */
            recursive?: boolean
            /** Bypass the cache */
            nocache?: boolean
            /** Time limit of the lookup */
            'dht-timeout'?: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['PathReply']
      }
      /** Fetch and pin DAGs */
      'POST /api/v0/pin/add': {
        request: {
          query: {
            /** CIDs or paths */
            arg: string[]
            /** Pin the whole DAG; true by default */
            recursive?: boolean
            /** Name of the pins */
            name?: string
            /** In a private cluster, also ask other peers, routers and gateways */
            outside?: boolean
            /** Send lines with the blocks fetched so far */
            progress?: boolean
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        line: components['schemas']['PinEvent']
      }
      /** List pins */
      'POST /api/v0/pin/ls': {
        request: {
          query?: {
            /** Only these CIDs or paths */
            arg?: string[]
            /**
             * Type of the pins
             * @enum {string}
             */
            type?: 'all' | 'recursive' | 'direct' | 'indirect'
            /** Include the pins' names */
            names?: boolean
            /** Only pins whose names contain this */
            name?: string
            /** Send a line for each pin */
            stream?: boolean
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['PinList'] | components['schemas']['PinLine']
        line: components['schemas']['PinList'] | components['schemas']['PinLine']
      }
      /** Pin at a remote service */
      'POST /api/v0/pin/remote/add': {
        request: {
          query: {
            /** The name of the service */
            service: string
            /** The pin's name */
            name?: string
            /** A CID or path */
            arg: string
            /** Reply without waiting until it is pinned */
            background?: boolean
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['RemotePin']
      }
      /** List the pins at a remote service */
      'POST /api/v0/pin/remote/ls': {
        request: {
          query: {
            /** The name of the service */
            service: string
            /** The pin's name */
            name?: string
            /** Up to 10 CIDs, separated by commas */
            cid?: string
            /** `queued`, `pinning`, `pinned` (the default) or `failed`, separated by commas */
            status?: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        line: components['schemas']['RemotePin']
      }
      /** Remove pins at a remote service */
      'POST /api/v0/pin/remote/rm': {
        request: {
          query: {
            /** The name of the service */
            service: string
            /** The pin's name */
            name?: string
            /** Up to 10 CIDs, separated by commas */
            cid?: string
            /** `queued`, `pinning`, `pinned` (the default) or `failed`, separated by commas */
            status?: string
            /** Allow more than one */
            force?: boolean
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: null
      }
      /** Add a remote pinning service */
      'POST /api/v0/pin/remote/service/add': {
        request: {
          query: {
            /** The service's name, endpoint and key */
            arg: string[]
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: null
      }
      /** List the remote pinning services */
      'POST /api/v0/pin/remote/service/ls': {
        request: {
          query?: {
            /** Ask each service for its pin counts */
            stat?: boolean
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['RemoteServices']
      }
      /** Forget a remote pinning service */
      'POST /api/v0/pin/remote/service/rm': {
        request: {
          query: {
            /** The service's name */
            arg: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: null
      }
      /** Remove pins */
      'POST /api/v0/pin/rm': {
        request: {
          query: {
            /** CIDs or paths */
            arg: string[]
            /** Remove recursive pins too; true by default */
            recursive?: boolean
            /** Name the CID that is not pinned, in place of Kubo's exact message */
            explain?: boolean
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['PinsReply']
      }
      /** Move a pin to another root */
      'POST /api/v0/pin/update': {
        request: {
          query: {
            /** The old and the new root */
            arg: string[]
            /** Remove the old pin; true by default */
            unpin?: boolean
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['PinsReply']
      }
      /** Check that pinned DAGs are complete */
      'POST /api/v0/pin/verify': {
        request: {
          query?: {
            /** Only these pins */
            arg?: string[]
            /** List complete pins too */
            verbose?: boolean
            /** Do not list the bad blocks */
            quiet?: boolean
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        line: components['schemas']['PinVerifyLine']
      }
      /** Measure round trips to a peer */
      'POST /api/v0/ping': {
        request: {
          query: {
            /** A peer ID or multiaddress */
            arg: string
            /** Number of pings; 10 by default */
            count?: number
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        line: components['schemas']['PingLine']
      }
      /** Count announcements */
      'POST /api/v0/provide/stat': {
        request: {
          query?: {
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['StatReply3']
      }
      /** List the topics with subscribers on this node */
      'POST /api/v0/pubsub/ls': {
        request: {
          query?: {
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['Strings']
      }
      /** List the connected peers of a topic */
      'POST /api/v0/pubsub/peers': {
        request: {
          query?: {
            /** The topic: `u`, then its base64url without padding */
            arg?: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['Strings']
      }
      /** Publish a message on a topic */
      'POST /api/v0/pubsub/pub': {
        request: {
          query: {
            /** The topic: `u`, then its base64url without padding */
            arg: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: null
      }
      /** Follow the messages of a topic */
      'POST /api/v0/pubsub/sub': {
        request: {
          query: {
            /** The topic: `u`, then its base64url without padding */
            arg: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        line: components['schemas']['PubsubMessage']
      }
      /** List the links of blocks */
      'POST /api/v0/refs': {
        request: {
          query: {
            /** CIDs or paths */
            arg: string[]
            /** Follow the links */
            recursive?: boolean
            /** List each block once */
            unique?: boolean
            /** Show the source of each link too */
            edges?: boolean
            /** Format with `<src>`, `<dst>` and `<linkname>` */
            format?: string
            /** Depth limit of `recursive`; -1 is none */
            'max-depth'?: number
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        line: components['schemas']['RefLine']
      }
      /** List the blocks in the repo */
      'POST /api/v0/refs/local': {
        request: {
          query?: {
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        line: components['schemas']['RefLine']
      }
      /** Collect garbage */
      'POST /api/v0/repo/gc': {
        request: {
          query?: {
            /** Do not list the removed blocks */
            silent?: boolean
            /** Send errors as lines */
            'stream-errors'?: boolean
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        line: components['schemas']['GcLine']
      }
      /** The same as `refs/local` */
      'POST /api/v0/repo/ls': {
        request: {
          query?: {
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        line: components['schemas']['RefLine']
      }
      /** Show the size of the repo */
      'POST /api/v0/repo/stat': {
        request: {
          query?: {
            /** Only its size and limit */
            'size-only'?: boolean
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['RepoStat']
      }
      /** Check the repo for damage */
      'POST /api/v0/repo/verify': {
        request: {
          query?: {
            /** Remove damaged blocks */
            drop?: boolean
            /** Fetch damaged blocks again */
            heal?: boolean
            /** Time limit for each such block */
            'heal-timeout'?: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        line: components['schemas']['VerifyLine']
      }
      /** Show the version of the repo's layout */
      'POST /api/v0/repo/version': {
        request: {
          query?: {
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['RepoVersion']
      }
      /** Resolve a path to a CID */
      'POST /api/v0/resolve': {
        request: {
          query: {
            /** The path */
            arg: string
            /** Follow names that point to names; true by default */
            recursive?: boolean
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['PathReply']
      }
      /** Find the addresses of a peer */
      'POST /api/v0/routing/findpeer': {
        request: {
          query: {
            /** The peer ID */
            arg: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        line: components['schemas']['RoutingEvent']
      }
      /** Find the providers of a CID */
      'POST /api/v0/routing/findprovs': {
        request: {
          query: {
            /** The CID */
            arg: string
            /** Maximum number of providers; 20 by default */
            'num-providers'?: number
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        line: components['schemas']['RoutingEvent']
      }
      /** Read a value from the DHT */
      'POST /api/v0/routing/get': {
        request: {
          query: {
            /** The key, such as `/ipns/NAME` */
            arg: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        line: components['schemas']['RoutingEvent']
      }
      /** Announce CIDs */
      'POST /api/v0/routing/provide': {
        request: {
          query: {
            /** The CIDs */
            arg: string[]
            /** Announce every block below them */
            recursive?: boolean
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        line: components['schemas']['RoutingEvent']
      }
      /** Store a value in the DHT */
      'POST /api/v0/routing/put': {
        request: {
          query: {
            /** Keep an IPNS record as `name/put` does, also without peers */
            'allow-offline'?: boolean
            /** The key, such as `/ipns/NAME` */
            arg: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        line: components['schemas']['RoutingEvent']
      }
      /** Announce all roots again */
      'POST /api/v0/routing/reprovide': {
        request: {
          query?: {
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: null
      }
      /** Stop the daemon */
      'POST /api/v0/shutdown': {
        request: {
          query?: {
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: null
      }
      /** The same as `bitswap/stat` */
      'POST /api/v0/stats/bitswap': {
        request: {
          query?: {
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['StatReply2']
      }
      /** Show the bytes exchanged with peers, and their rates */
      'POST /api/v0/stats/bw': {
        request: {
          query?: {
            /** Only the traffic with this peer */
            peer?: string
            /** Only the traffic of this protocol */
            proto?: string
            /** Send a line at every interval, without end */
            poll?: boolean
            /** By default 1s; at least 200ms */
            interval?: string
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        line: components['schemas']['BandwidthLine']
      }
      /** Show the routing tables of the DHTs */
      'POST /api/v0/stats/dht': {
        request: {
          query?: {
            /** wan or lan; by default all */
            arg?: string[]
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        line: components['schemas']['DhtLine']
      }
      /** The same as `provide/stat` */
      'POST /api/v0/stats/provide': {
        request: {
          query?: {
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['StatReply3']
      }
      /** The same as `repo/stat` */
      'POST /api/v0/stats/repo': {
        request: {
          query?: {
            /** Only its size and limit */
            'size-only'?: boolean
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['RepoStat']
      }
      /** The same as `provide/stat` */
      'POST /api/v0/stats/reprovide': {
        request: {
          query?: {
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['StatReply3']
      }
      /** List the known addresses of peers */
      'POST /api/v0/swarm/addrs': {
        request: {
          query?: {
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['AddrsReply']
      }
      /** Show which addresses are reachable */
      'POST /api/v0/swarm/addrs/autonat': {
        request: {
          query?: {
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['AutonatReply']
      }
      /** List the listen addresses */
      'POST /api/v0/swarm/addrs/listen': {
        request: {
          query?: {
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['Strings']
      }
      /** List the announced addresses */
      'POST /api/v0/swarm/addrs/local': {
        request: {
          query?: {
            /** Append the peer ID */
            id?: boolean
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['Strings']
      }
      /** Connect to peers */
      'POST /api/v0/swarm/connect': {
        request: {
          query: {
            /** Multiaddresses */
            arg: string[]
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['Strings']
      }
      /** Disconnect from peers */
      'POST /api/v0/swarm/disconnect': {
        request: {
          query: {
            /** Multiaddresses or peer IDs */
            arg: string[]
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['Strings']
      }
      /** List address filters */
      'POST /api/v0/swarm/filters': {
        request: {
          query?: {
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['Strings']
      }
      /** Add address filters */
      'POST /api/v0/swarm/filters/add': {
        request: {
          query: {
            /** Ranges such as `/ip4/10.0.0.0/ipcidr/8` */
            arg: string[]
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['Strings']
      }
      /** Remove address filters */
      'POST /api/v0/swarm/filters/rm': {
        request: {
          query: {
            /** Ranges, or `all` */
            arg: string[]
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['Strings']
      }
      /** Stay connected to peers */
      'POST /api/v0/swarm/peering/add': {
        request: {
          query: {
            /** Multiaddresses with `/p2p/PEER` */
            arg: string[]
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        line: components['schemas']['PeeringLine']
      }
      /** List the peers that stay connected */
      'POST /api/v0/swarm/peering/ls': {
        request: {
          query?: {
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['PeeringReply']
      }
      /** Stop reconnecting to peers */
      'POST /api/v0/swarm/peering/rm': {
        request: {
          query: {
            /** Peer IDs */
            arg: string[]
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        line: components['schemas']['PeeringLine']
      }
      /** List connected peers */
      'POST /api/v0/swarm/peers': {
        request: {
          query?: {
            /** Include round-trip times */
            latency?: boolean
            /** Include which side dialled */
            direction?: boolean
            /** Include agents and protocols */
            identify?: boolean
            /** Include all of these */
            verbose?: boolean
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['SwarmPeers']
      }
      /** Show connections, streams and their limits */
      'POST /api/v0/swarm/resources': {
        request: {
          query?: {
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: unknown
      }
      /** Show the version */
      'POST /api/v0/version': {
        request: {
          query?: {
            /** Time limit of the whole request */
            timeout?: string
            /** Time limit for each missing block; not in Kubo */
            'block-timeout'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Multibase of the CIDs in the reply */
            'cid-base'?: string
          }
        }
        json: components['schemas']['VersionReply']
      }
      /** List the API tokens */
      'GET /api/v2/auth/tokens': {
        request: unknown
        json: components['schemas']['ApiTokens']
      }
      /** Create an API token */
      'POST /api/v2/auth/tokens': {
        request: {
          /** A token to create. */
          body: {
            /** Whether every member of the cluster accepts the token; only masters create such tokens */
            cluster?: boolean
            /** Maximum total size of those pins in bytes; unlimited by default */
            max_bytes?: number | null
            /** Maximum number of pins through the Pinning Service API; unlimited by default */
            max_pins?: number | null
            /** The token's name, for lists and the audit log */
            name: string
            /** Maximum requests per second; by default the setting `api.rate_limit` */
            rate_limit?: number | null
            /** The token's permissions */
            scopes: ('read' | 'write' | 'tasks' | 'pinning' | 'admin')[]
            /** The token's lifetime; unlimited by default */
            ttl_seconds?: number | null
          }
        }
        json: components['schemas']['NewApiToken']
      }
      /** Revoke an API token and end its requests */
      'POST /api/v2/auth/tokens/revoke': {
        request: {
          /** A token to revoke. */
          body: {
            /** The token's name or secret */
            name: string
          }
        }
        json: components['schemas']['ApiToken']
      }
      /** Empty the disk cache */
      'POST /api/v2/cache/clear': {
        request: unknown
        json: components['schemas']['BlockTotal']
      }
      /** Show the hits of memory, disk, cache, S3 and network */
      'GET /api/v2/cache/stats': {
        request: unknown
        json: components['schemas']['CacheStats']
      }
      /** List open alerts */
      'GET /api/v2/cluster/alerts': {
        request: unknown
        json: components['schemas']['AlertsReply']
      }
      /** Follow alerts */
      'GET /api/v2/cluster/alerts/events': {
        request: unknown
        line: unknown
      }
      /** Download a backup, with the cluster's key */
      'GET /api/v2/cluster/backup': {
        request: unknown
      }
      /** Take a step of a backup with content */
      'POST /api/v2/cluster/backup/step': {
        request: unknown
      }
      /** Show the cluster's settings */
      'GET /api/v2/cluster/config': {
        request: unknown
        json: components['schemas']['SettingsReply']
      }
      /** Change a setting */
      'POST /api/v2/cluster/config': {
        request: {
          /** The request body of the routes that change a setting or propose it. */
          body: {
            /** The setting's name. */
            key: string
            /** The new value. */
            value: string
          }
        }
        json: components['schemas']['SettingReply']
      }
      /** List the latest changes */
      'GET /api/v2/cluster/config/history': {
        request: unknown
        json: components['schemas']['HistoryReply']
      }
      /** Propose a value */
      'POST /api/v2/cluster/config/propose': {
        request: {
          /** The request body of the routes that change a setting or propose it. */
          body: {
            /** The setting's name. */
            key: string
            /** The new value. */
            value: string
          }
        }
        json: components['schemas']['ProposalReply']
      }
      /** Restore a revision */
      'POST /api/v2/cluster/config/rollback': {
        request: {
          /** The request body of `POST /api/v2/cluster/config/rollback`. */
          body: {
            /** The revision whose values are restored. */
            revision: number
          }
        }
        json: components['schemas']['RollbackReply']
      }
      /** Vote on a proposal */
      'POST /api/v2/cluster/config/vote': {
        request: {
          /** The request body of `POST /api/v2/cluster/config/vote`. */
          body: {
            /** Whether this master agrees. */
            agree: boolean
            /** The proposal's number. */
            proposal: number
          }
        }
        json: components['schemas']['ProposalReply']
      }
      /** Drain a member */
      'POST /api/v2/cluster/drain': {
        request: {
          /** The request body of the routes that name a member. */
          body: {
            /** The member's name, peer id or node id. */
            member: string
          }
        }
        json: components['schemas']['ChangedMember']
      }
      /** Collect garbage on all masters and workers */
      'POST /api/v2/cluster/gc': {
        request: {
          query?: {
            /** Also delete the copies of pins that the masters forgot */
            forgotten?: boolean
          }
        }
        json: components['schemas']['ClusterGcReply']
      }
      /** Create a cluster with this node as its master */
      'POST /api/v2/cluster/init': {
        request: {
          /** The request body of `POST /api/v2/cluster/init`. */
          body: {
            /**
             * Whether only members get the cluster's content; by default they do, unless the node's
             *     setting `cluster.private` is false.
             */
            private?: boolean | null
            /**
             * Raft's timers: `lan` or `wan`; by default `lan`.
             * @default null
             */
            timing?: string | null
          }
        }
        json: components['schemas']['StatusReply']
      }
      /** Leave the cluster */
      'POST /api/v2/cluster/leave': {
        request: {
          /** The request body of `POST /api/v2/cluster/leave`. */
          body: {
            /**
             * Leave even as the only master (which ends the cluster), with the only copy of a pin, or as a
             *     worker without a leader.
             * @default false
             */
            force?: boolean
          }
        }
        json: components['schemas']['LeaveReply']
      }
      /** List leechers with their last contact */
      'GET /api/v2/cluster/leechers': {
        request: unknown
        json: components['schemas']['LeechersReply']
      }
      /** List the members' names and labels */
      'GET /api/v2/cluster/names': {
        request: unknown
        json: components['schemas']['NamesReply']
      }
      /** Check that members can be stopped */
      'POST /api/v2/cluster/ok-to-stop': {
        request: {
          body: {
            /**
             * Whether the members' disks will be lost too
             * @default false
             */
            destroy?: boolean
            /** Names, peer IDs or node IDs of 1 to 256 masters and workers */
            members: string[]
          }
        }
        json: components['schemas']['OkToStopReply']
      }
      /** List masters and workers */
      'GET /api/v2/cluster/peers': {
        request: unknown
        json: components['schemas']['NamedMemberReply'][]
      }
      /** List the cluster's pins */
      'GET /api/v2/cluster/pins': {
        request: {
          query?: {
            /** Reply with `pins` too; the next seven parameters imply it */
            details?: boolean
            /** Only pins with this name; `PREFIX*` matches by prefix and sorts by name */
            name?: string
            /** Only pins with this `KEY=VALUE`; the value may end with `*`; may be repeated */
            label?: string
            /** Only pins of this owner; it may end with `*` */
            owner?: string
            /** Only pins that expire within this time */
            expires_within?: string
            /** Only pins whose root is assigned to the member with this peer ID */
            member?: string
            /** Leave out the pins of jobs */
            without_jobs?: boolean
            /** Page size, up to 2,000 */
            limit?: number
            /** `next` of the previous page */
            after?: string
            /**
             * Only the pins in this state; pages before the last may be empty
             * @enum {string}
             */
            state?: 'pinned' | 'under-replicated' | 'unavailable' | 'queued' | 'copying' | 'failed'
          }
        }
        json: components['schemas']['ClusterPinPage']
      }
      /** Pin DAGs in the cluster */
      'POST /api/v2/cluster/pins': {
        request: {
          /** The request body of the routes that change pins. */
          body: {
            /** The roots. */
            cids: string[]
            /** The number of copies of added pins; without it they follow the cluster's settings. */
            copies?: number | null
            /** Remove the pins after this time, such as `30d`; by default they never expire. */
            expire_in?: string | null
            /** `cids` are `/ipns/` paths, and the pins move with their names. */
            follow?: boolean | null
            /** Labels to set; an empty value removes one. */
            labels?: {
              [key: string]: string
            } | null
            /** The maximum number of copies. */
            max_copies?: number | null
            /** The minimum number of copies. */
            min_copies?: number | null
            /** The pins' name. Each name of a CID is a pin of its own. */
            name?: string | null
            /** Pin for this owner, independently of users and other owners. */
            owner?: string | null
          }
        }
        json: components['schemas']['ClusterPinsReply']
      }
      /** Add pins that each have their own details */
      'POST /api/v2/cluster/pins/import': {
        request: {
          body: {
            /** Each with `cid`, and optionally `name`, `labels`, `expires_ms`, `copies` and `min_copies`. */
            pins: {
              cid: string
              copies?: number | null
              expires_ms?: number | null
              /** @default {} */
              labels?: {
                [key: string]: string
              }
              min_copies?: number | null
              name?: string | null
            }[]
          }
        }
        json: components['schemas']['ClusterPinsReply']
      }
      /** Retry failed copies */
      'POST /api/v2/cluster/pins/recover': {
        request: unknown
        json: components['schemas']['ClusterPinsReply']
      }
      /** List the pins that were removed in the last 7 days */
      'GET /api/v2/cluster/pins/restorable': {
        request: {
          query?: {
            /** List the pins that the masters forgot instead; on masters only */
            forgotten?: boolean
          }
        }
        json: components['schemas']['RestorablePins']
      }
      /** Bring back removed or forgotten pins */
      'POST /api/v2/cluster/pins/restore': {
        request: {
          body: {
            /**
             * Restore all pins that the masters forgot instead; on masters only
             * @default false
             */
            forgotten?: boolean
            /**
             * CIDs, names or followed paths of removed pins
             * @default []
             */
            pins?: string[]
          }
        }
        json: components['schemas']['PinRestoreReply']
      }
      /** Remove pins from the cluster */
      'POST /api/v2/cluster/pins/rm': {
        request: {
          /** The request body of the routes that change pins. */
          body: {
            /** Remove everyone's pins of `cids`; without any, all pins of `owner`. */
            all?: boolean | null
            /** The roots. */
            cids: string[]
            /** The number of copies of added pins; without it they follow the cluster's settings. */
            copies?: number | null
            /** The maximum number of copies. */
            max_copies?: number | null
            /** The minimum number of copies. */
            min_copies?: number | null
            /** Remove the pin with this name, even if another member or token made it; empty for no name. */
            name?: string | null
            /** Remove the pins of this owner instead of the caller's. */
            owner?: string | null
            /** Remove exactly the pin that was listed with this revision; takes one CID. */
            revision?: string | null
          }
        }
        json: components['schemas']['RemovedPinsReply']
      }
      /** Show where the copies of a pin are */
      'GET /api/v2/cluster/pins/status': {
        request: {
          query: {
            /** The pin's root */
            cid: string
            /** How long to wait until it is `copied`; with it, no buckets are looked up */
            wait_ms?: number
          }
        }
        json: components['schemas']['ReplicasReply']
      }
      /** Change a pin's details, or move it to another CID */
      'POST /api/v2/cluster/pins/update': {
        request: {
          body: {
            /** The new number of copies. */
            copies?: number | null
            /** Follow the cluster's numbers of copies again. */
            default_copies?: boolean | null
            /** The new lifetime, such as `30d`, or `never`. */
            expire_in?: string | null
            /** The pinned root, or the followed `/ipns/` path. */
            from: string
            /** Labels to set; an empty value removes one. */
            labels?: {
              [key: string]: string
            } | null
            /** The maximum number of copies. */
            max_copies?: number | null
            /** The minimum number of copies. */
            min_copies?: number | null
            /** The pin's name, unless it is the caller's only pin of `from`. */
            name?: string | null
            /** The pin's owner, if it has one. */
            owner?: string | null
            /** The new name; an empty one removes the name. */
            rename?: string | null
            /** Update exactly the pin that was listed with this revision. */
            revision?: string | null
            /** The new root, if the pin moves. */
            to?: string | null
          }
        }
        json: components['schemas']['ClusterPinsReply']
      }
      /** Replace the cluster's key */
      'POST /api/v2/cluster/rekey': {
        request: unknown
        json: components['schemas']['RekeyReply']
      }
      /** Remove a member */
      'POST /api/v2/cluster/remove': {
        request: {
          /** The request body of `POST /api/v2/cluster/remove`. */
          body: {
            /**
             * Remove the member even if it has the only copy of a pin.
             * @default false
             */
            force?: boolean
            /** The member's name, peer id or node id. */
            member: string
          }
        }
        json: components['schemas']['ChangedMember']
      }
      /** Show load, memory and disk space */
      'GET /api/v2/cluster/resources': {
        request: unknown
        json: components['schemas']['ClusterResources']
      }
      /** Take a step of a restore with content */
      'POST /api/v2/cluster/restore/step': {
        request: unknown
        json: components['schemas']['RestoreReply']
      }
      /** Change a member's role */
      'POST /api/v2/cluster/set-role': {
        request: {
          /** The request body of `POST /api/v2/cluster/set-role`. */
          body: {
            /** The member's name, peer id or node id. */
            member: string
            /** The new role. */
            role: 'master' | 'worker' | 'leecher'
          }
        }
        json: components['schemas']['ChangedMember']
      }
      /** Show the cluster */
      'GET /api/v2/cluster/status': {
        request: unknown
        json: components['schemas']['NamedStatus']
      }
      /** Create a join token */
      'POST /api/v2/cluster/token': {
        request: {
          /** The request body of `POST /api/v2/cluster/token`. */
          body: {
            /** Role of the nodes that join with the token. */
            role: 'master' | 'worker' | 'leecher'
            /**
             * Lifetime of the token in seconds; by default 24 hours.
             * @default null
             */
            ttl_seconds?: number | null
          }
        }
        json: components['schemas']['TokenReply']
      }
      /** Revoke a join token */
      'POST /api/v2/cluster/token/revoke': {
        request: {
          /** The request body of `POST /api/v2/cluster/token/revoke`. */
          body: {
            /** The token, or its id. */
            token: string
          }
        }
        json: components['schemas']['ListedToken']
      }
      /** List the join tokens that have not expired */
      'GET /api/v2/cluster/tokens': {
        request: unknown
        json: components['schemas']['TokensReply']
      }
      /** Transfer the leadership */
      'POST /api/v2/cluster/transfer-leader': {
        request: {
          /** The request body of `POST /api/v2/cluster/transfer-leader`. */
          body: {
            /**
             * The next leader's name, peer id or node id; by default the master that answers first.
             * @default null
             */
            member?: string | null
          }
        }
        json: components['schemas']['LeaderReply']
      }
      /** Stop draining a member */
      'POST /api/v2/cluster/undrain': {
        request: {
          /** The request body of the routes that name a member. */
          body: {
            /** The member's name, peer id or node id. */
            member: string
          }
        }
        json: components['schemas']['ChangedMember']
      }
      /** Show the bytes kept by owner and by member */
      'GET /api/v2/cluster/usage': {
        request: unknown
        json: components['schemas']['UsageReply']
      }
      /** List the settings with which the daemon was started */
      'GET /api/v2/config': {
        request: unknown
        json: components['schemas']['DaemonSettings']
      }
      /** Check how well the node is connected */
      'GET /api/v2/doctor': {
        request: unknown
        json: components['schemas']['DoctorReply']
      }
      /** Describe files, folders and symbolic links */
      'POST /api/v2/entries': {
        request: {
          query?: {
            /** Use only blocks in the repo */
            offline?: boolean
            /** Time limit for each missing block */
            timeout?: string
          }
          body: {
            /** A CID, a name or a path */
            path: string
            /** Which nodes at the path are described. */
            select:
              | 'itself'
              | 'all'
              | 'links'
              | {
                  name: string
                }
              | {
                  cids: string[]
                }
              | 'chunks'
          }
        }
        line: components['schemas']['EntryReply']
      }
      /** Follow the node's events */
      'GET /api/v2/events': {
        request: {
          query?: {
            /** Some of `peers,members,pins,tasks,alerts`; all by default */
            topics?: string
            /** Resume after the event with this id */
            after?: number
            /**
             * Server-sent events (default), or one JSON value a line
             * @enum {string}
             */
            format?: 'sse' | 'lines'
          }
        }
        line: components['schemas']['Event']
      }
      /** Follow the node's events over a WebSocket */
      'GET /api/v2/events/ws': {
        request: {
          query?: {
            /** Some of `peers,members,pins,tasks,alerts`; all by default */
            topics?: string
            /** Resume after the event with this id */
            after?: number
          }
        }
      }
      /** Show traffic, storage and tasks of the last ten minutes */
      'GET /api/v2/history': {
        request: {
          query?: {
            /** Return only samples after the one with this `time_ms`; all if there is no such sample */
            after?: number
          }
        }
        json: components['schemas']['NodeHistory']
      }
      /** List the detached jobs, the newest first */
      'GET /api/v2/jobs': {
        request: {
          query?: {
            /** Also list this node's foreground jobs */
            foreground?: boolean
            /**
             * Only those in this state
             * @enum {string}
             */
            state?: 'pending' | 'running' | 'completed' | 'failed' | 'cancelled'
            /** `next` of the previous page */
            after?: string
            /** Page size, up to 100 */
            limit?: number
          }
        }
        json: components['schemas']['JobList']
      }
      /** Run a job, which ends with the request */
      'POST /api/v2/jobs': {
        request: {
          query?: {
            /** 32 hex digits; a file `owner-DIGITS` in the repo lets one job run programs on this node */
            owner?: string
          }
          /** The description of a job. */
          body: {
            /**
             * Entries per task. The default aims for about 100 tasks, with fewer entries where they are
             *     large.
             * @default null
             */
            chunk?: number | null
            /** The first stage's program runs once for each file, and its standard output is the result. */
            each?: boolean
            /** The first stage gets only the files, at any depth, that match one of these patterns. */
            glob?: string[]
            /**
             * The kind of task.
             * @default
             */
            kind?: string
            /** Name of the job. Defaults to the name of its first script or stage. */
            name?: string | null
            /**
             * Runs only the first stage's task with this entry: a path in the input, or a line of a list.
             *     Not for detached jobs.
             */
            only?: string | null
            /**
             * CID of a folder or a list, `dataset:NAME[@VERSION]` or `model:…`, or a path below one.
             * @default
             */
            over?: string
            /**
             * Maximum number of concurrent tasks; 0 runs them on this node alone. The default is 256, or
             *     more while tasks are short.
             * @default null
             */
            parallel?: number | null
            /**
             * Parameters of every task.
             * @default {}
             */
            params?: {
              [key: string]: string
            }
            /**
             * Priority of every task.
             * @default 0
             */
            priority?: number
            /** CID of a program to run, instead of `kind`. */
            program?: string | null
            /**
             * `dataset:NAME` or `model:NAME` to push the result to, as a new version, if every task
             *     completes.
             */
            push?: string | null
            /**
             * A final stage, written as in `then`, whose single task gets all results of the previous
             *     stage.
             */
            reduce?: string | null
            /** Runs every task, and replaces the results that later jobs reuse. */
            refresh?: boolean
            /** Number of times to retry a failed task. */
            retries?: number
            /**
             * Whether to reuse results with the same handler, parameters and input. On by default for
             *     deterministic handlers.
             */
            reuse?: boolean | null
            /**
             * Sources of the pushed version, as references or CIDs. Defaults to the job's inputs and
             *     programs.
             */
            sources?: string[]
            /**
             * Stages with their own settings, instead of `kind`, `program`, `then` and `reduce`. The last
             *     stage produces the job's result.
             */
            stages?: {
              /**
               * Earlier stages that must complete first, in addition to those that this stage reads.
               * @default []
               */
              after?: string[]
              /**
               * Entries per task.
               * @default null
               */
              chunk?: number | null
              /**
               * The program runs once for each file, and its standard output is the result.
               * @default false
               */
              each?: boolean
              /**
               * Only the files, at any depth, that match one of these patterns.
               * @default []
               */
              glob?: string[]
              /**
               * The kind of task.
               * @default
               */
              kind?: string
              /**
               * Name by which later stages refer to this stage's results. Defaults to its kind.
               * @default null
               */
              name?: string | null
              /**
               * Requirements for the machines that run the stage's tasks.
               * @default []
               */
              needs?: string[]
              /**
               * `input`, an earlier stage or a CID, or a path below one. Defaults to the previous stage.
               * @default null
               */
              over?: string | null
              /**
               * Task parameters, in addition to the job's.
               * @default {}
               */
              params?: {
                [key: string]: string
              }
              /**
               * CID of a program to run, instead of `kind`.
               * @default null
               */
              program?: string | null
              /**
               * One task gets the whole input.
               * @default false
               */
              reduce?: boolean
              /**
               * Number of times to retry a failed task.
               * @default null
               */
              retries?: number | null
              /**
               * Delay before a retry, such as `30s`. Defaults to one second.
               * @default null
               */
              retry_delay?: string | null
              /**
               * Whether results are reused.
               * @default null
               */
              reuse?: boolean | null
              /**
               * Additional entries for every task's input, by name. Values have the same syntax as `over`.
               * @default {}
               */
              with?: {
                [key: string]: string
              }
            }[]
            /**
             * Later stages, each of which runs over the previous stage's results: task kinds, or programs
             *     as `/ipfs/CID`.
             * @default []
             */
            then?: string[]
            /**
             * Additional entries for every task's input, by name. Values have the same syntax as `over`.
             * @default {}
             */
            with?: {
              [key: string]: string
            }
          }
        }
        line: components['schemas']['JobEvent']
      }
      /** Cancel a job and its tasks */
      'POST /api/v2/jobs/cancel': {
        request: {
          query: {
            /** The job's ID */
            id: string
          }
        }
        json: components['schemas']['JobStatus']
      }
      /** Read what a job's tasks have printed */
      'GET /api/v2/jobs/logs': {
        request: {
          query: {
            /** The job's ID */
            id: string
            /** Continue until the job ends */
            follow?: boolean
            /** Only failed tasks */
            failed?: boolean
          }
        }
        line: components['schemas']['JobLog']
      }
      /** Make a bundle of a program's folder and libraries */
      'POST /api/v2/jobs/pack': {
        request: {
          /** The parts of a bundle, which the node stores already. */
          body: {
            /**
             * CIDs of folders with installed packages, by the names of their environments.
             * @default {}
             */
            environments?: {
              [key: string]: string
            }
            /** CID of the program's folder. */
            files: string
            /** How the program is started. */
            manifest: {
              /**
               * The program's arguments.
               * @default []
               */
              args?: string[]
              /**
               * The file to run, by its path among the program's files.
               * @default
               */
              entry?: string
              /**
               * The program's environment variables.
               * @default {}
               */
              env?: {
                [key: string]: string
              }
              /**
               * Whether to run the file with the worker's Python, ignoring its `#!` line.
               * @default false
               */
              python?: boolean
            }
          }
        }
        json: components['schemas']['PackedBundle']
      }
      /** List the workers' Python versions, for a job's libraries */
      'GET /api/v2/jobs/pythons': {
        request: {
          query?: {
            /** Only this node's, as without a cluster */
            'this-node'?: boolean
          }
        }
        json: components['schemas']['WorkerPythons']
      }
      /** Run the remaining tasks of a failed or cancelled job */
      'POST /api/v2/jobs/retry': {
        request: {
          query: {
            /** The job's ID */
            id: string
            /** Discard its results so far, and run everything again */
            from_scratch?: boolean
          }
        }
        json: components['schemas']['JobStatus']
      }
      /** Remove an ended job, and release its input and results */
      'POST /api/v2/jobs/rm': {
        request: {
          query: {
            /** The job's ID */
            id: string
          }
        }
        json: components['schemas']['RemovedJob']
      }
      /** Show a job and its stages */
      'GET /api/v2/jobs/status': {
        request: {
          query: {
            /** The job's ID */
            id: string
            /** How long to wait for the job to end, up to 20,000 */
            wait_ms?: number
          }
        }
        json: components['schemas']['JobStatus']
      }
      /** Submit a job that outlives the request */
      'POST /api/v2/jobs/submit': {
        request: {
          query?: {
            /** Idempotency key: a later request to this node with the same key returns the same job */
            key?: string
          }
          /** The description of a job. */
          body: {
            /**
             * Entries per task. The default aims for about 100 tasks, with fewer entries where they are
             *     large.
             * @default null
             */
            chunk?: number | null
            /** The first stage's program runs once for each file, and its standard output is the result. */
            each?: boolean
            /** The first stage gets only the files, at any depth, that match one of these patterns. */
            glob?: string[]
            /**
             * The kind of task.
             * @default
             */
            kind?: string
            /** Name of the job. Defaults to the name of its first script or stage. */
            name?: string | null
            /**
             * Runs only the first stage's task with this entry: a path in the input, or a line of a list.
             *     Not for detached jobs.
             */
            only?: string | null
            /**
             * CID of a folder or a list, `dataset:NAME[@VERSION]` or `model:…`, or a path below one.
             * @default
             */
            over?: string
            /**
             * Maximum number of concurrent tasks; 0 runs them on this node alone. The default is 256, or
             *     more while tasks are short.
             * @default null
             */
            parallel?: number | null
            /**
             * Parameters of every task.
             * @default {}
             */
            params?: {
              [key: string]: string
            }
            /**
             * Priority of every task.
             * @default 0
             */
            priority?: number
            /** CID of a program to run, instead of `kind`. */
            program?: string | null
            /**
             * `dataset:NAME` or `model:NAME` to push the result to, as a new version, if every task
             *     completes.
             */
            push?: string | null
            /**
             * A final stage, written as in `then`, whose single task gets all results of the previous
             *     stage.
             */
            reduce?: string | null
            /** Runs every task, and replaces the results that later jobs reuse. */
            refresh?: boolean
            /** Number of times to retry a failed task. */
            retries?: number
            /**
             * Whether to reuse results with the same handler, parameters and input. On by default for
             *     deterministic handlers.
             */
            reuse?: boolean | null
            /**
             * Sources of the pushed version, as references or CIDs. Defaults to the job's inputs and
             *     programs.
             */
            sources?: string[]
            /**
             * Stages with their own settings, instead of `kind`, `program`, `then` and `reduce`. The last
             *     stage produces the job's result.
             */
            stages?: {
              /**
               * Earlier stages that must complete first, in addition to those that this stage reads.
               * @default []
               */
              after?: string[]
              /**
               * Entries per task.
               * @default null
               */
              chunk?: number | null
              /**
               * The program runs once for each file, and its standard output is the result.
               * @default false
               */
              each?: boolean
              /**
               * Only the files, at any depth, that match one of these patterns.
               * @default []
               */
              glob?: string[]
              /**
               * The kind of task.
               * @default
               */
              kind?: string
              /**
               * Name by which later stages refer to this stage's results. Defaults to its kind.
               * @default null
               */
              name?: string | null
              /**
               * Requirements for the machines that run the stage's tasks.
               * @default []
               */
              needs?: string[]
              /**
               * `input`, an earlier stage or a CID, or a path below one. Defaults to the previous stage.
               * @default null
               */
              over?: string | null
              /**
               * Task parameters, in addition to the job's.
               * @default {}
               */
              params?: {
                [key: string]: string
              }
              /**
               * CID of a program to run, instead of `kind`.
               * @default null
               */
              program?: string | null
              /**
               * One task gets the whole input.
               * @default false
               */
              reduce?: boolean
              /**
               * Number of times to retry a failed task.
               * @default null
               */
              retries?: number | null
              /**
               * Delay before a retry, such as `30s`. Defaults to one second.
               * @default null
               */
              retry_delay?: string | null
              /**
               * Whether results are reused.
               * @default null
               */
              reuse?: boolean | null
              /**
               * Additional entries for every task's input, by name. Values have the same syntax as `over`.
               * @default {}
               */
              with?: {
                [key: string]: string
              }
            }[]
            /**
             * Later stages, each of which runs over the previous stage's results: task kinds, or programs
             *     as `/ipfs/CID`.
             * @default []
             */
            then?: string[]
            /**
             * Additional entries for every task's input, by name. Values have the same syntax as `over`.
             * @default {}
             */
            with?: {
              [key: string]: string
            }
          }
        }
        json: components['schemas']['JobStatus']
      }
      /** List a job's tasks with workers and times */
      'GET /api/v2/jobs/tasks': {
        request: {
          query: {
            /** The job's ID */
            id: string
            /**
             * Only those in this state
             * @enum {string}
             */
            state?: 'pending' | 'running' | 'completed' | 'failed' | 'cancelled' | 'split' | 'retried'
            /** `next` of the previous page */
            after?: number
            /** Page size, up to 1,000 */
            limit?: number
          }
        }
        json: components['schemas']['JobTasks']
      }
      /** Show the records of all nodes about a CID */
      'GET /api/v2/meta': {
        request: {
          query: {
            /** The CID */
            arg: string
          }
        }
        json: components['schemas']['MetaRecords']
      }
      /** Store records in place of this node's earlier ones */
      'POST /api/v2/meta': {
        request: {
          /** Records to store. */
          body: {
            /** The records */
            records: {
              /**
               * Peer ID of the record's author; ignored in a request
               * @default null
               */
              author?: string | null
              /**
               * CID that the record describes
               * @default
               */
              cid?: string
              /**
               * Person, organisation or program that made the content
               * @default null
               */
              creator?: string | null
              /**
               * CIDs that the content was derived from
               * @default []
               */
              derived_from?: string[]
              /**
               * Description
               * @default null
               */
              description?: string | null
              /**
               * Locations of copies when the record was written: peer IDs or URLs
               * @default []
               */
              locations?: string[]
              /**
               * Name of the file or folder
               * @default null
               */
              name?: string | null
              /**
               * Other properties by name: strings, integers and booleans
               * @default {}
               */
              properties?: unknown
              /**
               * Size in bytes
               * @default null
               */
              size?: number | null
              /**
               * Tags
               * @default []
               */
              tags?: string[]
              /**
               * When the record was written, as `2026-12-31T10:00:00Z`; ignored in a request
               * @default null
               */
              time?: string | null
              /**
               * Title
               * @default null
               */
              title?: string | null
              /**
               * Media type, such as `application/pdf`; `inode/directory` for a folder
               * @default null
               */
              type?: string | null
            }[]
            /**
             * Whether each record replaces this node's earlier one; otherwise it changes only the fields
             *     and properties that it has. False by default
             * @default false
             */
            replace?: boolean
          }
        }
        json: components['schemas']['MetaRecords']
      }
      /** List all records in the order of storage */
      'GET /api/v2/meta/all': {
        request: {
          query?: {
            /** `next` of the previous page */
            after?: string
          }
        }
        json: components['schemas']['MetaPage']
      }
      /** Change the given fields of records, and reply with their number only */
      'POST /api/v2/meta/import': {
        request: {
          /** Records to store. */
          body: {
            /** The records */
            records: {
              /**
               * Peer ID of the record's author; ignored in a request
               * @default null
               */
              author?: string | null
              /**
               * CID that the record describes
               * @default
               */
              cid?: string
              /**
               * Person, organisation or program that made the content
               * @default null
               */
              creator?: string | null
              /**
               * CIDs that the content was derived from
               * @default []
               */
              derived_from?: string[]
              /**
               * Description
               * @default null
               */
              description?: string | null
              /**
               * Locations of copies when the record was written: peer IDs or URLs
               * @default []
               */
              locations?: string[]
              /**
               * Name of the file or folder
               * @default null
               */
              name?: string | null
              /**
               * Other properties by name: strings, integers and booleans
               * @default {}
               */
              properties?: unknown
              /**
               * Size in bytes
               * @default null
               */
              size?: number | null
              /**
               * Tags
               * @default []
               */
              tags?: string[]
              /**
               * When the record was written, as `2026-12-31T10:00:00Z`; ignored in a request
               * @default null
               */
              time?: string | null
              /**
               * Title
               * @default null
               */
              title?: string | null
              /**
               * Media type, such as `application/pdf`; `inode/directory` for a folder
               * @default null
               */
              type?: string | null
            }[]
            /**
             * Whether each record replaces this node's earlier one; otherwise it changes only the fields
             *     and properties that it has. False by default
             * @default false
             */
            replace?: boolean
          }
        }
        json: components['schemas']['MetaImported']
      }
      /** Find the nodes that have copies */
      'GET /api/v2/meta/locations': {
        request: {
          query: {
            /** The CID */
            arg: string
            /** Time limit of the search; 5 s by default */
            timeout?: string
          }
        }
        json: components['schemas']['MetaLocations']
      }
      /** Search the records */
      'GET /api/v2/meta/query': {
        request: {
          query?: {
            /** Conditions, as those of `meta query` */
            q?: string
            /** Order of the records, as in `meta query` */
            order?: string
            /** Maximum number of records */
            limit?: number
          }
        }
        json: components['schemas']['MetaFound']
      }
      /** Remove this node's records about CIDs */
      'POST /api/v2/meta/rm': {
        request: {
          /** The request body of `POST /api/v2/meta/rm`. */
          body: {
            /** The CIDs whose records are to be removed. */
            cids: string[]
          }
        }
        json: components['schemas']['MetaRemoval']
      }
      /** Count the records */
      'GET /api/v2/meta/stats': {
        request: unknown
        json: components['schemas']['MetaStats']
      }
      /** Compare the records with other members now */
      'POST /api/v2/meta/sync': {
        request: unknown
        json: components['schemas']['MetaSynced']
      }
      /** Ban a peer */
      'POST /api/v2/peers/ban': {
        request: {
          /** A peer to ban or unban. */
          body: {
            /** The peer's ID. */
            peer: string
            /**
             * Duration of the ban; a day by default.
             * @default null
             */
            seconds?: number | null
          }
        }
        json: components['schemas']['BanReply']
      }
      /** List all observed peers, the best first */
      'GET /api/v2/peers/scores': {
        request: unknown
        json: components['schemas']['PeerScore'][]
      }
      /** End a ban */
      'POST /api/v2/peers/unban': {
        request: {
          /** A peer to ban or unban. */
          body: {
            /** The peer's ID. */
            peer: string
            /**
             * Duration of the ban; a day by default.
             * @default null
             */
            seconds?: number | null
          }
        }
        json: components['schemas']['BanReply']
      }
      /** List a page of this node's own pins */
      'GET /api/v2/pins': {
        request: {
          query?: {
            /** `next` of the previous page */
            after?: string
            /** Page size, from 1 to 1,000; 100 by default */
            limit?: number
          }
        }
        json: components['schemas']['LocalPins']
      }
      /** List the plugins */
      'GET /api/v2/plugins': {
        request: unknown
        json: components['schemas']['PluginList']
      }
      /** Call a method of a plugin */
      'POST /api/v2/plugins/call': {
        request: {
          /** A call of a plugin's method. */
          body: {
            /**
             * Positional arguments
             * @default []
             */
            args?: unknown[]
            /**
             * Keyword arguments
             * @default {}
             */
            kwargs?: {
              [key: string]: unknown
            }
            /** Name of the method */
            method: string
            /** The plugin's name */
            name: string
          }
        }
        json: components['schemas']['PluginResult']
      }
      /** Stop a plugin */
      'POST /api/v2/plugins/disable': {
        request: {
          body: {
            /** The plugin's name */
            name: string
          }
        }
        json: components['schemas']['PluginStatus']
      }
      /** Start a plugin */
      'POST /api/v2/plugins/enable': {
        request: {
          body: {
            /** The plugin's name */
            name: string
          }
        }
        json: components['schemas']['PluginStatus']
      }
      /** List the latest version of each name */
      'GET /api/v2/registry': {
        request: {
          query: {
            /**
             * Datasets or models
             * @enum {string}
             */
            kind: 'dataset' | 'model'
          }
        }
        json: components['schemas']['RegistryList']
      }
      /** Compare two versions */
      'GET /api/v2/registry/diff': {
        request: {
          query: {
            /**
             * Datasets or models
             * @enum {string}
             */
            kind: 'dataset' | 'model'
            /** The first version */
            from: string
            /** The second version */
            to: string
          }
        }
        json: components['schemas']['RegistryDiff']
      }
      /** Split a path into its version and the rest */
      'GET /api/v2/registry/locate': {
        request: {
          query: {
            /** `dataset:NAME[@VERSION][/PATH]`, or the same with `model:` */
            arg: string
          }
        }
        json: components['schemas']['RegistryLocation']
      }
      /** List the versions and aliases of a name */
      'GET /api/v2/registry/log': {
        request: {
          query: {
            /**
             * Datasets or models
             * @enum {string}
             */
            kind: 'dataset' | 'model'
            /** The name */
            arg: string
          }
        }
        json: components['schemas']['RegistryLog']
      }
      /** Make content the next version of a name */
      'POST /api/v2/registry/push': {
        request: {
          /** A new version. */
          body: {
            /** CID or path of the version's folder or file */
            content: string
            /**
             * Datasets and models, which have separate names.
             * @enum {string}
             */
            kind: 'dataset' | 'model'
            /** Commit the version before the cluster has its copies */
            no_wait?: boolean
            /** The description of a new version. */
            version: {
              /**
               * Aliases to point to the new version
               * @default []
               */
              aliases?: string[]
              /**
               * The id of the version that the files were changed from. The push is refused if it would undo
               *     a later version
               */
              based_on?: string | null
              /** The chunker that the name remembers from now on */
              chunker?: string | null
              /** The number of copies in the cluster, 1 to 16, which the name remembers from now on */
              copies?: number | null
              /** The percent-encoded paths of executable files. A folder stands for all files below it */
              executables?: string[]
              /**
               * Refuse the push if it lacks files of the latest version, or has files as they were before
               *     another member changed them. Set it for a folder whose version is not known; a `based_on` that this name never had implies it
               */
              keep_files?: boolean
              /**
               * With `based_on`, up to 1,000 percent-encoded paths that exist but were left out, such as
               *     hidden ones. The push is refused if the latest version has one of them
               */
              left_out?: string[]
              /** Description of the changes */
              message?: string | null
              /**
               * Measured numbers by name
               * @default {}
               */
              metrics?: {
                [key: string]: number
              }
              /** Name of the dataset or model */
              name: string
              /**
               * Parameters that the version was made with, by name
               * @default {}
               */
              params?: {
                [key: string]: string
              }
              /** The files that only their owner may read after a pull, listed like `executables` */
              private?: string[]
              /**
               * Inputs that the version was made from: `dataset:NAME[@VERSION]`, `model:NAME[@VERSION]` or
               *     CIDs
               * @default []
               */
              sources?: string[]
            }
          }
        }
        json: components['schemas']['RegistryVersion']
      }
      /** List the removed versions */
      'GET /api/v2/registry/removed': {
        request: {
          query: {
            /**
             * Datasets or models
             * @enum {string}
             */
            kind: 'dataset' | 'model'
          }
        }
        json: components['schemas']['RegistryRemovedList']
      }
      /** Bring back removed versions */
      'POST /api/v2/registry/restore': {
        request: {
          /** Removed versions to bring back. */
          body: {
            /**
             * Datasets and models, which have separate names.
             * @enum {string}
             */
            kind: 'dataset' | 'model'
            /** `NAME@VERSION`, or the name alone for the versions that were removed last */
            reference: string
          }
        }
        json: components['schemas']['RegistryRestored']
      }
      /** Remove versions and release their files */
      'POST /api/v2/registry/rm': {
        request: {
          /** Versions to remove. */
          body: {
            /**
             * Remove every version of the name
             * @default false
             */
            all?: boolean
            /**
             * Also remove versions that have aliases, and those aliases
             * @default false
             */
            force?: boolean
            /**
             * Datasets and models, which have separate names.
             * @enum {string}
             */
            kind: 'dataset' | 'model'
            /** `NAME@VERSION`; with `all` the name alone */
            reference: string
          }
        }
        json: components['schemas']['RegistryRemoved']
      }
      /** Move or remove an alias */
      'POST /api/v2/registry/tag': {
        request: {
          /** A change of an alias. */
          body: {
            alias: string
            /**
             * The id or number of the version on which the caller saw the alias, or empty if it saw no such
             *     alias. The change is a conflict if the alias has moved since
             */
            expected?: string | null
            /**
             * Datasets and models, which have separate names.
             * @enum {string}
             */
            kind: 'dataset' | 'model'
            /** The version. With `remove` the name is enough, and a version is taken as `expected` */
            reference: string
            /** @default false */
            remove?: boolean
          }
        }
        json: components['schemas']['RegistryVersion']
      }
      /** Show one version */
      'GET /api/v2/registry/version': {
        request: {
          query: {
            /**
             * Datasets or models
             * @enum {string}
             */
            kind: 'dataset' | 'model'
            /** `NAME`, `NAME@NUMBER`, `NAME@ALIAS` or `NAME@ID` */
            arg: string
          }
        }
        json: components['schemas']['RegistryVersion']
      }
      /** Export the repo */
      'POST /api/v2/repo/export': {
        request: unknown
      }
      /** Export the repo's other data */
      'POST /api/v2/repo/export/state': {
        request: unknown
      }
      /** Import another repo */
      'POST /api/v2/repo/import': {
        request: {
          /** The request body of `POST /api/v2/repo/import`. */
          body: {
            /** The new directory for the imported files tree; by default the tree replaces the root. */
            files_to?: string | null
            /** The source. */
            from:
              | {
                  export: string
                }
              | {
                  kubo_folder: string
                }
              | {
                  kubo_api: string
                }
            /** The file with the age key of an encrypted export, on the machine of the node. */
            key_file?: string | null
            /**
             * The caller imports the keys itself, so that they are not reported as skipped.
             * @default false
             */
            keys_taken?: boolean
            /**
             * Leaves the files tree out.
             * @default false
             */
            without_files?: boolean
          }
        }
        line: components['schemas']['ImportEvent']
      }
      /** List all files below a folder */
      'GET /api/v2/samples': {
        request: {
          query: {
            /** A CID or path */
            arg: string
            /** Time limit for each missing block */
            timeout?: string
          }
        }
        line: components['schemas']['SamplePage']
      }
      /** Read many files */
      'POST /api/v2/samples/read': {
        request: {
          query?: {
            /** Time limit for each missing block */
            timeout?: string
          }
          /** Files to read. */
          body: {
            /** The files' CIDs */
            cids: string[]
            /** CID of the folder, whose providers are asked for missing blocks */
            root: string
          }
        }
      }
      /** Show what the caller may do */
      'GET /api/v2/session': {
        request: unknown
        json: components['schemas']['Session']
      }
      /** Make a link to content at the gateway */
      'POST /api/v2/share': {
        request: {
          query?: {
            /** Time limit for each missing block */
            timeout?: string
          }
          /** Content to share. */
          body: {
            /** A CID, or a path below one */
            path: string
            /** Lifetime of the link: a day by default, 30 days at most */
            ttl_seconds?: number | null
          }
        }
        json: components['schemas']['SharedLink']
      }
      /** Show the type and size of a block */
      'GET /api/v2/stat': {
        request: {
          query: {
            /** A CID or path */
            arg: string
            /** Multibase of the CID in the reply */
            'cid-base'?: string
            /** Use only blocks in the repo */
            offline?: boolean
            /** Time limit for each missing block */
            timeout?: string
          }
        }
        json: components['schemas']['NodeStatReply']
      }
      /** Show connections, streams and their limits */
      'GET /api/v2/swarm/resources': {
        request: unknown
        json: components['schemas']['ResourcesReply']
      }
      /** List tasks */
      'GET /api/v2/tasks': {
        request: {
          query?: {
            /** A state, or `all`; by default those that have not ended. `running` includes `assigned` */
            state?: string
            /** `next` of the previous page */
            after?: string
            /** A member's peer ID: lists up to 100 of its tasks in one page, unfinished ones first, then the newest. They are found among the latest 2,000 of each state */
            worker?: string
          }
        }
        json: components['schemas']['TaskPage']
      }
      /** Submit a task */
      'POST /api/v2/tasks': {
        request: {
          query?: {
            /** Has no effect */
            transient?: boolean
          }
          /** The request body of `POST /api/v2/tasks` with all its fields; a superset of [`TaskRequest`]. */
          body: {
            /** Arguments of the task: any JSON, up to 16 KiB. */
            args?: unknown
            /**
             * Sends the task to a master instead of publishing it.
             * @default false
             */
            direct?: boolean
            /**
             * CID of the input.
             * @default null
             */
            input?: string | null
            /**
             * The kind of task.
             * @default
             */
            kind?: string
            /**
             * Parameters of the task.
             * @default {}
             */
            params?: {
              [key: string]: string
            }
            /**
             * Each priority level moves the task ten turns forward in the queue. Older nodes know only 0,
             *     which is omitted.
             */
            priority?: number
            /**
             * Time limit for the receipt, in milliseconds.
             * @default null
             */
            timeout_ms?: number | null
            /**
             * How long the reply waits for the task's end, in milliseconds, at most 20,000. Implies
             *     `direct`.
             */
            wait_ms?: number | null
          }
        }
        json: components['schemas']['TaskReport']
      }
      /** Submit up to 1,000 tasks */
      'POST /api/v2/tasks/batch': {
        request: {
          query?: {
            /** Has no effect */
            transient?: boolean
          }
          /** Tasks to submit together. */
          body: {
            /**
             * Sends the tasks to a master instead of publishing them.
             * @default false
             */
            direct?: boolean
            /**
             * Adds each task's receipt to the reply.
             * @default false
             */
            receipts?: boolean
            /**
             * 1 to 1,000 tasks.
             * @default []
             */
            tasks?: {
              /** Arguments of the task: any JSON, up to 16 KiB. */
              args?: unknown
              /**
               * CID of the input.
               * @default null
               */
              input?: string | null
              /** The kind of task. */
              kind: string
              /**
               * Parameters of the task.
               * @default {}
               */
              params?: {
                [key: string]: string
              }
              /**
               * Each priority level moves the task ten turns forward in the queue.
               * @default 0
               */
              priority?: number
            }[]
            /**
             * Time limit for accepting the tasks, in milliseconds; also sets their deadline, which is 1 to
             *     24 hours.
             * @default null
             */
            timeout_ms?: number | null
            /**
             * How long the reply waits for the tasks to end, in milliseconds, at most 20,000.
             * @default null
             */
            wait_ms?: number | null
          }
        }
        json: components['schemas']['BatchReply']
      }
      /** Cancel a task */
      'POST /api/v2/tasks/cancel': {
        request: {
          /** The request body of the routes that name a task. */
          body: {
            /** The task's id. */
            id: string
          }
        }
        json: components['schemas']['TaskReport']
      }
      /** Submit and follow any number of tasks over a WebSocket */
      'GET /api/v2/tasks/connection': {
        request: unknown
      }
      /** Explain why a task runs where it does */
      'GET /api/v2/tasks/explain': {
        request: {
          query: {
            /** The task's ID */
            id: string
          }
        }
        json: components['schemas']['ExplainReply']
      }
      /** Read the last attempt's log */
      'GET /api/v2/tasks/output': {
        request: {
          query: {
            /** The task's ID */
            id: string
            /** `next` of the previous reply */
            offset?: number
            /** `attempt` of the previous reply */
            attempt?: string
            /** How long to wait for more */
            wait_ms?: number
          }
        }
        json: components['schemas']['OutputReply']
      }
      /** Read a task's result, if a file, or else its value */
      'GET /api/v2/tasks/result': {
        request: {
          query: {
            /** The task's ID */
            id: string
            /** Time limit; a minute by default */
            timeout?: string
          }
        }
      }
      /** Submit the work of an ended task as a new task */
      'POST /api/v2/tasks/retry': {
        request: {
          query?: {
            /** A longer deadline than the original task's */
            timeout?: string
          }
          /** The request body of the routes that name a task. */
          body: {
            /** The task's id. */
            id: string
          }
        }
        json: components['schemas']['TaskReport']
      }
      /** Run a task on this node, without a cluster */
      'POST /api/v2/tasks/run': {
        request: {
          /** The request body of `POST /api/v2/tasks` with all its fields; a superset of [`TaskRequest`]. */
          body: {
            /** Arguments of the task: any JSON, up to 16 KiB. */
            args?: unknown
            /**
             * Sends the task to a master instead of publishing it.
             * @default false
             */
            direct?: boolean
            /**
             * CID of the input.
             * @default null
             */
            input?: string | null
            /**
             * The kind of task.
             * @default
             */
            kind?: string
            /**
             * Parameters of the task.
             * @default {}
             */
            params?: {
              [key: string]: string
            }
            /**
             * Each priority level moves the task ten turns forward in the queue. Older nodes know only 0,
             *     which is omitted.
             */
            priority?: number
            /**
             * Time limit for the receipt, in milliseconds.
             * @default null
             */
            timeout_ms?: number | null
            /**
             * How long the reply waits for the task's end, in milliseconds, at most 20,000. Implies
             *     `direct`.
             */
            wait_ms?: number | null
          }
        }
        json: components['schemas']['TaskReport']
      }
      /** Show a task as the masters have it */
      'GET /api/v2/tasks/status': {
        request: {
          query: {
            /** The task's ID */
            id: string
            /** A `changed_index` */
            after?: number
            /** How long to wait for a change since `after` */
            wait_ms?: number
          }
        }
        json: components['schemas']['TaskReport']
      }
      /** Submit and follow up to 1,000 tasks */
      'POST /api/v2/tasks/stream': {
        request: {
          /** Tasks to submit and to follow: 1 to 1,000 in all. */
          body: {
            /**
             * Sends the tasks to a master instead of publishing them.
             * @default false
             */
            direct?: boolean
            /**
             * The IDs of earlier tasks, whose ends are reported.
             * @default []
             */
            follow?: string[]
            /**
             * The tasks to submit.
             * @default []
             */
            tasks?: {
              /** Arguments of the task: any JSON, up to 16 KiB. */
              args?: unknown
              /**
               * CID of the input.
               * @default null
               */
              input?: string | null
              /** The kind of task. */
              kind: string
              /**
               * Parameters of the task.
               * @default {}
               */
              params?: {
                [key: string]: string
              }
              /**
               * Each priority level moves the task ten turns forward in the queue.
               * @default 0
               */
              priority?: number
            }[]
            /**
             * Time limit for accepting the tasks, in milliseconds; also sets their deadline, which is 1 to
             *     24 hours.
             * @default null
             */
            timeout_ms?: number | null
            /**
             * Reports the ends of `tasks` too.
             * @default false
             */
            wait?: boolean
          }
        }
        line: components['schemas']['StreamLine']
      }
      /** Wait for a task's end */
      'GET /api/v2/tasks/wait': {
        request: {
          query: {
            /** The task's ID */
            id: string
            /** Time limit; a minute by default */
            timeout?: string
          }
        }
        json: components['schemas']['TaskReport']
      }
      /** List the S3 tiers */
      'GET /api/v2/tiers': {
        request: unknown
        json: components['schemas']['TierList']
      }
      /** Add an S3 tier, or change how it is reached */
      'POST /api/v2/tiers': {
        request: {
          /** An S3 bucket. */
          body: {
            /**
             * Whether uploads have a checksum header, as Object Lock needs; detected, and ignored in a
             *     request
             * @default false
             */
            checksums?: boolean
            /** A file on the node with the access key; null for the node's environment */
            credentials_file?: string | null
            /** The server's URL; null for Amazon S3 */
            endpoint?: string | null
            /** The tier's name */
            name: string
            /** The profile in the credentials file, or else in the node's `~/.aws/credentials` */
            profile?: string | null
            /** The URL of an HTTP proxy */
            proxy?: string | null
            /** The bucket's region; null for `us-east-1`, and in a request for the default of `tier add` */
            region?: string | null
            /**
             * Server-side encryption: `AES256`, `aws:kms` or `aws:kms:dsse`; in a request null keeps it,
             *     and `none` removes it
             */
            sse?: string | null
            /** The KMS key for server-side encryption; in a request null keeps it, and `none` removes it */
            sse_kms_key?: string | null
            /** The storage class of new packs; in a request null keeps it, and `none` removes it */
            storage_class?: string | null
            /** `s3://BUCKET` or `s3://BUCKET/PREFIX` */
            url: string
            /**
             * Whether the bucket keeps deleted objects as old versions; detected, and ignored in a request
             * @default false
             */
            versioned?: boolean
            /**
             * Whether the bucket is named in the host instead of the path
             * @default false
             */
            virtual_hosts?: boolean
          }
        }
        json: components['schemas']['Tier']
      }
      /** Move content to a tier */
      'POST /api/v2/tiers/archive': {
        request: {
          /** Content to move. */
          body: {
            /**
             * In place of `cids`: all pins, the copies of cluster pins, and the files tree
             * @default false
             */
            all?: boolean
            /**
             * The roots to move
             * @default []
             */
            cids?: string[]
            /** The tier to archive to; by default the last */
            tier?: string | null
          }
        }
        json: components['schemas']['BlockTotal']
      }
      /** Compare the buckets with what they should have */
      'POST /api/v2/tiers/check': {
        request: {
          /** How much a check reads. */
          body: {
            /**
             * The share of the packs that is downloaded and hashed, in percent
             * @default 0
             */
            read_data?: number
          }
        }
        json: components['schemas']['TierCheck']
      }
      /** Take over a node's content and pins from a tier */
      'POST /api/v2/tiers/recover': {
        request: {
          /** A folder to recover from. */
          body: {
            /** The folder, or its node's peer ID; by default the only other one */
            from?: string | null
            /** The tier's name */
            name: string
          }
        }
        json: components['schemas']['TierRecovery']
      }
      /** Remove an empty tier */
      'POST /api/v2/tiers/remove': {
        request: {
          /** A tier to remove. */
          body: {
            /** The tier's name */
            name: string
          }
        }
        json: components['schemas']['Tier']
      }
      /** Move archived content to the disk */
      'POST /api/v2/tiers/restore': {
        request: {
          /** Content to move. */
          body: {
            /**
             * In place of `cids`: all pins, the copies of cluster pins, and the files tree
             * @default false
             */
            all?: boolean
            /**
             * The roots to move
             * @default []
             */
            cids?: string[]
            /** The tier to archive to; by default the last */
            tier?: string | null
          }
        }
        json: components['schemas']['BlockTotal']
      }
      /** Show what is archived, and the tiers' alerts */
      'GET /api/v2/tiers/status': {
        request: {
          query?: {
            /** Count only the blocks of this CID */
            arg?: string
          }
        }
        json: components['schemas']['TierStatus']
      }
      /** Begin an incremental upload */
      'POST /api/v2/uploads': {
        request: {
          query: {
            /** The CID of its root */
            arg: string
          }
          /** The size and destination of an upload. */
          body: {
            /**
             * CID of an earlier upload of the same files
             * @default null
             */
            base?: string | null
            /**
             * Size of the content
             * @default 0
             */
            bytes?: number
            /**
             * Whether the content may go to the cluster without staying on this node
             * @default false
             */
            cluster?: boolean
            /**
             * Number of copies in the cluster
             * @default null
             */
            copies?: number | null
            /**
             * Maximum number of copies
             * @default null
             */
            max_copies?: number | null
            /**
             * Minimum number of copies
             * @default null
             */
            min_copies?: number | null
            /**
             * Name of the content's root, for `to-files`
             * @default
             */
            name?: string
            /**
             * `dataset:NAME` or `model:NAME`, if the content will be pushed
             * @default null
             */
            version_of?: string | null
          }
        }
        json: components['schemas']['UploadReply']
      }
      /** Send the blocks that an upload wants */
      'POST /api/v2/uploads/blocks': {
        request: {
          query: {
            /** `id` of the last reply */
            id: string
          }
        }
        json: components['schemas']['UploadReply']
      }
      /** Ask how to build and send a DAG */
      'POST /api/v2/uploads/terms': {
        request: {
          /** The size and destination of an upload. */
          body: {
            /**
             * CID of an earlier upload of the same files
             * @default null
             */
            base?: string | null
            /**
             * Size of the content
             * @default 0
             */
            bytes?: number
            /**
             * Whether the content may go to the cluster without staying on this node
             * @default false
             */
            cluster?: boolean
            /**
             * Number of copies in the cluster
             * @default null
             */
            copies?: number | null
            /**
             * Maximum number of copies
             * @default null
             */
            max_copies?: number | null
            /**
             * Minimum number of copies
             * @default null
             */
            min_copies?: number | null
            /**
             * Name of the content's root, for `to-files`
             * @default
             */
            name?: string
            /**
             * `dataset:NAME` or `model:NAME`, if the content will be pushed
             * @default null
             */
            version_of?: string | null
          }
        }
        json: components['schemas']['UploadTerms']
      }
      /** List the blocks that the node waits for */
      'GET /api/v2/waits': {
        request: {
          query?: {
            /** Only the waits of requests with this name */
            'request-id'?: string
          }
        }
        json: components['schemas']['WaitsReply']
      }
      /** List what keeps a CID */
      'GET /api/v2/why': {
        request: {
          query: {
            /** A root, or a block below one */
            cid: string
          }
        }
        json: components['schemas']['WhyReply']
      }
      /** List a directory of the files tree */
      'GET /api/vfs/list': {
        request: {
          query?: {
            /** `/` by default */
            path?: string
          }
        }
        json: components['schemas']['VfsListing']
      }
      /** Browse and try the routes */
      'GET /docs': {
        request: unknown
      }
      /** Check that the node serves */
      'GET /health': {
        request: unknown
        json:
          | components['schemas']['ProcessHealth']
          | {
              /** @constant */
              status: 'ok'
            }
      }
      /** Count the backends that work */
      'GET /health/ipfs': {
        request: unknown
        json:
          | components['schemas']['IpfsHealth']
          | {
              /** @constant */
              status: 'ok'
            }
      }
      /** Read the metrics, as OpenMetrics text */
      'GET /metrics': {
        request: unknown
      }
      /** Describe this API in OpenAPI 3.1 */
      'GET /openapi.json': {
        request: unknown
        json: unknown
      }
      /** Show request statistics and load */
      'GET /performance': {
        request: unknown
        json: components['schemas']['Performance']
      }
      /** Check that the node can take requests */
      'GET /ready': {
        request: unknown
        json: components['schemas']['Ready']
      }
      /** Check that a rollout may continue with the next member */
      'GET /settled': {
        request: unknown
        json: components['schemas']['Settled']
      }
      /** Show the daemon at a glance */
      'GET /status': {
        request: unknown
        json: components['schemas']['DaemonStatus']
      }
      /** List the API's acceptors */
      'GET /workers': {
        request: unknown
        json: components['schemas']['Workers']
      }
    }
  }
  responses: never
  parameters: never
  requestBodies: never
  headers: never
  pathItems: never
}
export type $defs = Record<string, never>
export type operations = Record<string, never>
