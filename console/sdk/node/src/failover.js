// Chooses the node for a request, and decides what is retried.
// A write goes to one node at a time, which has just responded, and to the next only if nothing was stored.

"use strict";

const { setMaxListeners } = require("./builtins.js").events;
const { ClosedError, hints, restated, RingError, ringError, withOutcome } = require("./errors.js");
const { Queue } = require("./queue.js");
const { after, Backoff, now, SilenceTimer } = require("./time.js");
const { FRESH, Transport } = require("./transport.js");

/** @import { Endpoint, Settings } from "./settings.js" */
/** @import { Caller, Request } from "./transport.js" */
/** @typedef {Caller & {backoff?: Backoff, timeout?: number, avoid?: Endpoint, began?: number}} CallOptions */

const CALLS_AT_ONCE = 32;
/** How long an update keeps others of its key waiting. Its function may be slow, or update that key itself. */
const TURN = 1;
/** @type {Request} */
const HEALTH = { kind: "health", method: "GET", path: "/healthz" };
/** How long a node may be silent before a read or health check is sent again. It doubles after a timeout. */
const FIRST_PATIENCE = 1;

const isRejection = (/** @type {RingError} */ error) => hints.get(error)?.isRejection;
const isTimeout = (/** @type {RingError} */ error) => hints.get(error)?.isTimeout;

/** What one call has learned in its rounds. */
class Call {
  patience = FIRST_PATIENCE;
  /** @type {"none" | "unknown"} */
  outcome = "none";
  /** @type {Map<Endpoint, {error: RingError, notBefore: number}>} */
  #failures = new Map();
  /** @type {RingError | undefined} */
  #refusal;

  /**
   * @param {Request} request @param {CallOptions} caller @param {number} timeout
   * @param {(AbortSignal | undefined)[]} signals
   */
  constructor(request, caller, timeout, signals) {
    this.request = request;
    this.caller = caller;
    this.timeout = timeout;
    this.signals = signals;
  }

  check() {
    for (const signal of this.signals) signal?.throwIfAborted();
  }

