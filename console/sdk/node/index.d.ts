/** All durations are seconds. */
export interface ClientOptions {
  /** Uses TLS; each new connection trusts only the CAs in this PEM file. By default `RINGMASTER_CA_FILE`. */
  caFile?: string;
  /** The name that the certificates must have, instead of the endpoint's host. */
  serverName?: string;
  token?: string;
  /** Read again when a node rejects the token. By default `RINGMASTER_TOKEN_FILE`. */
  tokenFile?: string;
  /** How long a node may be silent during a request; by default 15. */
  timeout?: number;
  /** How long a call starts new attempts; by default 10. */
  retryFor?: number;
}

export interface CallOptions {
  /** Rejects the call with the signal's reason, or with `UnknownOutcomeError` if a write was in flight. */
  signal?: AbortSignal;
}

export interface ConditionOptions extends CallOptions {
  /** Succeeds only if the key is unchanged since this context; otherwise the code is `PRECONDITION_FAILED`. */
  ifMatch?: string;
}

export interface PutOptions extends ConditionOptions {
  /** Without `ttl` or `keepTtl`, the value never expires. */
  ttl?: number;
  keepTtl?: boolean;
  ifAbsent?: boolean;
  /** Replaces only these versions; others stay as siblings. */
  context?: string;
}

export interface LockOptions extends CallOptions {
  /** If this process dies, the lock expires after this time. */
  ttl: number;
  /** How long to wait for other holders and callers before `LockHeldError`. By default, no outage ends the wait. */
  timeout?: number;
  /** Appears in `ringmaster list --locks`; by default the host name. */
  holder?: string;
}

export interface LiveMapOptions extends CallOptions {
  /** A key that is deleted or expires stays until the cluster has confirmed its absence for this time. */
  linger?: number;
}

/** What a read found. Bytes are a `Uint8Array`, and integers beyond 2^53 a `bigint`. */
export interface Entry<T = unknown> {
  value: T;
  /** Identifies this version, for `ifMatch` or `context`. */
  context: string;
  /** The other values that were written concurrently; usually none. */
  siblings: T[];
  /** The seconds until the value expires. */
  ttl?: number;
}

/** The result of a write or renewal. */
export interface Receipt {
  context: string;
  ttl?: number;
  /** The fencing token of a conditional write or renewal. */
  fence?: number;
}

export type WatchEvent<T = unknown> =
  /** All keys follow. At the next `synced`, drop your copies of those that did not. */
  | { type: "reset" }
  | { type: "put"; key: string; value: T; context: string; siblings: T[] }
  | { type: "delete"; key: string }
  /** The watch has every write that was acknowledged more than `age` seconds ago. */
  | { type: "synced"; age: number }
  /** Changes may be missing until the next `synced`. */
  | { type: "stale"; reason: string };

/** The keys with a prefix, kept current in the background. While no node serves it, it keeps its last state. */
export interface LiveMap<T = unknown> extends Iterable<[string, T]> {
  get(key: string): T | undefined;
  has(key: string): boolean;
  keys(): IterableIterator<string>;
  values(): IterableIterator<T>;
  readonly size: number;
  /** The current state, which never changes. */
  snapshot(): ReadonlyMap<string, T>;
  /** The map has every write that was acknowledged more than this many seconds ago; normally below 10. */
  readonly age: number;
  /** Why the map is not current: the nodes refuse its watch, its `age` is over 10 s, or its task has died. */
  readonly error: RingError | undefined;
  /** Stops following the prefix. The last state stays readable. */
  close(): void;
}

/** A lock that is renewed every sixth of its TTL. */
export interface Lock {
  /** The fencing token: greater than that of every earlier holder. */
  readonly fence: number;
  /** Aborts when the lock is released or its client is closed, and with `LockLostError` when it is lost. */
  readonly signal: AbortSignal;
  /** Whether work may continue. Unlike `signal`, it is also correct while the event loop is blocked. */
  held(): boolean;
  /** Frees the lock. If no node is reachable, that is a process warning, and the lock expires. */
  release(): Promise<void>;
}

/** A key that is renewed every third of its TTL, and written again if it is gone. */
export interface Registration {
  /** Why the last heartbeat failed. The heartbeats continue, unless it says that their task has died. */
  readonly error: RingError | undefined;
  /** Deletes the key, unless another client has written it since. If that fails, the key expires. */
  close(): Promise<void>;
}

