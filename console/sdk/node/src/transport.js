// Sends one request to one node, over pooled connections. It follows no redirect.
// It repeats a request only after a refusal that it can remedy: with a new token, or in the form of an older node.

"use strict";

const { http, https } = require("./builtins.js");
const { setImmediate } = require("./builtins.js").timers;
const { ClosedError, hints, ofResponse, RingError, unreachable, withOutcome } = require("./errors.js");
const { Lines, RESPONSE_BYTES } = require("./lines.js");
const { VERSION } = require("./settings.js");
const { now, SilenceTimer } = require("./time.js");
const { TlsAgent } = require("./trust.js");
const { parse } = require("./values.js");

/** @import { Socket } from "node:net" */
/** @import { Endpoint, Settings } from "./settings.js" */
/**
 * @typedef {object} Request
 * @property {"read" | "items" | "write" | "renewal" | "watch" | "health"} kind each has its own queue
 * @property {string} method
 * @property {string} path
 * @property {Record<string, string>} [headers]
 * @property {string} [body]
 * @property {string} [expects] a field without which a 200 is not from a node
 * @property {(text: string) => any} [parse]
 */
/** @typedef {{abort?: () => void, hasHead?: boolean}} Exchange the transport sets these while a request runs */
/** @typedef {{body: any, sent: number, wasForwarded?: boolean}} Response the body of a watch is its `Lines` */
/**
 * @typedef {object} Caller
 * @property {AbortSignal} [signal]
 * @property {"heartbeat" | "release"} [background] the queue of a call that continues after the client is closed
 */

/** A restarting node closes a connection after 1.2 s without a request, so a write uses none that is older. */
const FRESH = 1;
const IDLE_SECONDS = 10;
const CONNECT_TIMEOUT = 5;

class Transport {
  #settings;
  #agent;
  /** @type {WeakMap<Socket, number>} */
  #idleSince = new WeakMap();
  /** The connections of an endpoint that were idle at this time are not used again. @type {Map<Endpoint, number>} */
  #suspected = new Map();
  /** These abort the application's requests. @type {Set<() => void>} */
  #aborts = new Set();
  /** @type {Set<Lines>} */
  #streams = new Set();
  #isClosed = false;

  /** @param {Settings} settings */
  constructor(settings) {
    this.#settings = settings;
    const pool = { keepAlive: true, maxFreeSockets: 64, timeout: IDLE_SECONDS * 1000, autoSelectFamily: true };
    this.#agent = settings.tls ? new TlsAgent(pool, settings.tls) : new http.Agent(pool);
  }