  /** @param {Endpoint} endpoint */
  mayAsk(endpoint) {
    return endpoint !== this.caller.avoid && (this.#failures.get(endpoint)?.notBefore ?? 0) <= now();
  }

  /** @param {Endpoint} endpoint @param {RingError} error */
  note(endpoint, error) {
    this.#failures.set(endpoint, { error, notBefore: now() + (hints.get(error)?.retryAfter ?? 0) });
    if (error.outcome !== "none") this.outcome = "unknown";
  }

  reason() {
    return mostInformative([...this.#failures.values()].map(({ error }) => error));
  }

  /** Throws the call's error, unless another round may succeed. @param {boolean} isLast */
  endRound(isLast) {
    const hasTimeout = [...this.#failures.values()].some(({ error }) => isTimeout(error));
    // a node that was slow in the first round may still accept the token
    const isHasty = hasTimeout && this.patience <= FIRST_PATIENCE && FIRST_PATIENCE < this.timeout;
    const reason = this.reason();
    // a node's earlier reason says more than a closed port
    if (reason.code || isRejection(reason)) this.#refusal = reason;
    if (isLast || (isRejection(reason) && !isHasty)) throw withOutcome(this.#refusal ?? reason, this.outcome);
    if (hasTimeout) this.patience *= 2;
  }
}

/** The endpoints of a client, and what it has opened on them. */
class Nodes {
  #transport;
  #closing = new AbortController();
  /** The endpoint at which requests begin, and when it last responded. */
  #first = 0;
  #responded = -Infinity;
  /** By the kind of call. @type {Record<string, Queue>} */
  #queues = {};
  /** By key. @type {Map<string, Queue>} */
  #turns = new Map();
  /** What ends with the client; `close` waits for the promise of each. @type {Set<() => unknown>} */
  closers = new Set();
  closed = this.#closing.signal;
  /** @type {Set<Promise<unknown>>} */
  #releases = new Set();

  /** @param {Settings} settings */
  constructor(settings) {
    this.settings = settings;
    this.#transport = new Transport(settings);
    setMaxListeners(0, this.closed);
  }

  async close() {
    this.#closing.abort(new ClosedError("the client is closed"));
    this.#transport.close();
    await Promise.all([...this.closers].map((close) => close()));
  }

  /** A call that `close` has ended rejects only after the releases, because its error may end the process. */
  async released() {
    if (this.closed.aborted) await Promise.allSettled(this.#releases);
  }

  /** Lets {@link released} wait for this too. @param {Promise<unknown>} release */
  awaitBeforeErrors(release) {
    this.#releases.add(release);
  }

  /** The signals that end a call. @param {Caller} caller */
  signals({ signal, background }) {
    return background ? [signal] : [signal, this.closed];
  }

  /**
   * Runs an update of a key after the earlier ones of this client.
   * @template T @param {string} key @param {AbortSignal | undefined} signal @param {() => Promise<T>} update
   */
  async inTurn(key, signal, update) {
    const turns = this.#turns.get(key) ?? new Queue(1, () => this.#turns.delete(key));
    this.#turns.set(key, turns);
    const leave = await turns.join(signal);
    const lease = after(TURN, leave);
    try {
      return await update();
    } finally {
      clearTimeout(lease);
      leave();
    }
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
    return this.#transport.send(this.settings.endpoints[this.#first], request, timeout, { signal });
  }

  /**
   * Makes rounds over the nodes until one returns a result, a retry would be unsafe, or `backoff` is over.
   * @param {Request} request @param {CallOptions} options
   */
  async call(request, options) {
    const response = this.#call(request, options);
    if (options.background === "release") this.#releases.add(response);
    try {
      return await response;
    } catch (error) {
      if (!options.background) await this.released();
      throw error;
    } finally {
      this.#releases.delete(response);
    }
  }

  /** @param {Request} request @param {CallOptions} options */
  async #call(request, options) {
    const { endpoints, retryFor, timeout } = this.settings;
    const { backoff = new Backoff(retryFor), began = now() } = options;
    const queue = (this.#queues[options.background ?? request.kind] ??= new Queue(CALLS_AT_ONCE));
    const call = new Call(request, options, Math.min(options.timeout ?? Infinity, timeout), this.signals(options));
    if (!retryFor) call.patience = call.timeout;
    for (let queued = began; ; queued = now()) {
      const joined = now();
      const leave = queue.tryJoin() ?? (await queue.join(options.signal));
      try {
        call.check();
        // queueing counts against the time for retries only since a call was last served
        backoff.deadline += Math.max(queued, queue.served) - joined;
        const failure = queue.stall(began, Math.max(timeout, retryFor));
        if (failure) throw restated(failure, call.outcome, "the calls before this one have failed: ");
        // the last attempt, and no other node is waiting for one
        if (endpoints.length === 1 && now() + call.patience >= backoff.deadline) call.patience = call.timeout;
        const response = await this.#round(call, queue, leave);
        if (response) return response;
      } finally {
        leave();
      }
      call.endRound(backoff.isOver());
      await backoff.pause(...call.signals);
    }
  }

  /**
   * Asks each node once. Resolves to nothing if all have failed in a way that allows another round.
   * @param {Call} call @param {Queue} queue @param {() => void} leave
   */
  async #round(call, queue, leave) {
    const { endpoints } = this.settings;
    for (const endpoint of [...endpoints.slice(this.#first), ...endpoints.slice(0, this.#first)]) {
      if (!call.mayAsk(endpoint)) continue;
      try {
        const response = await this.#attempt(endpoint, call, leave);
        queue.served = now();
        return response;
      } catch (thrown) {
        const error = ringError(thrown);
        const isForNext = (error.temporary || isRejection(error)) && !call.signals.some((one) => one?.aborted);
        if (isForNext) {
          this.leave(endpoint);
        } else if (error.code) {
          this.#prefer(endpoint);
          queue.served = now();
        }
        // behind a balancer, they may lead to the same silent node
        if (isTimeout(error)) this.#transport.dropIdle(endpoint);
        if (call.request.kind === "write" && error.outcome !== "none") {
          queue.fail(error);
          throw error;
        }
        call.check();
        if (!isForNext) throw error;
        call.note(endpoint, error);
      }
    }
    queue.fail(call.reason());
  }

  /** @param {Endpoint} endpoint @param {Call} call @param {() => void} leave */
  async #attempt(endpoint, { request, caller, patience, timeout }, leave) {
    patience = Math.min(patience, timeout);
    let lease;
    if (request.kind === "write" || request.kind === "watch") {
      const isFresh = this.settings.endpoints[this.#first] === endpoint && now() - this.#responded <= FRESH;
      if (!isFresh) await this.#checkHealth(endpoint, patience, caller);
      patience = timeout;
      lease = new SilenceTimer(FIRST_PATIENCE, () => {
        // the write that gets its place checks the node first, on a new connection
        this.#transport.dropIdle(endpoint);
        this.leave(endpoint);
        leave();
      });
    }
    try {
      const response = await this.#transport.send(endpoint, request, patience, caller);
      this.#prefer(endpoint);
      if (response.wasForwarded) this.leave(endpoint);
      return response;
    } finally {
      lease?.stop();
    }
  }

  /**
   * A write to a silent node would have an unknown outcome, which a failed check has not.
   * @param {Endpoint} endpoint @param {number} timeout @param {Caller} caller
   */
  async #checkHealth(endpoint, timeout, caller) {
    try {
      await this.#transport.send(endpoint, HEALTH, timeout, caller);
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
