// The driver of the Node.js client. `../README.md` has its commands.

import { Client, LockHeldError, RingError, UnknownOutcomeError } from "../../../console/sdk/node/src/index.js";

const objects = new Map();
const running = new Map();

function state(target) {
  if (target.snapshot) return { values: Object.fromEntries(target), age: target.age };
  if (target.held) return { held: target.held(), fence: target.fence };
  return { failing: Boolean(target.error) };
}

async function execute({ id, on, op, key, value = null, bytes, endpoints, ...fields }, signal) {
  const target = objects.get(on);
  const camelCase = (name) => name.replace(/_(.)/g, (_, letter) => letter.toUpperCase());
  const given = Object.entries(fields).filter(([, field]) => field !== null);
  const settings = Object.fromEntries(given.map(([name, field]) => [camelCase(name), field]));
  const options = { ...settings, signal };
  const keep = (object) => void objects.set(id, object);
  switch (op) {
    case "open":
      return keep(new Client(endpoints, settings));
    case "get": {
      const entry = await target.get(key, options);
      return entry?.value instanceof Uint8Array ? { bytes: [...entry.value] } : entry;
    }
    case "put":
      return target.put(key, bytes ? Uint8Array.from(bytes) : value, options);
    case "delete":
      return target.delete(key, options);
    case "renew":
      return target.renew(key, settings.ttl, { signal });
    case "append":
      return (await target.update(key, (items = []) => [...items, value], options)).length;
    case "list": {
      const keys = [];
      for await (const listed of target.list(key, options)) keys.push(listed);
      return keys;
    }
    case "watch":
    case "watch_key":
    case "live_map":
    case "lock":
      return keep(await target[camelCase(op)](key, options));
    case "register":
      return keep(await target.register(key, value, options));
    case "next": {
      const { value: event } = await target.next();
      return [event.type, event.key, event.value].filter((field) => field !== undefined);
    }
    case "state":
      return state(target);
    case "release":
      objects.delete(on);
      return (target.release ?? target.close)();
    case "cancel":
      return running.get(on).abort();
    default:
      throw new Error(`unknown operation ${op}`);
  }
}

function describe(error, signal) {
  if (signal.aborted && (error === signal.reason || error instanceof UnknownOutcomeError)) return { ok: "cancelled" };
  if (error instanceof LockHeldError) return { ok: "busy" };
  const { outcome, code, requestId, message } = error;
  if (error instanceof RingError && error instanceof UnknownOutcomeError === (outcome === "unknown")) {
    return { error: { outcome, code, request_id: requestId, message } };
  }
  const isBadInput = error instanceof RangeError || /^a token/.test(message);
  return isBadInput ? { error: { outcome: "none", message } } : { crash: error.stack };
}

async function answer(command) {
  const controller = new AbortController();
  running.set(command.id, controller);
  const reply = await execute(command, controller.signal).then(
    (ok) => ({ ok }),
    (error) => describe(error, controller.signal),
  );
  running.delete(command.id);
  console.log(JSON.stringify({ id: command.id, ...reply }));
}

process.removeAllListeners("warning");
// `readline` would also split at U+2028
let unread = "";
for await (const text of process.stdin.setEncoding("utf8")) {
  const lines = (unread + text).split("\n");
  unread = lines.pop();
  for (const line of lines) answer(JSON.parse(line));
}
process.exit();