  /** Aborts the application's requests, and keeps no connection from now on. */
  close() {
    this.#isClosed = true;
    this.#agent.maxFreeSockets = 0;
    for (const socket of Object.values(this.#agent.freeSockets).flat()) socket?.destroy();
    for (const abort of this.#aborts) abort();
  }

  /** @param {Endpoint} endpoint */
  dropIdle(endpoint) {
    this.#suspected.set(endpoint, now());
  }

  /** @param {Endpoint} endpoint @param {number} silentSince */
  endStreams(endpoint, silentSince) {
    for (const lines of this.#streams) if (lines.endpoint === endpoint) lines.endIfSilent(silentSince);
  }

  /**
   * `timeout` limits each silence of the node. Only a write or renewal fails with another outcome than `none`.
   * @param {Endpoint} endpoint @param {Request} request @param {number} timeout @param {Caller} caller
   * @param {Exchange} exchange @returns {Promise<Response>}
   */
  async send(endpoint, request, timeout, caller, exchange = {}) {
    if (request.kind === "write") {
      // The event loop may have been blocked. It polls between these two, and so drops the closed connections.
      await setImmediate();
      await setImmediate();
    }
    for (let mayReplaceToken = true; ; ) {
      const { token } = this.#settings;
      try {
        const response = await this.#exchange(endpoint, request, timeout, caller, exchange);
        if (response) return response;
      } catch (error) {
        if (!(error instanceof RingError) || error === caller.signal?.reason) throw error;
        if (error.status !== 401 || !mayReplaceToken || !this.#settings.replaceToken(token)) throw error;
        mayReplaceToken = false;
      }
    }
  }

  /**
   * Resolves to nothing if the pool's connection was unfit, and so nothing was sent.
   * @param {Endpoint} endpoint @param {Request} request @param {number} timeout @param {Caller} caller
   * @param {Exchange} exchange @returns {Promise<Response | undefined>}
   */
  #exchange(endpoint, request, timeout, { signal, background }, exchange) {
    const { token, tls } = this.#settings;
    /** @type {Record<string, string | number>} */
    const headers = { "User-Agent": `ringmaster-client-node/${VERSION}`, ...request.headers };
    if (token) headers.Authorization = `Bearer ${token}`;
    const { host, port, address } = endpoint;
    const path = endpoint.path + request.path;
    const options = { agent: this.#agent, host, port, method: request.method, path, headers };
    const hasEffect = request.kind === "write" || request.kind === "renewal";

    return new Promise((resolve, reject) => {
      signal?.throwIfAborted();
      if (this.#isClosed && !background) throw new ClosedError("the client is closed");
      const outgoing = (tls ? https : http).request(options);
      let sent = 0;
      const finish = () => {
        silence.stop();
        exchange.abort = undefined;
        signal?.removeEventListener("abort", abort);
        this.#aborts.delete(abort);
      };
      const fail = (/** @type {Error} */ cause) => {
        finish();
        const error = unreachable(address, cause);
        if (!sent && /** @type {any} */ (outgoing.socket)?.authorizationError) {
          error.temporary = false;
          hints.set(error, { isRejection: true });
        }
        reject(withOutcome(error, sent && hasEffect ? "unknown" : "none"));
        outgoing.destroy();
      };
      const abort = () => fail(new Error("aborted", { cause: signal?.reason }));
      let silence = new SilenceTimer(Math.min(timeout, CONNECT_TIMEOUT), fail);
      const start = () => {
        silence.stop();
        if (outgoing.destroyed) return;
        silence = new SilenceTimer(timeout, fail);
        sent = now();
        outgoing.end(request.body);
      };
      exchange.abort = abort;
      signal?.addEventListener("abort", abort);
      if (!background) this.#aborts.add(abort);
      outgoing.on("error", fail);

      outgoing.on("socket", (socket) => {
        if (!outgoing.reusedSocket) return void socket.once(tls ? "secureConnect" : "connect", start);
        const idleSince = this.#idleSince.get(socket) ?? 0;
        const isOpen = socket.readable && socket.writable && idleSince > (this.#suspected.get(endpoint) ?? 0);
        if (isOpen && now() - idleSince < (request.kind === "write" ? FRESH : IDLE_SECONDS)) return start();
        finish();
        resolve(undefined);
        outgoing.destroy();
      });

      outgoing.on("response", (incoming) => {
        const { socket } = incoming;
        exchange.hasHead = true;
        incoming.on("error", fail);
        if (request.kind === "watch" && incoming.statusCode === 200) {
          finish();
          const lines = new Lines(endpoint, incoming);
          this.#streams.add(lines);
          incoming.on("close", () => this.#streams.delete(lines));
          return resolve({ body: lines, sent });
        }
        /** @type {Buffer[]} */
        const chunks = [];
        let bytes = 0;
        incoming.on("data", (chunk) => {
          silence.restart();
          chunks.push(chunk);
          if ((bytes += chunk.length) > RESPONSE_BYTES) fail(new Error("the response is larger than 64 MiB"));
        });
        incoming.on("end", () => {
          finish();
          this.#idleSince.set(socket, now());
          const text = (chunks.length === 1 ? chunks[0] : Buffer.concat(chunks)).toString();
          const body = incoming.statusCode === 200 && resultOf(request, text);
          if (body) return resolve({ body, sent, wasForwarded: "x-ring-coordinator" in incoming.headers });
          const retryAfter = Number(incoming.headers["retry-after"]) || 0;
          const [error, outcome] = ofResponse(address, incoming.statusCode ?? 0, text, retryAfter);
          reject(withOutcome(error, hasEffect ? outcome : "none"));
        });
      });
    });
  }
}

/** The body of a 200, unless it is not from a node. @param {Request} request @param {string} text */
function resultOf({ expects, parse: parseText = parse }, text) {
  if (!expects) return {};
  try {
    const body = parseText(text);
    return expects in body ? body : undefined;
  } catch {
    return undefined;
  }
}

module.exports = { FRESH, Transport };
