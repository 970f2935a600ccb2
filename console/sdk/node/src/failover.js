// Queues the calls of a client, and repeats their rounds over the nodes while that is safe.

"use strict";

const { setMaxListeners } = require("./builtins.js").events;
const { Call } = require("./call.js");
const { Choice } = require("./choice.js");
const { ClosedError, restated, timeoutError } = require("./errors.js");
const { Queue, Turns } = require("./queue.js");
const { after, Backoff, now } = require("./time.js");
const { Transport } = require("./transport.js");

/** @import { Endpoint, Settings } from "./settings.js" */
/** @import { Caller, Request } from "./transport.js" */
/** @typedef {Caller & {backoff?: Backoff, timeout?: number, avoid?: Endpoint, began?: number}} CallOptions */

const CALLS_AT_ONCE = 32;
/** How long an update keeps others of its key waiting. Its function may be slow, or update that key itself. */
const TURN = 1;
/** With a shorter `retryFor`, releases still have the time to pass a silent node. */
const CLEANUP_MIN = 3;

/** For a signal that any number of calls may share. */
function sharedController() {
  const controller = new AbortController();
  setMaxListeners(0, controller.signal);
  return controller;
}

/** The endpoints of a client, and what it has opened on them. */
class Nodes {
  #transport;
  #choice;
  #closing = sharedController();
  /** Ends the releases that are running when `close` has used up its time. */
  #cleanup = sharedController();
  /** By the kind of call. @type {Record<string, Queue>} */
  #queues = {};
  #updateTurns = new Turns();
  lockTurns = new Turns();
  /** What ends with the client; `close` waits for the promise of each. @type {Set<() => unknown>} */
  closers = new Set();
  closed = this.#closing.signal;
  /** @type {Set<Promise<unknown>>} */
  #releases = new Set();

  /** @param {Settings} settings */
  constructor(settings) {
    this.settings = settings;
    this.#transport = new Transport(settings);
    this.#choice = new Choice(settings.endpoints, this.#transport);
  }

  /** How long a `close` or a withdrawal tries. */
  get cleanupTime() {
    return Math.max(this.settings.retryFor, CLEANUP_MIN);
  }

  /** For all requests of a release that begins now. @returns {Caller} */
  releaser() {
    return { background: "release", signal: this.#cleanup.signal };
  }

  async close() {
    this.#closing.abort(new ClosedError("the client is closed"));
    this.#transport.close();
    const budget = after(this.cleanupTime, () => {
      this.#cleanup.abort(timeoutError("the time for closing the client is over"));
      // for the blocks that end later
      this.#cleanup = sharedController();
    });
    await Promise.all([...this.closers].map((close) => close())).finally(() => clearTimeout(budget));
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
    const leave = await this.#updateTurns.of(key).join(signal);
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
    this.#choice.leave(endpoint);
  }

  /**
   * For a blocking read, whose silence is no failure of the node.
   * @param {Request} request @param {number} timeout @param {AbortSignal} [signal]
   */
  sendOnce(request, timeout, signal) {
    return this.#transport.send(this.#choice.first, request, timeout, { signal });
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
    const { retryFor, timeout } = this.settings;
    const { backoff = new Backoff(retryFor), began = now() } = options;
    const queue = (this.#queues[options.background ?? request.kind] ??= new Queue(CALLS_AT_ONCE));
    const silence = Math.min(options.timeout ?? Infinity, timeout);
    const call = new Call(this.#transport, this.#choice, queue, request, options, silence, this.signals(options));
    try {
      for (let queued = began; ; queued = now()) {
        if (!call.open.length) {
          const joined = now();
          call.leaveQueue();
          call.leaveQueue = queue.tryJoin() ?? (await queue.join(options.signal));
          call.check();
          // queueing counts against the time for retries only since a call was last served
          backoff.deadline += Math.max(queued, queue.served) - joined;
          const failure = queue.stall(began, Math.max(timeout, retryFor));
          if (failure) throw restated(failure, call.outcome, "the calls before this one have failed: ");
        }
        let response = await call.askAll();
        // the oldest attempt gets its whole timeout
        if (!response && backoff.isOver()) response = await call.collect(Infinity, call.open[0]);
        if (response) return response;
        call.endRound(backoff.isOver());
        if (!call.open.length) {
          call.leaveQueue();
          await backoff.pause(...call.signals);
        } else if ((response = await call.collect(backoff.nextPause()))) {
          return response;
        }
      }
    } finally {
      call.close();
      call.leaveQueue();
    }
  }
}

module.exports = { Nodes };
