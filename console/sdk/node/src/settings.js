// The settings of a client: checked once, with defaults from the console's environment variables.

"use strict";

const { readFileSync } = require("./builtins.js").fs;
const { inspect } = require("./builtins.js").util;
const { CaFile } = require("./trust.js");

/** @import * as api from "../index.js" */
/** @typedef {{host: string, port: number, path: string, address: string, isHttps: boolean}} Endpoint */

const VERSION = "0.11.0";

const DEMO_ENDPOINTS = "localhost:8081,localhost:8082,localhost:8083";
const ENDPOINT = /^(?:(https?):\/\/)?([\w.-]+|\[[\da-fA-F:.]+\])(?::(\d{1,5}))?((?:\/[\w.~-]+)*)\/?$/;

/** @param {string} name @param {unknown} value */
function seconds(name, value, least = 0) {
  if (typeof value !== "number") throw new TypeError(`${name} must be a number of seconds, not ${inspect(value)}`);
  if (!(Number.isFinite(value) && value >= least)) {
    throw new RangeError(`${name} must be finite and at least ${least} s, not ${value}`);
  }
  return value;
}

/**
 * A misspelt condition must not turn into a plain write.
 * @param {object} options @param {string[]} names
 */
function checkOptions(options, ...names) {
  if (typeof options !== "object" || !options) {
    throw new TypeError(`expected options such as { ${names[0]} }, not ${inspect(options)}`);
  }
  const unknown = Object.keys(options).find((name) => !names.includes(name));
  if (unknown) throw new TypeError(`unknown option "${unknown}"; the options are ${names.join(", ")}`);
}

/** @param {string} text @returns {Endpoint} */
function parseEndpoint(text) {
  const [, scheme, name = "", given, path = ""] = ENDPOINT.exec(String(text).trim()) ?? [];
  const isPort = !scheme && !given && /^\d+$/.test(name);
  const host = isPort ? "localhost" : name;
  const port = Number(isPort ? name : (given ?? (scheme && (scheme === "https" ? 443 : 80))));
  if (!(port > 0 && port < 65536) || path.includes("/api/v1")) {
    throw new TypeError(`invalid endpoint ${inspect(text)}; write host:port, for example localhost:8081`);
  }
  const address = `${host}:${port}${path}`;
  return { host: host.replace(/[[\]]/g, ""), port, path, address, isHttps: scheme === "https" };
}

/** @param {string} text @param {string} source */
function checkToken(text, source) {
  const token = text.trim();
  if (/^[!-~]+$/.test(token)) return token;
  throw new TypeError(`${source} must have one token, as \`ringmaster token create\` prints it, and nothing else`);
}

class Settings {
  #tokenFile;

  /** @param {string | readonly string[] | undefined} endpoints @param {api.ClientOptions} options */
  constructor(endpoints, options) {
    const { env } = process;
    checkOptions(options, "caFile", "serverName", "token", "tokenFile", "timeout", "retryFor");
    const given = endpoints ?? (env.RINGMASTER_ENDPOINTS || DEMO_ENDPOINTS);
    const texts = typeof given === "string" ? given.split(",") : given;
    if (!Array.isArray(texts) || !texts.length) {
      throw new TypeError("a client needs a list of endpoints, or undefined, before its options");
    }
    this.endpoints = texts.map(parseEndpoint);
    this.timeout = seconds("timeout", options.timeout ?? 15, 0.001);
    this.retryFor = seconds("retryFor", options.retryFor ?? 10);

    const caFile = options.caFile || env.RINGMASTER_CA_FILE;
    const usesTls = caFile || this.endpoints.some((endpoint) => endpoint.isHttps);
    const trusted = caFile ? new CaFile(caFile) : undefined;
    this.tls = usesTls ? { caFile: trusted, serverName: options.serverName } : undefined;

    if (options.token === undefined) {
      this.#tokenFile = options.tokenFile || env.RINGMASTER_TOKEN_FILE;
      this.token = this.#readToken();
    } else if (options.tokenFile) {
      throw new TypeError("set either token or tokenFile");
    } else {
      this.token = checkToken(options.token, "token");
    }
    if (this.token && !this.tls) {
      throw new TypeError("a token is only sent over TLS; set caFile, or use https:// endpoints");
    }
  }

  #readToken() {
    const file = this.#tokenFile;
    return file ? checkToken(readFileSync(file, "utf8"), `the token file ${file}`) : undefined;
  }

  /** Reads the token file again, and returns whether it has another token. @param {string | undefined} rejected */
  replaceToken(rejected) {
    try {
      this.token = this.#readToken() ?? this.token;
    } catch {
      // the file may be half written
    }
    return this.token !== rejected;
  }
}

module.exports = { VERSION, seconds, checkOptions, Settings };
