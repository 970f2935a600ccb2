// The client. `index.d.ts` documents its methods.

"use strict";

const { hostname } = require("./builtins.js").os;
const { Claim } = require("./claim.js");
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
    const found = await keys.read(this.#nodes, keys.get(key), { signal: options.signal });
    return "value" in found ? entry(found) : undefined;
  }

  /** @type {api.Client["getMany"]} */
  async getMany(names, options = {}) {
    checkOptions(options, "signal");
    if (typeof names === "string") throw new TypeError("getMany needs a list of keys, not a string");
    const distinct = [...new Set([...names])];
    distinct.forEach(keys.encodeKey);
    const entries = new Map();
    for await (const [key, found] of keys.readMany(this.#nodes, distinct, options.signal)) entries.set(key, found);
    return entries;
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
    let cursor;
    do {
      const { body } = await this.#nodes.call(keys.listPage(prefix, cursor), options);
      yield* body.keys;
      cursor = body.cursor;
    } while (cursor);
  }

  /** @type {api.Client["items"]} */
  async *items(prefix = "", options = {}) {
    checkOptions(options, "signal");
    let cursor;
    do {
      const { body } = await this.#nodes.call(keys.listPage(prefix, cursor, true), options);
      for (const read of body.values) yield [read.key, entry(read)];
      cursor = body.cursor;
    } while (cursor);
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
    checkOptions(options, "linger", "signal");
    return LiveMap.open(this.#nodes, prefix, seconds("linger", options.linger ?? 0), options.signal);
  }

  /** @type {api.Client["register"]} */
  async register(key, value, options) {
    checkOptions(options, "ttl", "signal");
    return Registration.open(this.#nodes, key, value, seconds("ttl", options.ttl, 1), options.signal);
  }

  /** @type {api.Client["lock"]} */
  async lock(key, options) {
    checkOptions(options, "ttl", "timeout", "holder", "signal");
    const timeout = options.timeout === undefined ? Infinity : seconds("timeout", options.timeout);
    const claim = new Claim(this.#nodes, key, seconds("ttl", options.ttl, 1), String(options.holder ?? hostname()));
    return Lock.acquire(claim, timeout, options.signal);
  }

  /** @type {api.Client["withLock"]} */
  async withLock(key, options, work) {
    return Lock.run(/** @type {Lock} */ (await this.lock(key, options)), work);
  }

  close() {
    return this.#nodes.close();
  }
}

module.exports = { Client };
