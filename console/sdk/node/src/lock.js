// A lock that is held: its renewals, its block and its release. `LockState` decides what each event means.
// `held` asks with the current time, so a blocked event loop cannot hide a loss.

"use strict";

const { setTimeout: pause } = require("./builtins.js").timers;
const { inspect } = require("./builtins.js").util;
const { died, LockLostError, ringError } = require("./errors.js");
const keys = require("./keys.js");
const { LockState, LOSSES, RENEWED, WORKING } = require("./ownership.js");
const { after, Backoff, now, sleep } = require("./time.js");

/** @import * as api from "../index.js" */
/** @import { Claim } from "./claim.js" */
/** @import { LockEvent } from "./ownership.js" */
/** @import { Response } from "./transport.js" */

/** How long `close` waits for a block. It may run inside that block, which then cannot end before it. */
const GRACE = 1;

/** @implements {api.Lock} */
class Lock {
  #claim;
  #context;
  #state;
  #work = new AbortController();
  #renewals = new AbortController();
  /** @type {NodeJS.Timeout | undefined} */
  #timer;
  /** Only this timer keeps the process running, so that work which never ends cannot do so after `close`. */
  #keepAlive = setInterval(() => {}, 2 ** 30);
  /** Of the last renewal. @type {unknown} */
  #failure;
  /** @type {LockLostError | undefined} */
  #loss;
  /** @type {Promise<void> | undefined} */
  #released;
  signal = this.#work.signal;

  /**
   * If it fails, its attempts are withdrawn in the background, and `close` waits for that.
   * @param {Claim} claim @param {number} timeout @param {AbortSignal} [signal]
   */
  static acquire(claim, timeout, signal) {
    const { closers, closed } = claim.nodes;
    const acquired = claim.acquire(timeout, signal).then((granted) => {
      closed.throwIfAborted();
      return new Lock(claim, granted);
    });
    const ended = acquired.catch(() => claim.withdraw()).finally(() => closers.delete(closer));
    const closer = () => ended;
    closers.add(closer);
    return acquired;
  }

  /** @template T @param {Lock} lock @param {(lock: api.Lock) => T | Promise<T>} work */
  static async run(lock, work) {
    let result;
    try {
      if (lock.#apply("enter") !== "in block") throw lock.#loss ?? lock.#claim.nodes.closed.reason;
      result = await work(lock);
    } catch (/** @type {any} */ error) {
      // Node.js wraps the signal's reason in an `AbortError`
      throw error?.name === "AbortError" && error.cause instanceof LockLostError ? error.cause : error;
    } finally {
      await lock.release();
    }
    if (lock.#loss) throw lock.#loss;
    return result;
  }

  /** @param {Claim} claim @param {Response} granted */
  constructor(claim, granted) {
    this.fence = /** @type {number} */ (granted.body.fence);
    this.#claim = claim;
    this.#context = /** @type {string} */ (granted.body.context);
    this.#state = new LockState(claim.ttl, granted.sent);
    claim.nodes.closers.add(this.#stop);
    this.#watchClock();
    this.#keepRenewing().catch((error) => {
      if (this.#renewals.signal.aborted) return;
      this.#failure = died(`lock ${inspect(claim.key)}`, error);
      this.#apply("crash");
    });
  }

  // this and `release` are bound, so that they survive `({ held, release }) => …`
  held = () => WORKING.includes(this.#apply());

  release = () => {
    // first, because a listener of `signal` may call this again
    this.#apply("release");
    return (this.#released ??= this.#release());
  };

  /** Returns the phase after the event, and ends what does not belong to it. @param {LockEvent} [event] */
  #apply(event) {
    if (event) this.#state.apply(event, now());
    const phase = this.#state.phase(now());
    if (LOSSES[phase]) {
      this.#claim.endTurn();
      const cause = this.#failure ? { cause: this.#failure } : {};
      this.#loss ??= new LockLostError(`the lock ${inspect(this.#claim.key)} was lost: ${LOSSES[phase]}`, cause);
    }
    if (!RENEWED.includes(phase)) {
      clearTimeout(this.#timer);
      this.#renewals.abort();
      process.off("beforeExit", this.release);
    }
    if (!WORKING.includes(phase)) {
      clearInterval(this.#keepAlive);
      this.#work.abort(this.#loss);
    }
    return phase;
  }

  #isRenewed() {
    return RENEWED.includes(this.#apply());
  }

  #watchClock() {
    if (this.#isRenewed()) this.#timer = after(this.#state.deadline - now(), () => this.#watchClock()).unref();
  }

  async #keepRenewing() {
    const { signal } = this.#renewals;
    let backoff = new Backoff();
    while (this.#isRenewed()) {
      const due = this.#state.renewed + this.#claim.ttl / 6 - now();
      await pause(Math.min(Math.max(due * 1000, 0), 2 ** 30), undefined, { signal, ref: false });
      try {
        if (this.#isRenewed() && (await this.#renew())) {
          [backoff, this.#failure] = [new Backoff(), undefined];
          continue;
        }
      } catch (error) {
        // even a rejected token may pass, so only the clock decides
        this.#failure = ringError(error);
      }
      await backoff.pause(signal);
    }
  }

  async #renew() {
    const claim = this.#claim;
    const caller = /** @type {const} */ ({ signal: this.#renewals.signal, background: "heartbeat" });
    const request = keys.renew(claim.key, claim.ttl, { ifMatch: this.#context });
    try {
      const { sent } = await claim.send(request, caller, this.#state.deadline - now());
      this.#state.renew(sent, now());
      return true;
    } catch (thrown) {
      const error = ringError(thrown);
      if (!keys.isGone(error)) throw error;
      // the context can change while the claim stays
      const found = error.code === "PRECONDITION_FAILED" ? await claim.read(caller) : undefined;
      if (found?.isOwn) this.#context = found.context;
      else this.#apply("replaced");
      return false;
    }
  }

  #stop = async () => {
    // the renewals end with the block, or at a loss
    const blockEnds = (/** @type {number} */ patience) => sleep(patience, this.#renewals.signal).catch(() => {});
    if (this.#apply("close") === "stopping") {
      // Errors wait only half as long, because the block itself may be waiting for one.
      this.#claim.nodes.awaitBeforeErrors(blockEnds(GRACE / 2).then(() => this.#released?.catch(() => {})));
      await blockEnds(GRACE);
    }
    if (!this.#isRenewed()) await this.release();
    // with an empty event loop, the work cannot continue
    else process.once("beforeExit", this.release);
  };

  async #release() {
    try {
      const claim = this.#claim;
      if (!(await claim.release(claim.nodes.releaser(), this.#context))) this.#apply("missing at release");
    } finally {
      this.#claim.endTurn();
      this.#claim.nodes.closers.delete(this.#stop);
    }
  }
}

module.exports = { Lock };
