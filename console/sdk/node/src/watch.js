// Keeps a watch connected. It reads from one node at a time, so no key goes back to an older state.

"use strict";

const { ofResponse, ringError } = require("./errors.js");
const { Backoff, now } = require("./time.js");
const { entry, parse } = require("./values.js");

/** @import * as api from "../index.js" */
/** @import { Nodes } from "./failover.js" */
/** @import { Lines } from "./lines.js" */
/** @import { Endpoint } from "./settings.js" */

const HEARTBEAT = 5;
const SILENCE = 15;
/** How long a node may be stale before the watch moves. It doubles, because the next node may be loading too. */
const STALE_PATIENCE = 4;

/**
 * The next event of a known type, and the ID with which the watch can resume after it.
 * @param {Lines} lines
 * @returns {Promise<[api.WatchEvent<any>, string?]>}
 */
async function readEvent(lines) {
  for (;;) {
    const line = await lines.read(SILENCE);
    let fields;
    try {
      fields = parse(line);
    } catch {
      throw ofResponse(lines.endpoint.address, 200, "")[0];
    }
    const { type, key } = fields ?? {};
    switch (type) {
      case "put": {
        const { value, context, siblings } = entry(fields);
        return [{ type, key, value, context, siblings }];
      }
      case "delete":
        return [{ type, key }];
      case "reset":
        return [{ type }];
      case "synced":
        return [{ type, age: fields.age_ms / 1000 }, fields.id];
      case "stale":
        return [{ type, reason: fields.error }];
      case "error":
        // any other cause may pass; if it does not, the next request is refused
        throw ofResponse(lines.endpoint.address, fields.code === "TOO_LARGE" ? 413 : 503, line)[0];
    }
  }
}

/**
 * Fails like a read until a node has accepted the watch, and afterwards only with an error that cannot pass.
 * @param {Nodes} nodes @param {string} query @param {AbortSignal} [signal]
 * @returns {AsyncGenerator<api.WatchEvent<any>, void>}
 */
async function* follow(nodes, query, signal) {
  /** @type {string | undefined} */
  let lastId;
  /** @param {Backoff} [backoff] @param {Endpoint} [avoid] @returns {Promise<Lines>} */
  const connect = async (backoff, avoid) => {
    const headers = lastId ? { "Last-Event-ID": lastId } : undefined;
    const request = /** @type {const} */ ({ kind: "watch", method: "GET", path: `/api/v1/watch?${query}`, headers });
    return (await nodes.call(request, { signal, backoff, avoid })).body;
  };
  const check = () => {
    signal?.throwIfAborted();
    nodes.closed.throwIfAborted();
  };

  /** @type {Lines | undefined} */
  let lines = await connect();
  let reconnects = new Backoff();
  let opened = now();
  let patience = STALE_PATIENCE;
  let staleSince = Infinity;
  const close = () => lines?.close();
  for (const ending of [signal, nodes.closed]) ending?.addEventListener("abort", close);
  try {
    for (;;) {
      let event, resumeId;
      try {
        if (!lines) {
          await reconnects.pause(signal, nodes.closed);
          lines = await connect(new Backoff(HEARTBEAT));
          opened = now();
        }
        check();
        [event, resumeId] = await readEvent(lines);
      } catch (thrown) {
        check();
        const error = ringError(thrown);
        if (!error.temporary) throw error;
        if (lines) {
          nodes.leave(lines.endpoint);
          close();
          if (now() - opened > HEARTBEAT) reconnects = new Backoff();
        }
        [lines, staleSince] = [undefined, Infinity];
        yield { type: "stale", reason: error.message };
        continue;
      }
      if (event.type !== "stale") lastId = resumeId;
      yield event;
      if (event.type === "synced") {
        [staleSince, patience] = [Infinity, STALE_PATIENCE];
      } else if (event.type === "stale" && now() - staleSince < patience) {
        staleSince = Math.min(staleSince, now());
      } else if (event.type === "stale") {
        // a stale node still sends changes, so the watch stays unless another node accepts it
        /** @type {Lines | undefined} */
        const other = await connect(new Backoff(0), lines.endpoint).catch((error) => void ringError(error));
        if (other) {
          close();
          [lines, patience] = [other, 2 * patience];
        }
        staleSince = now();
      }
    }
  } finally {
    for (const ending of [signal, nodes.closed]) ending?.removeEventListener("abort", close);
    close();
    await nodes.released();
  }
}

module.exports = { follow };