/** Reads and writes the keys of one cluster, through any node that responds. */
export class Client {
  /** Connects at the first call. Endpoints are `host:port`, the nearest first; by default `RINGMASTER_ENDPOINTS`. */
  constructor(endpoints?: string | readonly string[], options?: ClientOptions);
  /** Reads a key; `undefined` if it is absent. */
  get<T = unknown>(key: string, options?: CallOptions): Promise<Entry<T> | undefined>;
  /** Reads any number of keys in batches, and returns those that exist, in the given order. It is no snapshot. */
  getMany<T = unknown>(keys: Iterable<string>, options?: CallOptions): Promise<Map<string, Entry<T>>>;
  /** Writes a `Uint8Array` as bytes, and anything else as JSON. */
  put(key: string, value: unknown, options?: PutOptions): Promise<Receipt>;
  /** Deletes a key. Without `ifMatch`, that also succeeds if it is absent. */
  delete(key: string, options?: ConditionOptions): Promise<Receipt>;
  /** Keeps a value that has a TTL for at least `ttl` more. If it is gone, the code is `KEY_NOT_FOUND`. */
  renew(key: string, ttl: number, options?: ConditionOptions): Promise<Receipt>;
  /**
   * Replaces the value by `change(value)` atomically, keeps its deadline, and returns the new value.
   *
   * `change` runs again if another write came first, but only one of its results is stored.
   * For an absent key it gets `undefined`, and the new value expires after `ttl`.
   */
  update<T = any>(
    key: string,
    change: (value: T | undefined) => T | Promise<T>,
    options?: CallOptions & { ttl?: number },
  ): Promise<T>;
  /** The keys with a prefix, in byte order. It reads page by page, so it is no snapshot. */
  list(prefix?: string, options?: CallOptions): AsyncGenerator<string, void>;
  /** Like `list`, with the entry of each key. */
  items<T = unknown>(prefix?: string, options?: CallOptions): AsyncGenerator<[string, Entry<T>], void>;
  /** The state of the keys with a prefix, and then their changes. It resumes on any node. */
  watch<T = unknown>(prefix: string, options?: CallOptions): AsyncGenerator<WatchEvent<T>, void>;
  /** Like `watch`, for one key. */
  watchKey<T = unknown>(key: string, options?: CallOptions): AsyncGenerator<WatchEvent<T>, void>;
  /** Loads the keys with a prefix, and keeps them current. `signal` aborts only the loading. */
  liveMap<T = unknown>(prefix: string, options?: LiveMapOptions): Promise<LiveMap<T>>;
  /** Writes a value, and keeps it until the registration is closed, or for `ttl` after this process dies. */
  register(key: string, value: unknown, options: CallOptions & { ttl: number }): Promise<Registration>;
  /** Waits until this process holds the lock; its callers in this client take turns. `signal` aborts only the wait. */
  lock(key: string, options: LockOptions): Promise<Lock>;
  /** Runs `work` under the lock, and releases it. Rejects with `LockLostError` if the lock was lost before. */
  withLock<T>(key: string, options: LockOptions, work: (lock: Lock) => T | Promise<T>): Promise<T>;
  /**
   * Ends all calls, maps and watches, and releases all locks and registrations.
   *
   * All releases together take at most `retryFor` or 3 s, whichever is longer.
   * A lock whose `withLock` is running stays until its work ends, but its `held()` is false and its `signal` aborts.
   */
  close(): Promise<void>;
}

export type Outcome = "none" | "unknown" | "stored";

/** A call failed. */
export class RingError extends Error {
  /** Whether the write was stored. */
  readonly outcome: Outcome;
  /** The node's error code, such as `PRECONDITION_FAILED`; absent if no node responded. */
  readonly code?: string;
  readonly status?: number;
  readonly requestId?: string;
  readonly details?: Record<string, unknown>;
  /** The cause may pass. Only `outcome` says whether a write is safe to repeat. */
  readonly temporary: boolean;
}

/** The write may have taken effect, may do so later, or never will. */
export class UnknownOutcomeError extends RingError {}

/** The client was closed before or during the call. */
export class ClosedError extends RingError {}

/** Another process or caller still held the lock when the timeout ended. */
export class LockHeldError extends RingError {}

/** The lock was lost before its work ended. */
export class LockLostError extends RingError {}
