// The driver of the Node.js client. `../README.md` has its commands.

import { once } from "node:events";

// the argument is the client's `index.js`
const { Client, LockHeldError, LockLostError, RingError, UnknownOutcomeError } = await import(process.argv[2]);

const objects = new Map();
const running = new Map();
/** Each ends the work of a `withLock`, and returns its result. */
const exits = new Map();

/** Resolves once the work has begun. */
function withLock(id, client, key, options) {
  const ofWork = new Error("of the work");
  return new Promise((entered, reject) => {
    const block = client.withLock(key, options, (lock) => {
      objects.set(id, lock);
      entered();
      return new Promise((succeed, fail) => {
        exits.set(id, (fails) => {
          if (fails) fail(ofWork);
          else succeed();
          return block.catch((error) => (error === ofWork ? undefined : Promise.reject(error)));
        });
      });
    });
    block.catch(reject);
  });
}

async function burst(on, count, command) {
  const outcomes = {};
  const run = () => execute({ on, ...command }).then(() => "ok", (error) => error.outcome ?? Promise.reject(error));
  for (const outcome of await Promise.all(Array.from({ length: count }, run))) {
    outcomes[outcome] = (outcomes[outcome] ?? 0) + 1;
  }
  return outcomes;
}

async function collect(items, shown = (item) => item) {
  const all = [];
  for await (const item of items) all.push(shown(item));
  return all;
}

const withValue = ([key, entry]) => [key, entry.value];

function state(target) {
  if (target.snapshot) return { values: Object.fromEntries(target), age: target.age, failing: Boolean(target.error) };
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
    case "cpu_time": {
      const { user, system } = process.cpuUsage();
      return (user + system) / 1e6;
    }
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
    case "list":
      return collect(target.list(key, options));
    case "items":
      return collect(target.items(key, options), withValue);
    case "get_many":
      return collect(await target.getMany(settings.keys, { signal }), withValue);
    case "burst":
      return burst(on, settings.count, settings.command);
    case "with_lock":
      return withLock(id, target, key, options);
    case "exit":
      return exits.get(on)(settings.fails);
    case "close":
      return target.close();
    case "signal": {
      const handled = once(process, "SIGUSR2");
      process.kill(process.pid, "SIGUSR2");
      await handled;
      return target.close();
    }
    case "watch":
    case "watch_key":
    case "live_map":
    case "lock":
      return keep(await target[camelCase(op)](key, options));
    case "register":
      return keep(await target.register(key, value, options));
    case "next": {
      const { value: event = { type: "ended" } } = await target.next();
      return [event.type, event.key, event.value].filter((field) => field !== undefined);
    }
    case "state":
      return state(target);
    case "release":
      return target.release ? target.release() : target.close();
    case "cancel":
      return running.get(on)?.abort();
    default:
      throw new Error(`unknown operation ${op}`);
  }
}

function describe(error, signal) {
  if (signal.aborted && (error === signal.reason || error instanceof UnknownOutcomeError)) return { ok: "cancelled" };
  if (error instanceof LockHeldError) return { ok: "busy" };
  if (error instanceof LockLostError) return { ok: "lost" };
  const { outcome, requestId, message } = error;
  const code = error.name === "ClosedError" ? "closed" : error.code;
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
// without a listener, a late signal would end the driver
process.on("SIGUSR2", () => {});
// `readline` would also split at U+2028
let unread = "";
for await (const text of process.stdin.setEncoding("utf8")) {
  const lines = (unread + text).split("\n");
  unread = lines.pop();
  for (const line of lines) answer(JSON.parse(line));
}
process.exit();
