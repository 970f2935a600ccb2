// Turns the events of a watch into the states of a live map. It has no timer, clock or I/O.
// A state changes only at `synced`, so readers never see a part of a reset.

"use strict";

/** @import * as api from "../index.js" */

class MapState {
  /** For lookups; a reader that keeps it or iterates over it calls `snapshot`. @type {Map<string, any>} */
  entries = new Map();
  /** Whether a reader has the entries, so that the next change has to copy them. */
  #isShared = false;
  /** The entries have every write up to this moment. */
  completeAt = -Infinity;
  #linger;
  /** Since the last `synced`; `undefined` if the key is gone. @type {Map<string, unknown>} */
  #changes = new Map();
  /**
   * For each key that lingers: the seconds left, and the moment from which its absence counts next.
   * @type {Map<string, {left: number, since: number}>}
   */
  #absent = new Map();
  #hasGap = false;

  /** @param {number} linger */
  constructor(linger) {
    this.#linger = linger;
  }

  /** @returns {ReadonlyMap<string, any>} */
  snapshot() {
    this.#isShared = true;
    return this.entries;
  }

  #writable() {
    if (this.#isShared) [this.entries, this.#isShared] = [new Map(this.entries), false];
    return this.entries;
  }

  /** @param {api.WatchEvent} event @param {number} now */
  apply(event, now) {
    if (event.type === "synced") {
      this.#publish(now, now - event.age);
    } else if (event.type === "stale") {
      this.#hasGap = true;
    } else if (event.type === "reset") {
      this.#changes = new Map(Array.from(this.entries.keys(), (key) => [key, undefined]));
      this.#hasGap = true;
    } else {
      this.#changes.set(event.key, event.type === "put" ? event.value : undefined);
    }
  }

  /** @param {number} now @param {number} completeAt */
  #publish(now, completeAt) {
    for (const absence of this.#absent.values()) {
      // only time that the node confirms counts, so the count pauses in an outage, and then continues
      const confirmed = this.#hasGap ? 0 : Math.max(completeAt - absence.since, 0);
      absence.left -= confirmed;
      absence.since = this.#hasGap ? now : absence.since + confirmed;
    }
    for (const [key, value] of this.#changes) {
      if (value !== undefined) {
        this.#writable().set(key, value);
        this.#absent.delete(key);
      } else if (this.entries.has(key) && !this.#absent.has(key)) {
        this.#absent.set(key, { left: this.#linger, since: now });
      }
    }
    for (const [key, { left }] of this.#absent) {
      if (left > 0) continue;
      this.#writable().delete(key);
      this.#absent.delete(key);
    }
    this.completeAt = completeAt;
    this.#changes.clear();
    this.#hasGap = false;
  }
}

module.exports = { MapState };
