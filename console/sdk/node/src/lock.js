// A lock that is held: its renewals, and the moment at which it counts as lost.
// `held` computes that moment from the clock, so a blocked event loop cannot hide a loss.

"use strict";

const { inspect } = require("./builtins.js").util;
const { LockLostError, ringError, warn } = require("./errors.js");
const keys = require("./keys.js");
const { after, Backoff, now, sleep } = require("./time.js");

/** @import * as api from "../index.js" */
/** @import { Claim } from "./claim.js" */
/** @import { Response } from "./transport.js" */

/** @implements {api.Lock} */
class Lock {
  #claim;
  #context;
  /** When the last acknowledged request was sent. */
  #renewed;
  #ended = new AbortController();
  /** @type {NodeJS.Timeout | undefined} */
  #timer;
  /** Of the last renewal. @type {unknown} */
  #failure;
  /** @type {Promise<void> | undefined} */
  #released;
  signal = this.#ended.signal;

  /** @param {Claim} claim @param {Response} granted */
  constructor(claim, granted) {
    this.fence = /** @type {number} */ (granted.body.fence);
    this.#claim = claim;
    this.#context = /** @type {string} */ (granted.body.context);
    this.#renewed = granted.sent;
    claim.nodes.closers.add(this.release);
    this.signal.addEventListener("abort", () => clearTimeout(this.#timer));
    this.#watchClock();
    this.#keepRenewing().catch((error) => {
      if (!this.signal.aborted) throw error;
    });
  }

  // this and `release` are bound, so that they survive `({ held, release }) => …`
  held = () => {
    if (!this.signal.aborted && this.#timeToLoss() <= 0) {
      this.#lose("no renewal was acknowledged for two thirds of its TTL");
    }
    return !this.signal.aborted;
  };

  release = () => (this.#released ??= this.#release());

  #timeToLoss() {
    return this.#renewed + (this.#claim.ttl * 2) / 3 - now();
  }

  /** @param {string} why */
  #lose(why) {
    const cause = this.#failure ? { cause: this.#failure } : {};
    this.#ended.abort(new LockLostError(`the lock ${inspect(this.#claim.key)} was lost: ${why}`, cause));
  }

  #watchClock() {
    if (this.held()) this.#timer = after(this.#timeToLoss(), () => this.#watchClock());
  }

  async #keepRenewing() {
    let backoff = new Backoff();
    while (this.held()) {
      await sleep(this.#renewed + this.#claim.ttl / 6 - now(), this.signal);
      try {
        if (this.held() && (await this.#renew())) {
          [backoff, this.#failure] = [new Backoff(), undefined];
          continue;
        }
      } catch (error) {
        // even a rejected token may pass, so only the clock decides
        this.#failure = ringError(error);
      }
      await backoff.pause(this.signal);
    }
  }

  async #renew() {
    const claim = this.#claim;
    const request = keys.renew(claim.key, claim.ttl, { ifMatch: this.#context });
    try {
      const { sent } = await claim.send(request, this.signal, this.#timeToLoss());
      if (this.held()) this.#renewed = sent;
      return true;
    } catch (thrown) {
      const error = ringError(thrown);
      if (!keys.isGone(error)) throw error;
      // the context can change while the claim stays
      const state = error.code === "PRECONDITION_FAILED" ? await claim.read(this.signal) : undefined;
      if (state?.isOwn) this.#context = state.context;
      else if (this.held()) this.#lose("another client has deleted or replaced it");
      return false;
    }
  }

  async #release() {
    const claim = this.#claim;
    if (this.held()) this.#ended.abort();
    try {
      await claim.release(this.#context);
    } catch (error) {
      warn(`cannot release the lock ${inspect(claim.key)}: ${ringError(error).message}; it expires with its TTL`);
    } finally {
      claim.nodes.closers.delete(this.release);
    }
  }
}

module.exports = { Lock };
