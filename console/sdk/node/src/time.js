// The monotonic clock, pauses and timers, all in seconds.

"use strict";

/** A longer timer would fire at once. */
const LONGEST_TIMER_MS = 2 ** 31 - 1;

const now = () => performance.now() / 1000;

/** It fires early if the time is over 24 days. @param {number} seconds @param {() => void} action */
function after(seconds, action) {
  return setTimeout(action, Math.min(Math.max(Math.ceil(seconds * 1000), 0), LONGEST_TIMER_MS));
}

/**
 * Rejects with the reason of the first signal that aborts.
 * @param {number} seconds @param {(AbortSignal | undefined)[]} signals
 */
async function sleep(seconds, ...signals) {
  for (const signal of signals) signal?.throwIfAborted();
  await new Promise((resolve) => {
    const wake = () => {
      clearTimeout(timer);
      for (const signal of signals) signal?.removeEventListener("abort", wake);
      resolve(undefined);
    };
    const timer = after(seconds, wake);
    for (const signal of signals) signal?.addEventListener("abort", wake);
  });
  for (const signal of signals) signal?.throwIfAborted();
}

/** Calls `expire` after a silence. A blocked event loop is none: what has arrived meanwhile is read first. */
class SilenceTimer {
  #timer;
  /** @type {NodeJS.Immediate | undefined} */
  #verdict;

  /** @param {number} seconds @param {(cause: Error) => void} expire */
  constructor(seconds, expire) {
    this.#timer = after(seconds, () => {
      this.#verdict = setImmediate(() => expire(Object.assign(new Error("timed out"), { code: "ETIMEDOUT" })));
    });
  }

  restart() {
    clearImmediate(this.#verdict);
    this.#timer.refresh();
  }

  stop() {
    clearImmediate(this.#verdict);
    clearTimeout(this.#timer);
  }
}

/** Random pauses that double, until a deadline. */
class Backoff {
  #next;
  #longest;

  constructor(seconds = Infinity, first = 0.02, longest = 1) {
    this.deadline = now() + seconds;
    this.#next = first;
    this.#longest = longest;
  }

  isOver() {
    return now() >= this.deadline;
  }

  /** @param {(AbortSignal | undefined)[]} signals */
  pause(...signals) {
    const pause = this.#next * (0.5 + Math.random() / 2);
    this.#next = Math.min(2 * this.#next, this.#longest);
    return sleep(Math.min(pause, this.deadline - now()), ...signals);
  }
}

module.exports = { now, after, sleep, SilenceTimer, Backoff };
