// Chooses the node for a request, and decides what is retried.
// A write goes to one node at a time, which has just responded, and to the next only if nothing was stored.

"use strict";

const { setMaxListeners } = require("./builtins.js").events;
const { hints, RingError, ringError, withOutcome } = require("./errors.js");
const { Backoff, now } = require("./time.js");
const { FRESH, Transport } = require("./transport.js");

/** @import { Endpoint, Settings } from "./settings.js" */
/** @import { Request } from "./transport.js" */

/** @type {Request} */
const HEALTH = { kind: "health", method: "GET", path: "/healthz" };
/** How long a node may be silent before a read or health check tries the next one. It doubles after a timeout. */
const FIRST_PATIENCE = 1;

const isRejection = (/** @type {RingError} */ error) => hints.get(error)?.isRejection;

/** The endpoints of a client, and what it has opened on them. */
class Nodes {
  #transport;
  #closing = new AbortController();
  /** The endpoint at which requests begin, and when it last responded. */
  #first = 0;
  #responded = -Infinity;
  /** What ends with the client. @type {Set<() => unknown>} */
  closers = new Set();
  closed = this.#closing.signal;

  /** @param {Settings} settings */
  constructor(settings) {
    this.settings = settings;
    this.#transport = new Transport(settings);
    setMaxListeners(0, this.closed);
  }

  async close() {
    // a lock may be granted while the others are released
    while (this.closers.size) await Promise.all([...this.closers].map((close) => close()));
    this.#closing.abort(new RingError("the client is closed"));
    this.#transport.close();
  }

  /** The next request begins at another endpoint. @param {Endpoint} endpoint */
  leave(endpoint) {
    const { endpoints } = this.settings;
    if (endpoints[this.#first] !== endpoint) return;
    this.#first = (this.#first + 1) % endpoints.length;
    this.#responded = -Infinity;
  }

  /** @param {Endpoint} endpoint */
  #prefer(endpoint) {
    this.#first = this.settings.endpoints.indexOf(endpoint);
    this.#responded = now();
  }

  /**
   * For a blocking read, whose silence is no failure of the node.
   * @param {Request} request @param {number} timeout @param {AbortSignal} [signal]
   */
  sendOnce(request, timeout, signal) {
    return this.#transport.send(this.settings.endpoints[this.#first], request, timeout, signal);
  }

  /**
   * Makes rounds over the nodes until one returns a result, a retry would be unsafe, or `backoff` is over.
   * @param {Request} request
   * @param {{signal?: AbortSignal, backoff?: Backoff, timeout?: number, avoid?: Endpoint}} options
   */
  async call(request, { signal, backoff = new Backoff(this.settings.retryFor), timeout = Infinity, avoid }) {
    const { endpoints, retryFor } = this.settings;
    timeout = Math.min(timeout, this.settings.timeout);
    let patience = endpoints.length > 1 && retryFor ? FIRST_PATIENCE : timeout;
    /** @type {Map<Endpoint, {error: RingError, notBefore: number}>} */
    const failures = new Map();
    let refusal;
    let mayHaveEffect = false;
    for (;;) {
      for (const endpoint of [...endpoints.slice(this.#first), ...endpoints.slice(0, this.#first)]) {
        if (endpoint === avoid || (failures.get(endpoint)?.notBefore ?? 0) > now()) continue;
        try {
          this.closed.throwIfAborted();
          return await this.#attempt(endpoint, request, Math.min(patience, timeout), timeout, signal);
        } catch (thrown) {
          const error = ringError(thrown);
          const aborted = [signal, this.closed].find((one) => one?.aborted);
          const isForNext = (error.temporary || isRejection(error)) && !aborted;
          if (isForNext) this.leave(endpoint);
          else if (error.code) this.#prefer(endpoint);
          if (request.kind === "write" && error.outcome !== "none") throw error;
          aborted?.throwIfAborted();
          if (!isForNext) throw error;
          mayHaveEffect ||= error.outcome !== "none";
          failures.set(endpoint, { error, notBefore: now() + (hints.get(error)?.retryAfter ?? 0) });
        }
      }
      const errors = [...failures.values()].map(({ error }) => error);
      const hasTimeout = errors.some((error) => hints.get(error)?.isTimeout);
      // a node that was slow in the first round may still accept the token
      const isHasty = hasTimeout && patience <= FIRST_PATIENCE && FIRST_PATIENCE < timeout;
      const reason = mostInformative(errors);
      // a node's earlier reason says more than a closed port
      if (reason.code || isRejection(reason)) refusal = reason;
      if (backoff.isOver() || (isRejection(reason) && !isHasty)) {
        throw withOutcome(refusal ?? reason, mayHaveEffect ? "unknown" : "none");
      }
      if (hasTimeout) patience *= 2;
      await backoff.pause(signal, this.closed);
    }
  }

  /**
   * @param {Endpoint} endpoint @param {Request} request @param {number} patience @param {number} timeout
   * @param {AbortSignal} [signal]
   */
  async #attempt(endpoint, request, patience, timeout, signal) {
    if (request.kind === "write" || request.kind === "watch") {
      const isFresh = this.settings.endpoints[this.#first] === endpoint && now() - this.#responded <= FRESH;
      if (!isFresh) await this.#checkHealth(endpoint, patience, signal);
      patience = timeout;
    }
    const response = await this.#transport.send(endpoint, request, patience, signal);
    this.#prefer(endpoint);
    if (response.wasForwarded) this.leave(endpoint);
    return response;
  }

  /**
   * A write to a silent node would have an unknown outcome, which a failed check has not.
   * @param {Endpoint} endpoint @param {number} timeout @param {AbortSignal} [signal]
   */
  async #checkHealth(endpoint, timeout, signal) {
    try {
      await this.#transport.send(endpoint, HEALTH, timeout, signal);
    } catch (thrown) {
      // any response shows that the node runs, except a proxy's report that it does not
      const error = ringError(thrown);
      if (!error.status || (error.temporary && !error.code)) throw error;
    }
  }
}

/**
 * The error of a node that accepts the token, or else a rejection, or else all reasons together.
 * @param {RingError[]} errors
 */
function mostInformative(errors) {
  const best = errors.findLast((error) => error.code && error.temporary) ?? errors.findLast(isRejection);
  if (best || errors.length === 1) return best ?? errors[0];
  const together = new RingError(`no node is reachable (${errors.map((error) => error.message).join("; ")})`);
  together.temporary = true;
  return together;
}

module.exports = { Nodes };
