// Limits how many calls run at once. The others wait in the order of their arrival, without a timer.

"use strict";

const { listenersOf, now } = require("./time.js");

/** @import { RingError } from "./errors.js" */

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
  /** The queues of `Turns` exist only while they are busy. */
  busySince = now();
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
        if (signal) listenersOf(signal).delete(abort);
        resolve(this.#take());
      };
      this.#waiting.add(admit);
      if (signal) listenersOf(signal).add(abort);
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

/** A queue of one place for each key that is in use. */
class Turns {
  /** @type {Map<string, Queue>} */
  #queues = new Map();

  /** The caller joins it at once. @param {string} key */
  of(key) {
    const queue = this.#queues.get(key) ?? new Queue(1, () => this.#queues.delete(key));
    this.#queues.set(key, queue);
    return queue;
  }
}

module.exports = { Queue, Turns };
