// Why a call failed, and whether its write may be stored.

"use strict";

/** @import * as api from "../index.js" */

const MAY_TAKE_EFFECT = "; the write may still take effect";

/** @implements {api.RingError} */
class RingError extends Error {
  /** @type {api.Outcome} */
  outcome = "none";
  /** @type {string | undefined} */
  code;
  /** @type {number | undefined} */
  status;
  /** @type {string | undefined} */
  requestId;
  /** @type {Record<string, any> | undefined} */
  details;
  temporary = false;

  /** @override */
  get name() {
    return this.constructor.name;
  }
}

class UnknownOutcomeError extends RingError {}
class ClosedError extends RingError {}
class LockHeldError extends RingError {}
class LockLostError extends RingError {}

/**
 * What the choice of the next node needs beyond the public fields.
 * `isRejection`: the node refused the token, or the client refused the node's certificate.
 * @type {WeakMap<RingError, {retryAfter?: number, isTimeout?: boolean, isRejection?: boolean}>}
 */
const hints = new WeakMap();

/** @param {RingError} error @param {api.Outcome} outcome */
const withOutcome = (error, outcome) => (outcome === error.outcome ? error : restated(error, outcome));

/** A copy with another outcome. @param {RingError} error @param {api.Outcome} outcome */
function restated(error, outcome, introduction = "") {
  const message = introduction + error.message.replace(MAY_TAKE_EFFECT, "");
  const cause = "cause" in error ? { cause: error.cause } : {};
  const changed =
    outcome === "unknown" ? new UnknownOutcomeError(message + MAY_TAKE_EFFECT, cause) : new RingError(message, cause);
  hints.set(changed, hints.get(error) ?? {});
  return Object.assign(changed, error, { outcome });
}

/** @param {string} address @param {NodeJS.ErrnoException} cause */
function unreachable(address, cause) {
  const error = new RingError(`${address}: ${cause.message || cause.code}`, { cause });
  error.temporary = true;
  hints.set(error, { isTimeout: cause.code === "ETIMEDOUT" });
  return error;
}

/** @param {string} message */
const timeoutError = (message) => Object.assign(new RingError(message), { temporary: true });

/**
 * Warns of the end of a background task, and returns the error for its map, lock or registration.
 * @param {string} name @param {unknown} cause
 */
function died(name, cause) {
  const error = new RingError(`the task of the ${name} has died: ${String(cause)}`, { cause });
  warn(error.message);
  return error;
}

/**
 * The error for a response that is no result, and its outcome if the request was a write.
 * @param {string} address @param {number} status @param {string} body
 * @returns {[RingError, api.Outcome]}
 */
function ofResponse(address, status, body, retryAfter = 0) {
  let fields;
  try {
    fields = JSON.parse(body);
  } catch {
    // the page of a proxy
  }
  let error, outcome;
  if (typeof fields?.code === "string" && "error" in fields) {
    error = new RingError(`${address}: ${fields.error}`);
    Object.assign(error, { code: fields.code, requestId: fields.request_id, details: fields.details });
    const stated = fields.details?.outcome ?? (fields.code === "INTERNAL" ? "unknown" : "none");
    outcome = stated === "none" || stated === "stored" ? stated : "unknown";
  } else {
    error = new RingError(`${address}: HTTP ${status} is not the response of a ringd node`);
    outcome = status >= 400 && status < 500 ? "none" : "unknown";
  }
  error.status = status;
  error.temporary = (status === 408 || status === 429 || status >= 500) && error.code !== "READ_ONLY";
  hints.set(error, { retryAfter, isRejection: status === 401 || status === 403 });
  return [error, outcome];
}

/**
 * Throws anything but a `RingError` again, such as the reason of an abort.
 * @param {unknown} error
 */
function ringError(error) {
  if (error instanceof RingError) return error;
  throw error;
}

/** For a failure in the background. @param {string} message */
function warn(message) {
  process.emitWarning(message, "RingmasterWarning");
}

module.exports = {
  RingError,
  UnknownOutcomeError,
  ClosedError,
  LockHeldError,
  LockLostError,
  hints,
  withOutcome,
  restated,
  unreachable,
  timeoutError,
  died,
  ofResponse,
  ringError,
  warn,
};
