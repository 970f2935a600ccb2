// The monotonic clock, pauses, timers and deadlines, all in seconds.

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

const timedOut = () => Object.assign(new Error("timed out"), { code: "ETIMEDOUT" });

/** The listeners of each signal. One of Node.js serves them all, because it warns of more than ten. */
const listeners = /** @type {WeakMap<AbortSignal, Set<() => void>>} */ (new WeakMap());

/** @param {AbortSignal} signal */
function listenersOf(signal) {
  const all = listeners.get(signal) ?? new Set();
  if (!listeners.has(signal)) signal.addEventListener("abort", () => all.forEach((listener) => listener()));
  listeners.set(signal, all);
  return all;
}

/**
 * Runs `work` with a signal that aborts with one of `signals`, or with `reason()` at the moment `deadline`.
 * @template T
 * @param {number} deadline @param {() => Error} reason @param {(AbortSignal | undefined)[]} signals
 * @param {(signal: AbortSignal) => Promise<T>} work
 */
async function until(deadline, reason, signals, work) {
  for (const signal of signals) signal?.throwIfAborted();
  const controller = new AbortController();
  const abort = () => controller.abort(signals.find((signal) => signal?.aborted)?.reason);
  const expire = () => {
    if (now() >= deadline) controller.abort(reason());
    else timer = after(deadline - now(), expire);
  };
  let timer = after(deadline - now(), expire);
  for (const signal of signals) if (signal) listenersOf(signal).add(abort);
  try {
    return await work(controller.signal);
  } finally {
    clearTimeout(timer);
    for (const signal of signals) if (signal) listenersOf(signal).delete(abort);
  }
}

/** Calls `expire` after a silence. A blocked event loop is none: what has arrived meanwhile is read first. */
class SilenceTimer {
  #timer;
  /** @type {NodeJS.Immediate | undefined} */
  #verdict;

  /** @param {number} seconds @param {(cause: Error) => void} expire */
  constructor(seconds, expire) {
    this.#timer = after(seconds, () => {
      this.#verdict = setImmediate(() => expire(timedOut()));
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

  nextPause() {
    const pause = this.#next * (0.5 + Math.random() / 2);
    this.#next = Math.min(2 * this.#next, this.#longest);
    return Math.min(pause, this.deadline - now());
  }

  /** @param {(AbortSignal | undefined)[]} signals */
  pause(...signals) {
    return sleep(this.nextPause(), ...signals);
  }
}

module.exports = { now, after, sleep, timedOut, listenersOf, until, SilenceTimer, Backoff };
