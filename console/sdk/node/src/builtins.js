// The modules of Node.js. A bundle in ESM format has no `require`, and Node.js before 20.16 no `getBuiltinModule`.

"use strict";

module.exports = {
  crypto: process.getBuiltinModule?.("node:crypto") ?? require("node:crypto"),
  events: process.getBuiltinModule?.("node:events") ?? require("node:events"),
  fs: process.getBuiltinModule?.("node:fs") ?? require("node:fs"),
  http: process.getBuiltinModule?.("node:http") ?? require("node:http"),
  https: process.getBuiltinModule?.("node:https") ?? require("node:https"),
  os: process.getBuiltinModule?.("node:os") ?? require("node:os"),
  path: process.getBuiltinModule?.("node:path") ?? require("node:path"),
  timers: process.getBuiltinModule?.("node:timers/promises") ?? require("node:timers/promises"),
  tls: process.getBuiltinModule?.("node:tls") ?? require("node:tls"),
  util: process.getBuiltinModule?.("node:util") ?? require("node:util"),
};
