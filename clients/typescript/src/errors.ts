// Errors, by what the caller can do about them.

/** Any error of this package. */
export class DynamoKVError extends Error {
  /** The rule that has failed, such as `out_of_bounds`. */
  reason?: string;
  /** The limit of that rule. */
  limit?: number;
  /** The number that an increment found, if the reason is `out_of_bounds`. */
  presentNumber?: bigint;
}

/** The request had no effect, and may succeed later: try again. */
export class NotAppliedError extends DynamoKVError {
  override name = "NotAppliedError";
}

/** The request had no effect, and a retry would be refused too: correct the request. */
export class RefusedError extends DynamoKVError {
  override name = "RefusedError";
}

/** A compare-and-set failed: read the key again. Its `version` is `0n` if it has no value. */
export class ConditionError extends RefusedError {
  override name = "ConditionError";
  version = 0n;
}

/**
 * The write may be applied, now or later: pass this error to `repeat` or `settle`. For a counter,
 * set or map, make the call again instead, unless it is an addition.
 */
export class UnknownOutcomeError extends DynamoKVError {
  override name = "UnknownOutcomeError";
}

/** Some operations have failed. `results` has the result or the error of each, in order. */
export class BatchError extends DynamoKVError {
  override name = "BatchError";
  results: unknown[] = [];
}

/** The key has several values: merge `values`, or give the client a resolver. */
export class SiblingsError extends DynamoKVError {
  override name = "SiblingsError";
}

/** The lease ended before the work did, so another client may have held the lock meanwhile. */
export class LockLostError extends DynamoKVError {
  override name = "LockLostError";
}

// These two keep the `name` of their parent, since programs compare it.

/** Another holder had the lock when the wait ended. */
export class LockHeldError extends NotAppliedError {}

/** The store could not grant the lock when the wait ended, so it may have no holder. */
export class LockUnavailableError extends NotAppliedError {}
