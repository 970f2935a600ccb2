// Values, and their form in requests and responses. No integer is rounded, and nothing turns into `null` or `{}`.

"use strict";

const { randomUUID } = require("./builtins.js").crypto;
const { inspect, types } = require("./builtins.js").util;

/** @import * as api from "../index.js" */

/** More than the largest value in base64. */
const BODY_BYTES = 6 << 20;
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;
/** `JSON` cannot read or write a `bigint`, so one passes through it as a string that begins with this. */
const BIGINT = `bigint-${randomUUID()}:`;
const MARKED_BIGINT = new RegExp(`"${BIGINT}(-?\\d+)"`, "g");

const isInteger = (/** @type {string} */ token) => /^-?\d+$/.test(token);

/** @param {string} text @returns {any} */
function parse(text) {
  if (!/\d{16}/.test(text)) return JSON.parse(text);
  const marked = text.replace(STRING_OR_NUMBER, (token) =>
    isInteger(token) && !Number.isSafeInteger(Number(token)) ? `"${BIGINT}${token}"` : token,
  );
  return JSON.parse(marked, (_, value) =>
    typeof value === "string" && value.startsWith(BIGINT) ? BigInt(value.slice(BIGINT.length)) : value,
  );
}

/** One text for all spellings of a decimal number, without its sign. @param {string} number */
function canonical(number) {
  const [, whole, fraction = "", exponent = "0"] = /(\d+)(?:\.(\d+))?(?:e(.+))?/i.exec(number) ?? [];
  const digits = (whole + fraction).replace(/^0+/, "");
  return digits && `${digits.replace(/0+$/, "")}e${Number(exponent) - fraction.length + digits.length}`;
}

/** Like `parse`; the field `rounded` has a number that a `number` would change. @param {string} text */
function parseNotingLoss(text) {
  const decimals = (text.match(STRING_OR_NUMBER) ?? []).filter((token) => token[0] !== '"' && !isInteger(token));
  return { ...parse(text), rounded: decimals.find((token) => canonical(token) !== canonical(String(Number(token)))) };
}

/**
 * Whether JSON would drop the content of a value. It uses no `instanceof`, because Jest has its own built-in classes.
 * @param {any} value after its `toJSON` @param {unknown} original
 * @returns {boolean}
 */
function isLost(value, original) {
  if (ArrayBuffer.isView(original) || (value === null && types.isDate(original))) return true;
  if (typeof value === "number") return !Number.isFinite(value);
  if (typeof value !== "object") return typeof value === "function" || typeof value === "symbol";
  if (value === null || Array.isArray(value)) return false;
  if (types.isBoxedPrimitive(value)) return isLost(value.valueOf(), undefined);
  // these have their content elsewhere, even beside fields of their own
  if ([types.isMap, types.isSet, types.isNativeError, types.isPromise].some((is) => is(value))) return true;
  if (Object.keys(value).length) return false;
  // an instance of a class may have private fields, which nothing can see
  const prototype = Object.getPrototypeOf(value);
  if (prototype && Object.getPrototypeOf(prototype)) return true;
  return Object.prototype.toString.call(value) !== "[object Object]" || Symbol.iterator in value;
}

/** @param {object} fields */
function serialize(fields) {
  const text = JSON.stringify(fields, function (name, value) {
    const original = this[name];
    // an undefined property is absent, but in a list it would turn into null
    const isDropped = value === undefined && (Array.isArray(this) || (this === fields && name === "value"));
    if (isDropped || isLost(value, original)) {
      throw new TypeError(`JSON cannot hold ${inspect(original, { depth: -1 }).split("\n")[0]}`);
    }
    return typeof value === "bigint" ? BIGINT + value : value;
  });
  const body = text.replace(MARKED_BIGINT, "$1");
  if (Buffer.byteLength(body) <= BODY_BYTES) return body;
  throw new RangeError("the value is too large: nodes accept 1 MiB by default, and 4 MiB at most");
}

/** The fields of a request that hold this value. @param {unknown} value */
function encode(value) {
  if (value === undefined) throw new TypeError("a value must not be undefined; use null, or delete the key");
  if (types.isUint8Array(value)) return { value: { base64: Buffer.from(value).toString("base64") }, raw: true };
  return { value };
}

/** @param {any} version */
function decode({ value, raw }) {
  return raw === true ? Buffer.from(value.base64, "base64") : value;
}

/** @param {any} read @returns {api.Entry<any>} */
function entry(read) {
  // the first sibling is the value itself, and one without a value is a delete
  const others = /** @type {object[]} */ (read.siblings ?? []).slice(1);
  const siblings = others.filter((sibling) => "value" in sibling).map(decode);
  return { value: decode(read), context: read.context, siblings, ttl: read.ttl };
}

/** @param {{body: any}} written @returns {api.Receipt} */
function receipt({ body: { context, ttl, fence } }) {
  return { context, ttl, fence };
}

module.exports = { parse, parseNotingLoss, serialize, encode, decode, entry, receipt };
