// An Express application with sessions, a lock and two rate limits. Usage: express_site.mjs PORT

import { setTimeout as sleep } from "node:timers/promises";
import express from "express";
import { rateLimit } from "express-rate-limit";
import session from "express-session";
import { limiter, redlock, store as counts } from "./clients.mjs";
import { store } from "./sessions.mjs";

const LOCK_TTL_MS = 2000;
const HOLD_MS = 200;

const monotonicMs = () => Number(process.hrtime.bigint()) / 1e6;
const app = express();

const sessions = session({ store, secret: "test", resave: false, saveUninitialized: false });
app.get("/connect-redis", sessions, (req, res, next) => {
  const respond = (error) => (error ? next(error) : res.json({ user: req.session.user }));
  if (!req.query.user) return respond();
  req.session.user = req.query.user;
  req.session.save(respond);
});

// Returns from when until when it held the lock, or null.
redlock.on("clientError", console.error);
app.get("/redlock", async (req, res) => {
  const lock = await redlock.lock("node-lock", LOCK_TTL_MS).catch(() => null);
  if (!lock) return res.json(null);
  const acquired = monotonicMs();
  const validUntil = acquired + lock.expiration - Date.now();
  await sleep(HOLD_MS);
  const held = [acquired, Math.min(monotonicMs(), validUntil)];
  try {
    await lock.extend(LOCK_TTL_MS);
    await lock.unlock();
  } catch (error) {
    console.error(error);
    res.status(500);
  }
  res.json(held);
});

const limit = rateLimit({ store: counts, limit: 100000, windowMs: 3600000 });
app.get("/rate-limit-redis", limit, (req, res) => res.json(req.rateLimit.used));

app.get("/rate-limiter-flexible", async (req, res) => {
  res.json((await limiter.consume("all")).consumedPoints);
});

app.listen(Number(process.argv[2]), "127.0.0.1");
