// The Node.js consumers. judge.py describes the protocol.

const { randomUUID } = require("node:crypto");
const { readFileSync } = require("node:fs");
const { createInterface } = require("node:readline");
const { promisify } = require("node:util");
const Redis = require("ioredis");
const { createClient, createClientPool } = require("redis");

const LIMIT = Number(process.env.LIMIT);
const TTL = Number(process.env.TTL);
const TTL_MS = TTL * 1000;

const ioredis = (url) => new Redis(url).on("error", console.error);
const nodeRedis = (url) => createClient({ url }).on("error", console.error).connect();

// `acquire` returns a lock, or nothing if it is taken.
function locks({ acquire, extend, release }) {
  const held = new Map();
  return {
    acquire: async (name) => Boolean(held.set(name, await acquire(name)).get(name)),
    extend: async (name) => void held.set(name, await extend(held.get(name))),
    release: async (name) => void (await release(held.get(name))),
  };
}

// Redlock rejects alike for a lock that is taken and for an error, so only the judge's sequence distinguishes them.
function redlock(Redlock, url, release) {
  const manager = new Redlock([ioredis(url)], { retryCount: 0 });
  return locks({
    acquire: (name) => manager.acquire([name], TTL_MS).catch(console.error),
    extend: (lock) => lock.extend(TTL_MS),
    release: (lock) => lock[release](),
  });
}

// The library extends a lock on a timer, and at once when a new instance resumes it by its identifier.
function semaphore(create) {
  const options = { lockTimeout: TTL_MS, acquireAttemptsLimit: 1, refreshInterval: 0 };
  const acquire = async (name, resumed) => {
    const lock = create(name, { ...options, ...resumed });
    return (await lock.tryAcquire()) && { name, lock };
  };
  return locks({
    acquire,
    extend: ({ name, lock }) => acquire(name, { identifier: lock.identifier, acquiredExternally: true }),
    release: ({ lock }) => lock.release(),
  });
}

async function rateLimitRedis(sendCommand) {
  const store = new (require("rate-limit-redis").RedisStore)({ sendCommand });
  await store.init({ windowMs: TTL_MS });
  return { hit: async (name) => (await store.increment(name)).totalHits <= LIMIT };
}

