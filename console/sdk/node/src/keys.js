// The requests for keys, batches of reads, and updates.

"use strict";

const { inspect } = require("./builtins.js").util;
const { RingError, ringError } = require("./errors.js");
const { seconds } = require("./settings.js");
const { Backoff, now } = require("./time.js");
const { decode, encode, entry, parseNotingLoss, serialize } = require("./values.js");

/** @import * as api from "../index.js" */
/** @import { CallOptions, Nodes } from "./failover.js" */
/** @import { Request } from "./transport.js" */

const KEY_BYTES = 1024;
const BATCH_KEYS = 256;
const VALUES_PAGE = 5000;

/** @param {string} prefix */
function encodePrefix(prefix) {
  if (typeof prefix !== "string") throw new TypeError(`a key or prefix must be a string, not ${inspect(prefix)}`);
  if (Buffer.byteLength(prefix) > KEY_BYTES) throw new RangeError(`a key or prefix has at most ${KEY_BYTES} bytes`);
  if (/\p{Surrogate}/u.test(prefix)) throw new TypeError(`${inspect(prefix)} has half of a surrogate pair`);
  return encodeURIComponent(prefix);
}

/** @param {string} key */
function encodeKey(key) {
  if (key === "") throw new RangeError("a key must not be empty");
  return encodePrefix(key);
}

/**
 * @param {Request["kind"]} kind @param {string} method @param {string} key @param {api.PutOptions} condition
 * @returns {Request & {headers: Record<string, string>}}
 */
function request(kind, method, key, condition = {}, suffix = "") {
  const path = `/api/v1/data/${encodeKey(key)}${suffix}`;
  /** Lets the node notice a proxy that decodes the path. @type {Record<string, string>} */
  const headers = key.includes("/") ? { "X-Ring-Encoded-Slash": "1" } : {};
  if (condition.ifAbsent) headers["If-None-Match"] = "*";
  if (typeof condition.ifMatch === "string") {
    headers["If-Match"] = condition.ifMatch;
  } else if ("ifMatch" in condition && !condition.ifAbsent) {
    // `entry?.context` of an absent key must not turn into a plain write
    throw new TypeError(`ifMatch must be a context, not ${inspect(condition.ifMatch)}; to create a key, use ifAbsent`);
  }
  if (kind === "write" && (headers["If-Match"] ?? headers["If-None-Match"]) !== undefined) {
    // a proxy would repeat a PUT or DELETE, and the 412 of that would hide the success of the first
    return { kind, method: "POST", path: `${path}/${method.toLowerCase()}`, headers, expects: "context" };
  }
  return { kind, method, path, headers, expects: "context" };
}

/** @param {string} key */
const get = (key) => request("read", "GET", key);

/** @param {string} key @param {api.ConditionOptions} condition */
const remove = (key, condition) => request("write", "DELETE", key, condition);

/** @param {string} key @param {number} ttl @param {api.ConditionOptions} condition */
const renew = (key, ttl, condition) =>
  request("renewal", "POST", key, condition, `/renew?ttl=${seconds("ttl", ttl, 1)}`);

/** @param {string} key @param {string} context @param {number} limit */
function wait(key, context, limit) {
  const read = request("read", "GET", key, {}, `?wait=${limit}`);
  read.headers["If-None-Match"] = `"${context}"`;
  return read;
}

/** @param {string} key @param {unknown} value @param {api.PutOptions} options */
function put(key, value, options) {
  const { ttl, keepTtl, context } = options;
  if (ttl !== undefined) seconds("ttl", ttl, 1);
  const write = request("write", "PUT", key, options);
  write.headers["Content-Type"] = "application/json";
  write.body = serialize({ ...encode(value), ttl, keep_ttl: keepTtl || undefined, context });
  return write;
}

/**
 * The response to a read. For an absent key, that is the `details` of the 404, which have no `value`.
 * @param {Nodes} nodes @param {Request} request @param {CallOptions} options
 */
