// The key of a lock, as `docs/using/locks.md` specifies it: what its values mean, how it is acquired and freed.

"use strict";

const { randomBytes } = require("./builtins.js").crypto;
const { basename } = require("./builtins.js").path;
const { inspect } = require("./builtins.js").util;
const { LockHeldError, RingError, ringError, timeoutError, warn, withOutcome } = require("./errors.js");
const keys = require("./keys.js");
const { Backoff, now, sleep, until } = require("./time.js");

/** @import { CallOptions, Nodes } from "./failover.js" */
/** @import { Caller, Request } from "./transport.js" */
/** @typedef {{context: string, blockers: any[], isOwn: boolean, ttl?: number}} State */

/** A waiter notices within this time that its node is paused. */
const LONGEST_WAIT = 5;
/** An attempt that is running when the timeout ends gets this much more. */
const GRACE = 1;
const PAUSE_MIN = 0.02;
/** After its callers have passed a lock on for `RUN`, a client leaves it to other processes for `YIELD`. */
const [RUN, YIELD] = [1, 0.15];
const CLAIM_FIELDS = ["holder", "pid", "command", "since", "id"];

/** @param {any} value */
const idOf = (value) => (CLAIM_FIELDS.every((field) => value?.[field] !== undefined) ? String(value.id) : undefined);

/** @param {any} value */
const isRelease = (value) => Array.isArray(value?.released_locks) && Object.keys(value).length === 1;

/** One acquisition of a lock. Its random ID shows after an unknown outcome whether it has won. */
class Claim {
  #id = randomBytes(8).toString("hex");
  #holder;
  /** The free version that an attempt has named, while it may have won or may still win. @type {string | undefined} */
  #named;
  /** Ends its turn among the client's callers of this lock. */
  endTurn = () => {};

  /** @param {Nodes} nodes @param {string} key @param {number} ttl @param {string} holder */
  constructor(nodes, key, ttl, holder) {
    this.nodes = nodes;
    this.key = key;
    this.ttl = ttl;
    this.#holder = holder;
  }

  /**
   * Leaves time for another node within the TTL, if one is silent.
   * @param {Request} request @param {Caller} caller
   */
  send(request, caller, retryFor = this.nodes.settings.retryFor) {
    const backoff = new Backoff(retryFor, 0.02, Math.min(1, this.ttl / 12));
    return this.nodes.call(request, { ...caller, backoff, timeout: this.ttl / 3 });
  }

