// Remembers at which endpoint the requests of a client begin, and since when each node has been silent.
// Silence is a fact about a node. It begins with the first request after the node's last response, and continues when
// the application aborts that request.

"use strict";

const { now } = require("./time.js");
const { FRESH } = require("./transport.js");

/** @import { Endpoint } from "./settings.js" */
/** @import { Transport } from "./transport.js" */

/** After this time without a response, requests go to the next node. */
const SILENCE = 1;

class Choice {
  #endpoints;
  #transport;
  /** The endpoint at which requests begin, and when it last responded. */
  #first = 0;
  #responded = -Infinity;
  /** @type {Map<Endpoint, number>} */
  #silentSince = new Map();

  /** @param {Endpoint[]} endpoints @param {Transport} transport */
  constructor(endpoints, transport) {
    this.#endpoints = endpoints;
    this.#transport = transport;
  }

  get first() {
    return this.#endpoints[this.#first];
  }

  inOrder() {
    if (now() - (this.#silentSince.get(this.first) ?? Infinity) >= SILENCE) this.suspect(this.first);
    return [...this.#endpoints.slice(this.#first), ...this.#endpoints.slice(0, this.#first)];
  }

  /** @param {Endpoint} endpoint */
  hasJustResponded(endpoint) {
    return this.first === endpoint && now() - this.#responded <= FRESH;
  }

  /** @param {Endpoint} endpoint */
  noteRequest(endpoint) {
    if (!this.#silentSince.has(endpoint)) this.#silentSince.set(endpoint, now());
  }

  /** @param {Endpoint} endpoint */
  noteResponse(endpoint) {
    this.#silentSince.delete(endpoint);
  }

  /**
   * The next request begins at this endpoint, which has served a call. Watches leave the silent nodes.
   * @param {Endpoint} endpoint
   */
  prefer(endpoint) {
    this.noteResponse(endpoint);
    this.#first = this.#endpoints.indexOf(endpoint);
    this.#responded = now();
    for (const [other, since] of this.#silentSince) {
      if (this.#responded - since < SILENCE) continue;
      this.#silentSince.delete(other);
      this.#transport.endStreams(other, since);
    }
  }

  /** The next request begins at another endpoint. @param {Endpoint} endpoint */
  leave(endpoint) {
    if (this.first !== endpoint) return;
    this.#first = (this.#first + 1) % this.#endpoints.length;
    this.#responded = -Infinity;
  }

  /**
   * Leaves a silent endpoint. Behind a balancer, its idle connections may lead to the same silent node.
   * @param {Endpoint} endpoint
   */
  suspect(endpoint) {
    this.#transport.dropIdle(endpoint);
    this.leave(endpoint);
  }
}

module.exports = { Choice, SILENCE };