// Maps a name to its package, and to a function that returns the operations for that package and a URL.
const consumers = {
  "connect-redis": ["connect-redis", async ({ RedisStore }, url) => {
    const store = new RedisStore({ client: await nodeRedis(url) });
    const call = (method, ...args) => promisify(store[method]).call(store, ...args);
    return {
      create: (user, id = randomUUID()) => call("set", id, { cookie: {}, user }).then(() => id),
      read: async (id) => (await call("get", id))?.user,
      refresh: async (id) => call("touch", id, await call("get", id)),
      destroy: (id) => call("destroy", id),
    };
  }],

  "koa-redis": ["koa-redis", (koaRedis, url) => {
    const store = koaRedis({ url }).on("error", console.error);
    return {
      create: (user, id = randomUUID()) => store.set(id, { user }, TTL_MS).then(() => id),
      read: async (id) => (await store.get(id))?.user,
      refresh: async (id) => store.set(id, await store.get(id), TTL_MS),
      destroy: (id) => store.destroy(id),
    };
  }],

  "redlock-4": ["redlock", (Redlock, url) => redlock(Redlock, url, "unlock")],
  "redlock-5": ["redlock5", (library, url) => redlock(library.default, url, "release")],
  "sesamecare-redlock": ["@sesamecare-oss/redlock", ({ Redlock }, url) => redlock(Redlock, url, "release")],

  "redis-semaphore-mutex": ["redis-semaphore", ({ Mutex }, url) => {
    const client = ioredis(url);
    return semaphore((name, options) => new Mutex(client, name, options));
  }],

  "redis-semaphore": ["redis-semaphore", ({ Semaphore }, url) => {
    const client = ioredis(url);
    return semaphore((name, options) => new Semaphore(client, name, 1, options));
  }],

  "rate-limit-redis": ["rate-limit-redis", (_, url) => {
    const client = ioredis(url);
    return rateLimitRedis((...words) => client.call(...words));
  }],

  // Behind a balancer, the connections of a pool load a script on one node and run it on another.
  "rate-limit-redis-pool": ["rate-limit-redis", async (_, url) => {
    const pool = createClientPool({ url }, { minimum: 3 }).on("error", console.error);
    await pool.connect();
    return rateLimitRedis((...words) => pool.sendCommand(words));
  }],

  "rate-limiter-flexible": ["rate-limiter-flexible", ({ RateLimiterRedis }, url) => {
    const limiter = new RateLimiterRedis({ storeClient: ioredis(url), points: LIMIT, duration: TTL });
    const refused = (reason) => (reason instanceof Error ? Promise.reject(reason) : false);
    return { hit: (name) => limiter.consume(name).then(() => true, refused) };
  }],

  "fastify-rate-limit": ["@fastify/rate-limit", async (plugin, url) => {
    const app = require("fastify")();
    await app.register(plugin, { redis: ioredis(url), max: LIMIT, timeWindow: TTL_MS, keyGenerator: (req) => req.url });
    app.get("/:name", async () => "");
    return {
      async hit(name) {
        const { statusCode, body } = await app.inject(`/${name}`);
        if (statusCode !== 200 && statusCode !== 429) throw new Error(body);
        return statusCode === 200;
      },
    };
  }],

  ratelimiter: ["ratelimiter", (Limiter, url) => {
    const db = ioredis(url);
    const get = (id) => promisify(Limiter.prototype.get).call(new Limiter({ id, db, max: LIMIT, duration: TTL_MS }));
    return { hit: async (id) => (await get(id)).remaining > 0 };
  }],

  "async-ratelimiter": ["async-ratelimiter", (Limiter, url) => {
    const limiter = new Limiter({ db: ioredis(url), max: LIMIT, duration: TTL_MS });
    return { hit: async (id) => (await limiter.get({ id })).remaining > 0 };
  }],

  "rolling-rate-limiter": ["rolling-rate-limiter", async ({ RedisRateLimiter }, url) => {
    const client = await nodeRedis(url);
    const limiter = new RedisRateLimiter({ client, namespace: "rolling:", interval: TTL_MS, maxInInterval: LIMIT });
    return { hit: async (name) => !(await limiter.limit(name)) };
  }],

  bottleneck: ["bottleneck", (Bottleneck, url) => ({
    async hit(id) {
      const connection = new Bottleneck.IORedisConnection({ client: ioredis(url) });
      const overflow = { highWater: 0, strategy: Bottleneck.strategy.OVERFLOW };
      const limiter = new Bottleneck({ id, connection, reservoir: LIMIT, timeout: TTL_MS, ...overflow });
      const refused = (error) => (error.message.includes("dropped") ? false : Promise.reject(error));
      const failed = new Promise((_, reject) => [connection, limiter].forEach((source) => source.on("error", reject)));
      return Promise.race([failed, limiter.ready().then(() => limiter.schedule(async () => true).catch(refused))]);
    },
  })],
};

async function main() {
  // One consumer's background failure must not end the checks of the next.
  process.on("unhandledRejection", console.error);
  let operations = {};
  for await (const line of createInterface({ input: process.stdin })) {
    const [name, operation, argument] = line.split(" ");
    try {
      if (operation === "open") {
        const [library, create] = consumers[name];
        operations = await create(require(library), argument);
        console.log("ok", JSON.parse(readFileSync(`${process.env.NODE_PATH}/${library}/package.json`)).version);
      } else {
        console.log(operation in operations ? `ok ${(await operations[operation](argument)) ?? ""}` : "unsupported");
      }
    } catch (error) {
      console.log("error", String(error).replace(/\s+/g, " "));
    }
  }
  process.exit();
}

main();