  /**
   * `blockers` are the values that keep the lock from being free.
   * @param {CallOptions} caller @returns {Promise<State>}
   */
  async read(caller) {
    const found = await keys.read(this.nodes, keys.get(this.key), caller);
    const versions = /** @type {any[]} */ (found.siblings ?? [found]);
    const values = versions.filter((version) => "value" in version).map((version) => version.value);
    const released = values.filter(isRelease).flatMap((value) => value.released_locks.map(String));
    let blockers = values.filter((value) => !isRelease(value) && !released.includes(idOf(value)));
    // a delete that has won over a claim does not stop its holder
    if (!("value" in found)) blockers = blockers.filter(idOf);
    const isOwn = "value" in found && blockers.length > 0 && blockers.every((value) => idOf(value) === this.#id);
    if (!isOwn && found.context !== this.#named) this.#named = undefined;
    return { context: found.context, blockers, isOwn, ttl: found.ttl };
  }

  /**
   * The response that has granted the lock, to a request sent less than a third of the TTL ago.
   * @param {number} timeout @param {AbortSignal} [signal]
   */
  async acquire(timeout, signal) {
    const { nodes } = this;
    const [deadline, signals] = [now() + timeout, [signal, nodes.closed]];
    // a timeout of 0 is no wait, so the attempt has the time of any other call
    const limit = timeout ? deadline + GRACE : Infinity;
    const silence = `cannot acquire the lock ${inspect(this.key)}: no node has responded in time`;
    const silent = () => withOutcome(timeoutError(silence), this.#named ? "unknown" : "none");
    try {
      await this.#takeTurn(deadline, signals);
      return await until(limit, silent, signals, (limited) => this.#compete(deadline, timeout > 0, limited));
    } catch (error) {
      await nodes.released();
      throw error;
    }
  }

  /** @param {number} deadline @param {(AbortSignal | undefined)[]} signals */
  async #takeTurn(deadline, signals) {
    keys.encodeKey(this.key);
    const queue = this.nodes.lockTurns.of(this.key);
    const reason = `the lock ${inspect(this.key)} is held or awaited by an earlier caller of this client`;
    const join = () => until(deadline, () => new LockHeldError(reason), signals, (signal) => queue.join(signal));
    this.endTurn = queue.tryJoin() ?? (await join());
    // a waiter in another process learns of each release too late to win against the next caller here
    if (now() - queue.busySince >= RUN) {
      await sleep(Math.min(YIELD, deadline - now()), ...signals);
      queue.busySince = now();
    }
  }

  /** @param {number} deadline @param {boolean} waits @param {AbortSignal} signal */
  async #compete(deadline, waits, signal) {
    const { retryFor } = this.nodes.settings;
    const retryUntil = waits ? deadline : now() + retryFor;
    const timeForRetries = () => Math.min(retryFor, retryUntil - now());
    let [pauses, hasWarned] = [new Backoff(), false];
    /** The first unknown outcome since the lock was last seen with another holder. @type {RingError | undefined} */
    let unknown;
    for (;;) {
      try {
        const state = await this.read({ signal, backoff: new Backoff(timeForRetries()) });
        if (state.blockers.length && !state.isOwn) {
          [unknown, pauses, hasWarned] = [undefined, new Backoff(), false];
          await this.#wait(state, deadline, signal);
          continue;
        }
        const granted = await this.#attempt(state, signal, timeForRetries());
        if (now() - granted.sent < this.ttl / 3) return granted;
      } catch (thrown) {
        signal.throwIfAborted();
        const error = ringError(thrown);
        if (error.outcome !== "none" && !unknown) {
          // the next read shows whether it has won
          unknown = error;
        } else if (!keys.isGone(error)) {
          const mayPass = error.temporary || error.outcome !== "none" || (error.code === "READ_ONLY" && waits);
          if (!mayPass || now() >= retryUntil) throw unknown ?? error;
          if (!hasWarned) warn(`cannot acquire the lock ${inspect(this.key)}: ${error.message}; retrying`);
          hasWarned = true;
        }
      }
      await sleep(Math.min(pauses.nextPause(), Math.max(retryUntil - now(), PAUSE_MIN)), signal);
    }
  }

  /** @param {State} state @param {AbortSignal} signal @param {number} retryFor */
  async #attempt(state, signal, retryFor) {
    const before = this.#named;
    this.#named ??= state.context;
    try {
      return await this.send(this.#requestFor(state), { signal }, retryFor);
    } catch (error) {
      // a write in flight fails with an unknown outcome, also after an abort
      if (!(error instanceof RingError) || error.outcome === "none") this.#named = before;
      throw error;
    }
  }

  /** @param {State} state */
  #requestFor({ isOwn, context }) {
    if (isOwn) return keys.renew(this.key, this.ttl, { ifMatch: context });
    const claim = {
      holder: this.#holder,
      pid: process.pid,
      // the arguments may be secret
      command: basename(process.argv[1] ?? process.argv0),
      since: new Date().toISOString().replace(/\.\d+/, ""),
      id: this.#id,
    };
    return keys.put(this.key, claim, { ttl: this.ttl, ifMatch: context });
  }

  /**
   * Returns when the key may have changed, and at the latest when its value is due to expire.
   * @param {State} state @param {number} deadline @param {AbortSignal} signal
   */
  async #wait(state, deadline, signal) {
    const began = now();
    if (began >= deadline) {
      const value = state.blockers.at(-1);
      const holder = idOf(value) ? `${value.holder} (pid ${value.pid})` : "a value that is no claim";
      throw new LockHeldError(`the lock ${inspect(this.key)} is held by ${holder}`);
    }
    const left = deadline - began;
    // if the node hangs, the other half is left for the next one
    const limit = Math.min(left, Math.max(left / 2, 1), Math.max(state.ttl ?? Infinity, 0.05), LONGEST_WAIT);
    const context = await this.nodes.sendOnce(keys.wait(this.key, state.context, Math.ceil(limit)), limit, signal).then(
      (response) => response.body.context,
      (error) => (ringError(error).code === "KEY_NOT_FOUND" ? error.details.context : state.context),
    );
    // a node that drains or fails responds early
    if (context === state.context) await sleep(began + Math.min(limit, 1) - now(), signal);
  }

  /** Undoes the attempts of an acquisition that has failed. */
  async withdraw() {
    this.endTurn();
    if (!this.#named) return;
    const caller = this.nodes.releaser();
    const release = (/** @type {AbortSignal} */ signal) => this.release({ ...caller, signal });
    await until(now() + this.nodes.cleanupTime, () => timeoutError("timed out"), [caller.signal], release);
  }

  /**
   * Deletes the claim, or the free version on which it could still win. Its condition makes a repeat safe.
   * Resolves to false if another client had removed the claim. A failure is a warning.
   * @param {Caller} caller @param {string} [context]
   */
  async release(caller, context) {
    const backoff = new Backoff(this.nodes.settings.retryFor);
    let mayBeDeleted = false;
    try {
      for (context ??= await this.#ownVersion(caller); context; ) {
        try {
          await this.send(keys.remove(this.key, { ifMatch: context }), caller);
          return true;
        } catch (thrown) {
          const error = ringError(thrown);
          if (error.outcome === "none" && !keys.isGone(error)) throw error;
          mayBeDeleted ||= error.outcome !== "none";
          const current = await this.#ownVersion(caller);
          if (current === context && backoff.isOver()) throw error;
          context = current;
        }
        if (context) await backoff.pause(caller.signal);
      }
      return mayBeDeleted;
    } catch (error) {
      warn(`cannot release the lock ${inspect(this.key)}: ${ringError(error).message}; it expires with its TTL`);
      return true;
    }
  }

  /** @param {Caller} caller */
  async #ownVersion(caller) {
    const { isOwn, context } = await this.read(caller);
    return isOwn || context === this.#named ? context : undefined;
  }
}

module.exports = { Claim };
