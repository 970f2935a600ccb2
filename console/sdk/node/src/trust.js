// The CAs that a client trusts. Each new connection gets those that its CA file has at that moment.

"use strict";

const { readFileSync, statSync } = require("./builtins.js").fs;
const { Agent } = require("./builtins.js").https;
const { resolve } = require("./builtins.js").path;
const { createSecureContext } = require("./builtins.js").tls;

const CERTIFICATE = /-----BEGIN (TRUSTED |)CERTIFICATE-----[\sA-Za-z0-9+/=]+-----END \1CERTIFICATE-----/g;

class CaFile {
  #path;
  #text;
  #context;

  /** @param {string} path */
  constructor(path) {
    this.#path = typeof path === "string" ? resolve(path) : path;
    this.#text = readFileSync(path, "latin1");
    this.#context = this.#trusting(this.#text);
  }

  /** As in the console, each certificate is a trust anchor, and the text around them does not matter. */
  #trusting(/** @type {string} */ text) {
    const ca = text.match(CERTIFICATE);
    if (!ca) throw new TypeError(`the CA file ${this.#path} has no certificate in PEM`);
    return createSecureContext({ ca, allowPartialTrustChain: true });
  }

  context() {
    try {
      const text = statSync(this.#path).isFile() ? readFileSync(this.#path, "latin1") : this.#text;
      if (text !== this.#text) [this.#context, this.#text] = [this.#trusting(text), text];
    } catch {
      // the file may be half written
    }
    return this.#context;
  }
}

/** @typedef {{caFile?: CaFile, serverName?: string}} Tls without a file, it trusts the CAs of Node.js */

class TlsAgent extends Agent {
  #caFile;

  /** @param {import("node:http").AgentOptions} pool @param {Tls} tls */
  constructor(pool, { caFile, serverName }) {
    super({ ...pool, servername: serverName });
    this.#caFile = caFile;
  }

  /** @override @type {Agent["createConnection"]} */
  createConnection(options, callback) {
    const trusting = { ...options, secureContext: this.#caFile?.context() };
    return super.createConnection(trusting, callback);
  }
}

module.exports = { CaFile, TlsAgent };
