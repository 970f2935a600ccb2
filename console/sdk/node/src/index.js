export { Client } from "./client.js";
export { LockHeldError, LockLostError, RingError, UnknownOutcomeError } from "./errors.js";
