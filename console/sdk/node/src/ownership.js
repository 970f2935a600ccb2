// Decides whether a lock is held, and what a registration may write or delete. It has no timer, clock or I/O.

"use strict";

const { isDeepStrictEqual } = require("./builtins.js").util;

/** @typedef {"held" | "in block" | "stopping" | "released" | "closed" | "expired" | "taken" | "abandoned"} Phase */
/** @typedef {"enter" | "close" | "release" | "deadline" | "replaced" | "missing at release" | "crash"} LockEvent */

const ENDS = /** @type {const} */ ({ release: "released", deadline: "expired", replaced: "taken", crash: "abandoned" });
/** @type {Partial<Record<Phase, Partial<Record<LockEvent, Phase>>>>} */
const NEXT = {
  held: { ...ENDS, enter: "in block", close: "closed" },
  // a release at `close` would let a rival in while the block still works
  "in block": { ...ENDS, close: "stopping" },
  stopping: ENDS,
  released: { "missing at release": "taken" },
};

/** The phases in which `held()` is true. */
const WORKING = ["held", "in block"];
const RENEWED = [...WORKING, "stopping"];
/** @type {Partial<Record<Phase, string>>} */
const LOSSES = {
  expired: "no renewal was acknowledged for two thirds of its TTL",
  taken: "another client has deleted or replaced it",
  abandoned: "the task that renews it has died",
};

class LockState {
  /** @type {Phase} */
  #phase = "held";
  #ttl;

  /** @param {number} ttl @param {number} sent */
  constructor(ttl, sent) {
    this.#ttl = ttl;
    /** When the last acknowledged request was sent. */
    this.renewed = sent;
  }

  get deadline() {
    return this.renewed + (this.#ttl * 2) / 3;
  }

  /** @param {number} now */
  phase(now) {
    if (now >= this.deadline) this.#step("deadline");
    return this.#phase;
  }

  /** @param {LockEvent} event @param {number} now */
  apply(event, now) {
    this.phase(now);
    // it may have expired during a slow release
    if (event !== "missing at release" || now < this.renewed + this.#ttl) this.#step(event);
  }

  /** @param {number} sent @param {number} now */
  renew(sent, now) {
    if (RENEWED.includes(this.phase(now))) this.renewed = sent;
  }

  /** @param {LockEvent} event */
  #step(event) {
    this.#phase = NEXT[this.#phase]?.[event] ?? this.#phase;
  }
}

/** Only an acknowledged write makes an owner. An equal value may be a successor's, so it is renewed as a guest. */
class RegistrationState {
  /** @param {unknown} value @param {string} context */
  constructor(value, context) {
    this.value = value;
    /** The version that heartbeats renew. */
    this.renewed = context;
    /** The only version that `close` may delete. */
    this.written = context;
  }

  /** What a heartbeat does with the value that it finds in place of the renewed version. @param {unknown} found */
  step(found) {
    if (found === undefined) return "write";
    return isDeepStrictEqual(found, this.value) ? "renew" : "fail";
  }

  /** @param {"write" | "renew"} step @param {string} context */
  acknowledge(step, context) {
    this.renewed = context;
    if (step === "write") this.written = context;
  }
}

module.exports = { LockState, LOSSES, RegistrationState, RENEWED, WORKING };