async function read(nodes, request, options) {
  try {
    return (await nodes.call(request, options)).body;
  } catch (error) {
    if (ringError(error).code === "KEY_NOT_FOUND" && error !== options.signal?.reason) return ringError(error).details;
    throw error;
  }
}

/**
 * The keys that exist, with their entries. One that has failed in its batch is read alone, with the usual retries.
 * @param {Nodes} nodes @param {string[]} keys @param {AbortSignal} [signal]
 * @returns {AsyncGenerator<[string, api.Entry<any>], void>}
 */
async function* readMany(nodes, keys, signal) {
  const headers = { "Content-Type": "application/json" };
  const batchGet = /** @type {const} */ ({ kind: "read", method: "POST", path: "/api/v1/batch/get", headers });
  for (let start = 0; start < keys.length; start += BATCH_KEYS) {
    const batch = keys.slice(start, start + BATCH_KEYS);
    const body = serialize({ keys: batch });
    const response = await nodes.call({ ...batchGet, body, expects: "results" }, { signal });
    const results = new Map(/** @type {any[]} */ (response.body.results).map((result) => [result.key, result]));
    for (const key of batch) {
      const { status, answer } = results.get(key) ?? {};
      if (answer?.code === "KEY_NOT_FOUND") continue;
      const found = status === 200 ? answer : await read(nodes, get(key), { signal });
      if ("value" in found) yield [key, entry(found)];
    }
  }
}

/**
 * @param {string} prefix @param {string | undefined} cursor @param {boolean} values
 * @returns {Request}
 */
function listPage(prefix, cursor, values = false) {
  const size = values ? `values=true&limit=${VALUES_PAGE}` : "limit=1000";
  const from = cursor ? `&cursor=${encodeURIComponent(cursor)}` : "";
  const path = `/api/v1/data?prefix=${encodePrefix(prefix)}&${size}${from}`;
  // a page with values may wait for a deploy, and must not keep other reads waiting
  return { kind: values ? "items" : "read", method: "GET", path, expects: values ? "values" : "keys" };
}

/**
 * Whether the key lacks the version that the request named, which may be that of a former cluster.
 * @param {RingError} error
 */
const isGone = ({ code }) => code === "KEY_NOT_FOUND" || code === "PRECONDITION_FAILED" || code === "BAD_CONTEXT";

/**
 * @param {Nodes} nodes @param {string} key @param {(value: any) => any} change
 * @param {api.CallOptions & {ttl?: number}} options
 */
function update(nodes, key, change, options) {
  const began = now();
  encodeKey(key);
  return nodes.inTurn(key, options.signal, () => compareAndSet(nodes, key, change, options, began));
}

/**
 * @param {Nodes} nodes @param {string} key @param {(value: any) => any} change
 * @param {api.CallOptions & {ttl?: number}} options @param {number} began before the wait for its turn
 */
async function compareAndSet(nodes, key, change, { ttl, signal }, began) {
  const backoff = new Backoff(nodes.settings.retryFor, 0.002, 0.05);
  for (let paused = now(); ; began = paused = now()) {
    const found = await read(nodes, { ...get(key), parse: parseNotingLoss }, { signal, began });
    if (typeof found.raw === "string") {
      throw new RingError(`cannot update ${inspect(key)}: it is a Redis ${found.raw}, and would become JSON`);
    }
    if (found.rounded) throw new RingError(`cannot update ${inspect(key)}: a number would round ${found.rounded}`);
    const value = await change(decode(found));
    const deadline = "value" in found ? { keepTtl: true } : { ttl };
    try {
      await nodes.call(put(key, value, { ifMatch: found.context, ...deadline }), { signal });
      return value;
    } catch (thrown) {
      const error = ringError(thrown);
      // only the pauses count, because a slow node is no sign of contention
      backoff.deadline += now() - paused;
      if (error.code !== "PRECONDITION_FAILED" || error.outcome !== "none" || backoff.isOver()) throw error;
    }
    await backoff.pause(signal, nodes.closed);
  }
}

module.exports = {
  encodePrefix,
  encodeKey,
  get,
  remove,
  renew,
  wait,
  put,
  read,
  readMany,
  listPage,
  isGone,
  update,
};
