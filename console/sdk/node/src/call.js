// The attempts of one call, and what it has learned from them.
// A read stays open while the next node is asked, and the first result counts. A write or watch goes to one node at a
// time, which has just responded; until one has, health checks take the place of the read.

"use strict";

const { SILENCE } = require("./choice.js");
const { hints, RingError, ringError, unreachable, withOutcome } = require("./errors.js");
const { now, SilenceTimer, timedOut } = require("./time.js");

/** @import { Choice } from "./choice.js" */
/** @import { CallOptions } from "./failover.js" */
/** @import { Queue } from "./queue.js" */
/** @import { Endpoint } from "./settings.js" */
/** @import { Exchange, Request, Response, Transport } from "./transport.js" */
/** @typedef {Exchange & {endpoint: Endpoint, result?: {response?: Response, error?: unknown}}} Attempt */

/** @type {Request} */
const HEALTH = { kind: "health", method: "GET", path: "/healthz" };

const isRejection = (/** @type {RingError} */ error) => hints.get(error)?.isRejection;
const isTimeout = (/** @type {RingError} */ error) => hints.get(error)?.isTimeout;

/** Its methods resolve to nothing after a failure that allows another attempt, and reject with any other. */
class Call {
  #transport;
  #choice;
  #queue;
  #request;
  #caller;
  #timeout;
  #isExclusive;
  /** How long a node may be silent before the next attempt begins. It doubles after a silent round. */
  #patience = SILENCE;
  /** @type {Map<Endpoint, {error: RingError, notBefore: number}>} */
  #failures = new Map();
  /** @type {RingError | undefined} */
  #refusal;
  #wake = () => {};
  /** The attempts whose result it has not seen, the oldest first. @type {Attempt[]} */
  open = [];
  /** @type {"none" | "unknown"} */
  outcome = "none";
  /** Gives up its place, which it has during a round, and while it has open attempts. */
  leaveQueue = () => {};

  /**
   * @param {Transport} transport @param {Choice} choice @param {Queue} queue @param {Request} request
   * @param {CallOptions} caller @param {number} timeout @param {(AbortSignal | undefined)[]} signals
   */
  constructor(transport, choice, queue, request, caller, timeout, signals) {
    this.#transport = transport;
    this.#choice = choice;
    this.#queue = queue;
    this.#request = request;
    this.#caller = caller;
    this.#timeout = timeout;
    this.#isExclusive = request.kind === "write" || request.kind === "watch";
    this.signals = signals;
  }

  check() {
    for (const signal of this.signals) signal?.throwIfAborted();
  }

