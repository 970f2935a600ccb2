// The package is CommonJS, which Jest loads without a transform. `import` finds the names in this literal.

"use strict";

const { Client } = require("./client.js");
const { ClosedError, LockHeldError, LockLostError, RingError, UnknownOutcomeError } = require("./errors.js");

module.exports = { Client, ClosedError, LockHeldError, LockLostError, RingError, UnknownOutcomeError };
