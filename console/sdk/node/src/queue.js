// Limits how many calls run at once. The others wait in the order of their arrival, without a timer.

"use strict";

const { now } = require("./time.js");

/** @import { RingError } from "./errors.js" */

/** The aborts of the waiters. One listener serves all that share a signal, because Node.js warns of more than ten. */
const aborts = /** @type {WeakMap<AbortSignal, Set<() => void>>} */ (new WeakMap());

/** @param {AbortSignal} signal */
function abortsOf(signal) {
  const all = aborts.get(signal) ?? new Set();
  if (!aborts.has(signal)) signal.addEventListener("abort", () => all.forEach((abort) => abort()));
  aborts.set(signal, all);
  return all;
}

class Queue {
  #width;
  #onIdle;
  #running = 0;
  /** Each admits a waiter. @type {Set<() => void>} */
  #waiting = new Set();
  /** A new iterator for each waiter would skip all that were deleted before it. */
  #next = this.#waiting.values();
  /** When a node last gave one of its calls a result. */
  served = -Infinity;
  /** @type {{error: RingError, at: number} | undefined} */
  #failure;

  /** @param {number} width */
  constructor(width, onIdle = () => {}) {
    this.#width = width;
    this.#onIdle = onIdle;
  }

  /** If a place is free, takes it, and returns the function that gives it up. That may be called repeatedly. */
  tryJoin() {
    return this.#running < this.#width ? this.#take() : undefined;
  }

  /** Like `tryJoin`, but waits for a place. @param {AbortSignal} [signal] @returns {Promise<() => void>} */
  join(signal) {
    return new Promise((resolve, reject) => {
      if (this.#running < this.#width) return resolve(this.#take());
      signal?.throwIfAborted();
      const abort = () => {
        this.#waiting.delete(admit);
        reject(signal?.reason);
      };
      const admit = () => {
        this.#waiting.delete(admit);
        if (signal) abortsOf(signal).delete(abort);
        resolve(this.#take());
      };
      this.#waiting.add(admit);
      if (signal) abortsOf(signal).add(abort);
    });
  }

  #take() {
    let isRunning = true;
    this.#running++;
    return () => {
      if (!isRunning) return;
      isRunning = false;
      this.#running--;
      if (this.#waiting.size) this.#next.next().value?.();
      else if (!this.#running) this.#onIdle();
    };
  }

  /** Notes that no node has served a call. @param {RingError} error */
  fail(error) {
    this.#failure = { error, at: now() };
  }

  /** The last error, if the calls after `since` have only failed for so long. */
  stall(/** @type {number} */ since, /** @type {number} */ seconds) {
    const failure = this.#failure;
    return failure && failure.at - Math.max(since, this.served) >= seconds ? failure.error : undefined;
  }
}

module.exports = { Queue };