  /** Asks each node once. */
  async askAll() {
    for (const endpoint of this.#choice.inOrder()) {
      const failure = this.#failures.get(endpoint);
      if (endpoint === this.#caller.avoid || (failure?.notBefore ?? 0) > now()) continue;
      // again if its health check has ended early, because a slower node has got the write, and refused it
      while (this.#failures.get(endpoint) === failure) {
        const isReady = this.#isExclusive && this.#choice.hasJustResponded(endpoint);
        const response = await (isReady ? this.#sendAlone(endpoint) : this.#ask(endpoint));
        if (response) return response;
      }
    }
  }

  /** @param {Endpoint} endpoint */
  async #ask(endpoint) {
    /** @type {Attempt} */
    const attempt = { endpoint };
    const end = (/** @type {Attempt["result"]} */ result) => {
      attempt.result = result;
      this.#wake();
    };
    this.#choice.noteRequest(endpoint);
    this.open.push(attempt);
    const request = this.#isExclusive ? HEALTH : this.#request;
    this.#transport.send(endpoint, request, this.#timeout, this.#caller, attempt).then(
      (response) => end({ response }),
      (error) => end({ error }),
    );
    let response = await this.collect(this.#patience, attempt);
    // a large body may take long without any silence
    if (!response && attempt.hasHead) response = await this.collect(Infinity, attempt);
    if (!response && this.open.includes(attempt)) this.#note(endpoint, unreachable(endpoint.address, timedOut()));
    return response;
  }

  /**
   * Waits for a result of any open attempt: for so many seconds, and only while `awaited` is open.
   * @param {number} seconds @param {Attempt} [awaited]
   */
  async collect(seconds, awaited) {
    let isOver = false;
    const timer = new SilenceTimer(seconds, () => {
      isOver = true;
      this.#wake();
    });
    try {
      while (this.open.length && (!awaited || this.open.includes(awaited))) {
        const index = this.open.findIndex((attempt) => attempt.result);
        if (index >= 0) {
          const response = await this.#judge(this.open.splice(index, 1)[0]);
          if (response) return response;
        } else if (isOver) {
          break;
        } else {
          await new Promise((resolve) => (this.#wake = () => resolve(undefined)));
        }
      }
    } finally {
      timer.stop();
    }
  }

  /** @param {Attempt} attempt */
  #judge({ endpoint, result: { response, error: thrown } = {} }) {
    if (!response) {
      const error = ringError(thrown);
      // any response to a health check shows that the node runs, except a proxy's report that it does not
      const runs = this.#isExclusive && error.status && (error.code || !error.temporary);
      if (!runs) return this.#note(endpoint, error);
    } else if (!this.#isExclusive) {
      return this.#accept(endpoint, response);
    }
    this.close();
    return this.#sendAlone(endpoint);
  }

  /** @param {Endpoint} endpoint */
  async #sendAlone(endpoint) {
    this.#choice.noteRequest(endpoint);
    const lease = new SilenceTimer(SILENCE, () => {
      // the call that gets its place checks the node first, on a new connection
      this.#choice.suspect(endpoint);
      this.leaveQueue();
    });
    try {
      return this.#accept(endpoint, await this.#transport.send(endpoint, this.#request, this.#timeout, this.#caller));
    } catch (error) {
      return this.#note(endpoint, ringError(error));
    } finally {
      lease.stop();
    }
  }

  /** @param {Endpoint} endpoint @param {Response} response */
  #accept(endpoint, response) {
    this.#queue.served = now();
    this.#choice.prefer(endpoint);
    if (response.wasForwarded) this.#choice.leave(endpoint);
    return response;
  }

  /**
   * Throws the error, unless another node may do better.
   * @param {Endpoint} endpoint @param {RingError} error @returns {undefined}
   */
  #note(endpoint, error) {
    // the reason of an abort may be the error of another call, which says nothing about this node
    if (this.signals.some((signal) => signal?.reason === error)) throw error;
    const isForNext = (error.temporary || isRejection(error)) && !this.signals.some((signal) => signal?.aborted);
    if (isTimeout(error)) {
      this.#choice.suspect(endpoint);
    } else if (isForNext) {
      this.#choice.noteResponse(endpoint);
      this.#choice.leave(endpoint);
    } else if (error.code) {
      this.#choice.prefer(endpoint);
      this.#queue.served = now();
    }
    if (this.#request.kind === "write" && error.outcome !== "none") {
      this.#queue.fail(error);
      throw error;
    }
    this.check();
    if (!isForNext) throw error;
    this.#failures.set(endpoint, { error, notBefore: now() + (hints.get(error)?.retryAfter ?? 0) });
    if (error.outcome !== "none") this.outcome = "unknown";
  }

  /** Throws the call's error, unless another round may succeed. @param {boolean} isLast */
  endRound(isLast) {
    const errors = [...this.#failures.values()].map(({ error }) => error);
    const hasTimeout = errors.some(isTimeout);
    // a node that was slow in the first round may still accept the token
    const isHasty = hasTimeout && this.#patience <= SILENCE && SILENCE < this.#timeout;
    const reason = mostInformative(errors);
    this.#queue.fail(reason);
    // a node's earlier reason says more than a closed port
    if (reason.code || isRejection(reason)) this.#refusal = reason;
    if (isLast || (isRejection(reason) && !isHasty)) {
      // a renewal that is still open may take effect
      const outcome = this.open.length && this.#request.kind === "renewal" ? "unknown" : this.outcome;
      throw withOutcome(this.#refusal ?? reason, outcome);
    }
    if (hasTimeout) this.#patience *= 2;
  }

  /** Ends the open attempts. */
  close() {
    for (const attempt of this.open.splice(0)) if (!attempt.result) attempt.abort?.();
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

module.exports = { Call };
