// A key that exists while its process runs.
// A heartbeat is a renewal, which wakes no watcher. None replaces the value of another client, so two processes with
// one key do not take turns.

"use strict";

const { inspect, isDeepStrictEqual } = require("./builtins.js").util;
const { RingError, ringError, warn } = require("./errors.js");
const keys = require("./keys.js");
const { Backoff, sleep } = require("./time.js");
const { decode, encode, parse, serialize } = require("./values.js");

/** @import * as api from "../index.js" */
/** @import { Nodes } from "./failover.js" */

/** @implements {api.Registration} */
class Registration {
  #nodes;
  #key;
  #value;
  #ttl;
  #context = "";
  #closing = new AbortController();
  /** @type {Promise<void> | undefined} */
  #closed;
  /** @type {api.RingError | undefined} */
  error;

  /** @param {Nodes} nodes @param {string} key @param {unknown} value @param {number} ttl */
  constructor(nodes, key, value, ttl) {
    this.#nodes = nodes;
    this.#key = key;
    // a copy, in the form in which a read returns it
    this.#value = decode(parse(serialize(encode(value))));
    this.#ttl = ttl;
  }

  /** @param {AbortSignal} [signal] */
  async start(signal) {
    const written = await this.#nodes.call(keys.put(this.#key, this.#value, { ttl: this.#ttl }), { signal });
    this.#context = written.body.context;
    this.#nodes.closers.add(this.close);
    this.#keepRegistered().catch((error) => {
      if (!this.#closing.signal.aborted) throw error;
    });
    return this;
  }

  async #keepRegistered() {
    const { signal } = this.#closing;
    for (;;) {
      await sleep(Math.min(this.#ttl / 3, this.error ? 1 : Infinity), signal);
      try {
        await this.#beat(signal);
        this.error = undefined;
      } catch (thrown) {
        signal.throwIfAborted();
        const error = ringError(thrown);
        if (!this.error) warn(`cannot renew the registration ${inspect(this.#key)}: ${error.message}; retrying`);
        this.error = error;
      }
    }
  }

  /** @param {AbortSignal} signal */
  async #beat(signal) {
    const [nodes, key, ttl] = [this.#nodes, this.#key, this.#ttl];
    const options = () => ({ signal, backoff: new Backoff(ttl / 3), timeout: ttl / 3 });
    try {
      return void (await nodes.call(keys.renew(key, ttl, { ifMatch: this.#context }), options()));
    } catch (error) {
      if (!keys.isGone(ringError(error))) throw error;
    }
    const found = await keys.read(nodes, keys.get(key), signal);
    const ifMatch = found.context;
    // an equal value is from an earlier write with an unknown outcome
    if ("value" in found && !isDeepStrictEqual(decode(found), this.#value)) {
      throw new RingError(`another client has replaced the value of ${inspect(key)}`);
    }
    const request = "value" in found ? keys.renew(key, ttl, { ifMatch }) : keys.put(key, this.#value, { ttl, ifMatch });
    this.#context = (await nodes.call(request, options())).body.context;
  }

  close = () => (this.#closed ??= this.#close());

  async #close() {
    this.#closing.abort();
    try {
      await this.#nodes.call(keys.remove(this.#key, { ifMatch: this.#context }), {});
    } catch (thrown) {
      const error = ringError(thrown);
      if (keys.isGone(error)) return;
      warn(`cannot delete the registration ${inspect(this.#key)}: ${error.message}; it expires with its TTL`);
    } finally {
      this.#nodes.closers.delete(this.close);
    }
  }
}

module.exports = { Registration };
