// An Express site. Its argument is the port.

import { once } from "node:events";
import { setTimeout } from "node:timers/promises";

import express from "express";
import { Client } from "ringmaster-client";

const ring = new Client();
const config = await ring.liveMap("site.");
let leadership;

express()
  .get("/", async (_, response) => {
    const { value: read } = await ring.get("site.colour");
    const fence = leadership?.held() ? leadership.fence : null;
    response.json({ pid: process.pid, config: Object.fromEntries(config), read, fence });
  })
  .listen(Number(process.argv[2]), "127.0.0.1");

for (;;) {
  try {
    await ring.withLock("leader", { ttl: 4 }, (lock) => once((leadership = lock).signal, "abort"));
  } catch (error) {
    console.warn(error.message);
    await setTimeout(1000);
  }
}
