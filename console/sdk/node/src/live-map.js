// A copy of a prefix in memory. It changes only at `synced`, so readers never see a part of a reset.

"use strict";

const { inspect } = require("./builtins.js").util;
const { ringError, warn } = require("./errors.js");
const { encodePrefix } = require("./keys.js");
const { Backoff, now } = require("./time.js");
const { follow } = require("./watch.js");

/** @import * as api from "../index.js" */
/** @import { Nodes } from "./failover.js" */

/** @implements {api.LiveMap<any>} */
class LiveMap {
  /** @type {ReadonlyMap<string, any>} */
  #state = new Map();
  #completeAt = -Infinity;
  #closing = new AbortController();
  /** @type {api.RingError | undefined} */
  error;

  /** @param {Nodes} nodes @param {string} prefix @param {AbortSignal} [signal] */
  static async open(nodes, prefix, signal) {
    signal?.throwIfAborted();
    const map = new LiveMap();
    const abort = () => map.#closing.abort(signal?.reason);
    signal?.addEventListener("abort", abort);
    try {
      await new Promise((resolve, reject) => map.#run(nodes, prefix, () => resolve(undefined)).catch(reject));
    } finally {
      signal?.removeEventListener("abort", abort);
    }
    return map;
  }

  /** Rejects at any error before the first state, and when the map or its client is closed. */
  async #run(/** @type {Nodes} */ nodes, /** @type {string} */ prefix, /** @type {() => void} */ synced) {
    const { signal } = this.#closing;
    const backoff = new Backoff(Infinity, 1, 5);
    for (;;) {
      try {
        await this.#applyEvents(follow(nodes, `prefix=${encodePrefix(prefix)}`, signal), synced);
      } catch (thrown) {
        if (signal.aborted || nodes.closed.aborted || this.#completeAt === -Infinity) throw thrown;
        const error = ringError(thrown);
        if (!this.error) warn(`the live map of ${inspect(prefix)} is not current: ${error.message}; retrying`);
        this.error = error;
      }
      await backoff.pause(signal, nodes.closed);
    }
  }

  /** @param {AsyncIterable<api.WatchEvent>} events @param {() => void} synced */
  async #applyEvents(events, synced) {
    /** The next state, once it differs from the published one. @type {Map<string, unknown> | undefined} */
    let pending;
    for await (const event of events) {
      if (event.type === "reset") {
        pending = new Map();
      } else if (event.type === "put") {
        (pending ??= new Map(this.#state)).set(event.key, event.value);
      } else if (event.type === "delete") {
        (pending ??= new Map(this.#state)).delete(event.key);
      } else if (event.type === "synced") {
        this.#state = pending ?? this.#state;
        this.#completeAt = now() - event.age;
        pending = this.error = undefined;
        synced();
      }
    }
  }

  /** @param {string} key */
  get(key) {
    return this.#state.get(key);
  }

  /** @param {string} key */
  has(key) {
    return this.#state.has(key);
  }

  keys() {
    return this.#state.keys();
  }

  values() {
    return this.#state.values();
  }

  [Symbol.iterator]() {
    return this.#state.entries();
  }

  [inspect.custom]() {
    return this.#state;
  }

  get size() {
    return this.#state.size;
  }

  get age() {
    return now() - this.#completeAt;
  }

  snapshot() {
    return this.#state;
  }

  close() {
    this.#closing.abort();
  }
}

module.exports = { LiveMap };
