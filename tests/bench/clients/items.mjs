// Reads a prefix with its values, and prints the seconds that this takes.

import { once } from "node:events";
import { request } from "node:http";
import { json } from "node:stream/consumers";

import ringmaster from "../../../console/sdk/node/src/index.js";

const [store, address, prefix, end, keys] = process.argv.slice(2);
const values = new Map();
const began = performance.now();
if (store === "ringd") {
  const client = new ringmaster.Client(address);
  for await (const [key, entry] of client.items(prefix)) values.set(key, entry.value);
} else {
  const range = request(`http://${address}/v3/kv/range`, { method: "POST" });
  range.end(JSON.stringify({ key: btoa(prefix), range_end: btoa(end) }));
  const [response] = await once(range, "response");
  const text = (encoded) => Buffer.from(encoded, "base64").toString();
  for (const pair of (await json(response)).kvs) values.set(text(pair.key), text(pair.value));
}
console.log((performance.now() - began) / 1000);
process.exit(values.size === Number(keys) ? 0 : 1);
