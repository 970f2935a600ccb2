// The lines of a watch. A character may be split between chunks, and an unterminated last line is discarded.

"use strict";

const { RingError, unreachable } = require("./errors.js");
const { now, SilenceTimer } = require("./time.js");

/** @import { IncomingMessage } from "node:http" */
/** @import { Endpoint } from "./settings.js" */

const RESPONSE_BYTES = 64 << 20;
/** With more unread lines than this, the node has to wait. */
const BUFFER_BYTES = 1 << 20;

class Lines {
  #response;
  /** @type {Buffer[]} */
  #complete = [];
  /** @type {Buffer[]} */
  #partial = [];
  #completeBytes = 0;
  #partialBytes = 0;
  /** @type {RingError | undefined} */
  #end;
  #wake = () => {};
  #heard = now();

  /** @param {Endpoint} endpoint @param {IncomingMessage} response */
  constructor(endpoint, response) {
    this.endpoint = endpoint;
    this.#response = response;
    response.on("data", (chunk) => this.#receive(chunk));
    response.on("close", () => this.#fail(unreachable(endpoint.address, new Error("connection closed"))));
  }

  /** @param {Buffer} chunk */
  #receive(chunk) {
    this.#heard = now();
    for (let end; (end = chunk.indexOf("\n")) >= 0; chunk = chunk.subarray(end + 1)) {
      const line = Buffer.concat([...this.#partial, chunk.subarray(0, end)]);
      this.#complete.push(line);
      this.#completeBytes += line.length;
      [this.#partial, this.#partialBytes] = [[], 0];
    }
    this.#partial.push(chunk);
    this.#partialBytes += chunk.length;
    if (this.#partialBytes > RESPONSE_BYTES) {
      this.#fail(new RingError(`${this.endpoint.address}: an event is larger than 64 MiB`));
    }
    if (this.#completeBytes > BUFFER_BYTES) this.#response.pause();
    this.#wake();
  }

  /** @param {RingError} error */
  #fail(error) {
    this.#end ??= error;
    this.close();
    this.#wake();
  }

  /** Makes `read` fail, unless the node has sent something since this moment. @param {number} since */
  endIfSilent(since) {
    if (this.#heard >= since) return;
    this.#fail(unreachable(this.endpoint.address, new Error("the node responds to no request")));
  }

  /** @param {number} timeout */
  async read(timeout) {
    let line;
    while (!(line = this.#complete.shift())) {
      if (this.#end) throw this.#end;
      const silence = new SilenceTimer(timeout, (cause) => this.#fail(unreachable(this.endpoint.address, cause)));
      await new Promise((resolve) => {
        this.#wake = () => resolve(undefined);
        this.#response.resume();
      });
      silence.stop();
    }
    this.#completeBytes -= line.length;
    return line.toString();
  }

  close() {
    this.#response.destroy();
  }
}

module.exports = { RESPONSE_BYTES, Lines };
