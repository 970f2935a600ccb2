// A copy of a prefix in memory, and the task that keeps it current.

"use strict";

const { inspect } = require("./builtins.js").util;
const { died, RingError, warn } = require("./errors.js");
const { encodePrefix } = require("./keys.js");
const { MapState } = require("./map-state.js");
const { Backoff, now } = require("./time.js");
const { follow } = require("./watch.js");

/** @import * as api from "../index.js" */
/** @import { Nodes } from "./failover.js" */

const NORMAL_AGE = 10;

/** @implements {api.LiveMap<any>} */
class LiveMap {
  #nodes;
  #prefix;
  #state;
  #closing = new AbortController();
  /** @type {RingError | undefined} */
  #refusal;
  /** @type {string | undefined} */
  #staleReason;

  /** @param {Nodes} nodes @param {string} prefix @param {number} linger */
  constructor(nodes, prefix, linger) {
    this.#nodes = nodes;
    this.#prefix = prefix;
    this.#state = new MapState(linger);
  }

  /** @param {Nodes} nodes @param {string} prefix @param {number} linger @param {AbortSignal} [signal] */
  static async open(nodes, prefix, linger, signal) {
    signal?.throwIfAborted();
    const map = new LiveMap(nodes, prefix, linger);
    const abort = () => map.#closing.abort(signal?.reason);
    signal?.addEventListener("abort", abort);
    try {
      await new Promise((resolve, reject) => map.#run(() => resolve(undefined)).catch(reject));
    } finally {
      signal?.removeEventListener("abort", abort);
    }
    return map;
  }

  /** Rejects at any error before the first state, and when the map or its client is closed. */
  async #run(/** @type {() => void} */ synced) {
    const [nodes, { signal }] = [this.#nodes, this.#closing];
    const backoff = new Backoff(Infinity, 1, 5);
    for (;;) {
      try {
        await this.#applyEvents(follow(nodes, `prefix=${encodePrefix(this.#prefix)}`, signal), synced);
      } catch (thrown) {
        if (this.#isClosed() || this.age === Infinity) throw thrown;
        if (!(thrown instanceof RingError)) {
          this.#refusal = died(`map ${inspect(this.#prefix)}`, thrown);
          return;
        }
        if (!this.#refusal) warn(`${this.#notCurrent(thrown.message)}; retrying`);
        this.#refusal = thrown;
      }
      await backoff.pause(signal, nodes.closed);
    }
  }

  /** @param {AsyncIterable<api.WatchEvent>} events @param {() => void} synced */
  async #applyEvents(events, synced) {
    let hasWarned = false;
    for await (const event of events) {
      this.#state.apply(event, now());
      if (event.type === "synced") {
        [this.#refusal, this.#staleReason, hasWarned] = [undefined, undefined, false];
        synced();
      } else if (event.type === "stale") {
        this.#staleReason = event.reason;
        if (hasWarned || this.age <= NORMAL_AGE || this.age === Infinity) continue;
        warn(`${this.#notCurrent(event.reason)}; retrying`);
        hasWarned = true;
      }
    }
  }

  #isClosed() {
    return this.#closing.signal.aborted || this.#nodes.closed.aborted;
  }

  #notCurrent(reason = "no response") {
    return `the live map of ${inspect(this.#prefix)} is not current: ${reason}`;
  }

  get error() {
    if (this.#refusal || this.age <= NORMAL_AGE || this.#isClosed()) return this.#refusal;
    return Object.assign(new RingError(this.#notCurrent(this.#staleReason)), { temporary: true });
  }

  /** @param {string} key */
  get(key) {
    return this.#state.entries.get(key);
  }

  /** @param {string} key */
  has(key) {
    return this.#state.entries.has(key);
  }

  keys() {
    return this.snapshot().keys();
  }

  values() {
    return this.snapshot().values();
  }

  [Symbol.iterator]() {
    return this.snapshot().entries();
  }

  [inspect.custom]() {
    return this.#state.entries;
  }

  get size() {
    return this.#state.entries.size;
  }

  get age() {
    return now() - this.#state.completeAt;
  }

  snapshot() {
    return this.#state.snapshot();
  }

  close() {
    this.#closing.abort();
  }
}

module.exports = { LiveMap };
