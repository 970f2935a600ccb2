// A key that exists while its process runs.
// A heartbeat is a renewal, which wakes no watcher. None replaces the value of another client, so two processes with
// one key do not take turns.

"use strict";

const { inspect } = require("./builtins.js").util;
const { died, RingError, ringError, warn } = require("./errors.js");
const keys = require("./keys.js");
const { RegistrationState } = require("./ownership.js");
const { Backoff, sleep } = require("./time.js");
const { decode, encode, parse, serialize } = require("./values.js");

/** @import * as api from "../index.js" */
/** @import { Nodes } from "./failover.js" */

/** @implements {api.Registration} */
class Registration {
  #nodes;
  #key;
  #ttl;
  #state;
  #closing = new AbortController();
  /** @type {Promise<void> | undefined} */
  #closed;
  /** @type {api.RingError | undefined} */
  error;

  /**
   * @param {Nodes} nodes @param {string} key @param {unknown} given @param {number} ttl
   * @param {AbortSignal} [signal]
   */
  static async open(nodes, key, given, ttl, signal) {
    // a copy, in the form in which a read returns it
    const value = decode(parse(serialize(encode(given))));
    const written = await nodes.call(keys.put(key, value, { ttl }), { signal });
    const registration = new Registration(nodes, key, ttl, new RegistrationState(value, written.body.context));
    if (!nodes.closed.aborted) return registration;
    await registration.close();
    throw nodes.closed.reason;
  }

  /** @param {Nodes} nodes @param {string} key @param {number} ttl @param {RegistrationState} state */
  constructor(nodes, key, ttl, state) {
    this.#nodes = nodes;
    this.#key = key;
    this.#ttl = ttl;
    this.#state = state;
    nodes.closers.add(this.close);
    this.#keepRegistered().catch((error) => {
      if (!this.#closing.signal.aborted) this.error = died(`registration ${inspect(key)}`, error);
    });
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
    const [nodes, key, ttl, state] = [this.#nodes, this.#key, this.#ttl, this.#state];
    const caller = /** @type {const} */ ({ signal, background: "heartbeat" });
    const options = () => ({ ...caller, backoff: new Backoff(ttl / 3), timeout: ttl / 3 });
    try {
      return void (await nodes.call(keys.renew(key, ttl, { ifMatch: state.renewed }), options()));
    } catch (error) {
      if (!keys.isGone(ringError(error))) throw error;
    }
    const found = await keys.read(nodes, keys.get(key), caller);
    const step = state.step(decode(found));
    const ifMatch = found.context;
    if (step === "fail") throw new RingError(`another client has replaced the value of ${inspect(key)}`);
    const request = step === "write" ? keys.put(key, state.value, { ttl, ifMatch }) : keys.renew(key, ttl, { ifMatch });
    state.acknowledge(step, (await nodes.call(request, options())).body.context);
  }

  close = () => (this.#closed ??= this.#close());

  async #close() {
    this.#closing.abort();
    try {
      await this.#nodes.call(keys.remove(this.#key, { ifMatch: this.#state.written }), this.#nodes.releaser());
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
