// A user's program for `tsc --strict`, without the types of Node.js.

import { Client, RingError } from "ringmaster-client";

const ring = new Client(["localhost:8081"], { timeout: 5 });
await ring.update("visits", (n = 0) => n + 1);
// @ts-expect-error the key may be absent
await ring.update<number>("visits", (n) => n + 1);
export const fence: number = await ring.withLock("leader", { ttl: 30 }, async (lock) => lock.fence);
export const isUnknown = (error: unknown) => error instanceof RingError && error.outcome === "unknown";
for await (const event of ring.watch<string>("config/")) {
  if (event.type === "put") event.value.toUpperCase();
  // @ts-expect-error only some events have a key
  event.key;
}
export const port: number | undefined = (await ring.getMany<number>(["port"])).get("port")?.value;
await ring.liveMap("services/", { linger: 15 });
// @ts-expect-error a lock needs a TTL
await ring.lock("leader", {});
