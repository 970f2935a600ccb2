// The client. `index.d.ts` documents its methods.

"use strict";

const { hostname } = require("./builtins.js").os;
const { types } = require("./builtins.js").util;
const { Claim } = require("./claim.js");
const { LockLostError } = require("./errors.js");
const { Nodes } = require("./failover.js");
const keys = require("./keys.js");
const { LiveMap } = require("./live-map.js");
const { Lock } = require("./lock.js");
const { Registration } = require("./registration.js");
const { checkOptions, seconds, Settings } = require("./settings.js");
const { entry, receipt } = require("./values.js");
const { follow } = require("./watch.js");

/** @import * as api from "../index.js" */

/** @implements {api.Client} */
class Client {
  #nodes;

  /** @param {string | readonly string[]} [endpoints] @param {api.ClientOptions} options */
  constructor(endpoints, options = {}) {
    this.#nodes = new Nodes(new Settings(endpoints, options));
  }

  /** @type {api.Client["get"]} */
  async get(key, options = {}) {
    checkOptions(options, "signal");
    const found = await keys.read(this.#nodes, keys.get(key), options.signal);
    return "value" in found ? entry(found) : undefined;
  }

  /** @type {api.Client["put"]} */
  async put(key, value, options = {}) {
    checkOptions(options, "ttl", "keepTtl", "ifMatch", "ifAbsent", "context", "signal");
    return receipt(await this.#nodes.call(keys.put(key, value, options), { signal: options.signal }));
  }

  /** @type {api.Client["delete"]} */
  async delete(key, options = {}) {
    checkOptions(options, "ifMatch", "signal");
    return receipt(await this.#nodes.call(keys.remove(key, options), { signal: options.signal }));
  }

  /** @type {api.Client["renew"]} */
  async renew(key, ttl, options = {}) {
    checkOptions(options, "ifMatch", "signal");
    return receipt(await this.#nodes.call(keys.renew(key, ttl, options), { signal: options.signal }));
  }

  /** @type {api.Client["update"]} */
  async update(key, change, options = {}) {
    checkOptions(options, "ttl", "signal");
    if (options.ttl !== undefined) seconds("ttl", options.ttl, 1);
    return keys.update(this.#nodes, key, change, options);
  }

  /** @type {api.Client["list"]} */
  async *list(prefix = "", options = {}) {
    checkOptions(options, "signal");
    const first = `/api/v1/data?prefix=${keys.encodePrefix(prefix)}&limit=1000`;
    for (let path = first; ; ) {
      const { body } = await this.#nodes.call({ kind: "read", method: "GET", path, expects: "keys" }, options);
      yield* body.keys;
      if (!body.cursor) return;
      path = `${first}&cursor=${encodeURIComponent(body.cursor)}`;
    }
  }

  /** @type {api.Client["watch"]} */
  watch(prefix, options = {}) {
    checkOptions(options, "signal");
    return follow(this.#nodes, `prefix=${keys.encodePrefix(prefix)}`, options.signal);
  }

  /** @type {api.Client["watchKey"]} */
  watchKey(key, options = {}) {
    checkOptions(options, "signal");
    return follow(this.#nodes, `key=${keys.encodeKey(key)}`, options.signal);
  }

  /** @type {api.Client["liveMap"]} */
  async liveMap(prefix, options = {}) {
    checkOptions(options, "signal");
    return LiveMap.open(this.#nodes, prefix, options.signal);
  }

  /** @type {api.Client["register"]} */
  async register(key, value, options) {
    checkOptions(options, "ttl", "signal");
    return new Registration(this.#nodes, key, value, seconds("ttl", options.ttl, 1)).start(options.signal);
  }

  /** @type {api.Client["lock"]} */
  async lock(key, options) {
    checkOptions(options, "ttl", "timeout", "holder", "signal");
    const timeout = options.timeout === undefined ? Infinity : seconds("timeout", options.timeout);
    const claim = new Claim(this.#nodes, key, seconds("ttl", options.ttl, 1), String(options.holder ?? hostname()));
    return new Lock(claim, await claim.acquire(timeout, options.signal));
  }

  /** @type {api.Client["withLock"]} */
  async withLock(key, options, work) {
    const lock = await this.lock(key, options);
    try {
      const result = await work(lock);
      if (!lock.held() && lock.signal.reason instanceof LockLostError) throw lock.signal.reason;
      return result;
    } catch (error) {
      // Node.js wraps the signal's reason in an `AbortError`
      const isAbort = types.isNativeError(error) && error.name === "AbortError";
      throw isAbort && error.cause instanceof LockLostError ? error.cause : error;
    } finally {
      await lock.release();
    }
  }

  close() {
    return this.#nodes.close();
  }
}

module.exports = { Client };
