/**
 * Maps error codes to HTTP statuses, and builds problem documents (RFC 9457). Programs branch on `code`; `outcome`
 * specifies whether a write may have been applied.
 */
import { CarillonError, type ErrorCode } from "../../core/errors.ts";

export interface Problem {
  readonly status: number;
  readonly title: string;
  /** What the error means and what to do. The URL in the problem's `type` shows this text. */
  readonly meaning: string;
}

const problem = (status: number, title: string, meaning: string): Problem => ({ status, title, meaning });

export const problems: Readonly<Record<ErrorCode, Problem>> = {
  "bad-request": problem(
    400,
    "Bad request",
    "The request is invalid; `detail` names the part. Repeating it unchanged will not help.",
  ),
  "bad-key": problem(
    400,
    "Bad key",
    "A key in the path is 1 to 2176 bytes of UTF-8. Send other bytes, and keys with a part . or .., as ?key64= (base64url) on /v1/kv.",
  ),
  "bad-cursor": problem(
    400,
    "Bad cursor",
    "The cursor was not returned by an earlier page of the same scan.",
  ),
  "bad-position": problem(
    400,
    "Bad position",
    "A position or version has 20 lowercase hex digits. Send only those that this API has returned.",
  ),
  unauthenticated: problem(
    401,
    "Unauthenticated",
    "Send a token that has neither expired nor been revoked, as `Authorization: Bearer …`.",
  ),
  forbidden: problem(
    403,
    "Forbidden",
    "The caller lacks the right that `right` names; `/v1/whoami` lists its grants. A node without a token refuses web pages of origins that its configuration does not list, and host names that are not its own.",
  ),
  "not-found": problem(
    404,
    "Not found",
    "The path, key or log does not exist. For a key or a log, `position` is the position at which that was true.",
  ),
  "exists-differently": problem(
    409,
    "Exists with other settings",
    "The log exists with other settings. Creating a log again is possible only with the same ones. For a placement, its move was cancelled, or a later one has followed it. For an import, a key has a newer value.",
  ),
  "in-progress": problem(
    409,
    "Still in progress",
    "An earlier request with this Idempotency-Key is still in progress. Retry after `retryAfterMs`.",
  ),
  "check-failed": problem(
    412,
    "Condition failed",
    "The condition of the request does not hold; `current` is the current state. Nothing was written.",
  ),
  "unexpected-offset": problem(
    412,
    "Unexpected offset",
    "The next record would not get the expected offset but `next`. Nothing was appended.",
  ),
  "past-tail": problem(
    416,
    "Past the tail",
    "There is no record at this offset yet; the next record gets offset `next`. With `clamp=1` reading starts at the nearest offset that exists.",
  ),
  trimmed: problem(
    410,
    "Trimmed",
    "The records have been trimmed; `oldest` is the first offset that is kept.",
  ),
  compacted: problem(
    410,
    "Compacted",
    "The node no longer retains the history after this position, only that after `oldest`, whose time is `oldestAtMs`. If there is no `oldest`, the position belongs to a history that was lost or restored. Restart without a position. For a write with `Carillon-Resend`, the group may have evicted the record of an earlier attempt.",
  ),
  "too-large": problem(
    413,
    "Too large",
    "The body, a key, a content type or the number of items in the request exceeds a limit, or a quota or the memory of a node is used up. `detail` names it, and `limit` is the maximum.",
  ),
  "unsupported-type": problem(
    415,
    "Unsupported content type",
    "This route does not read bodies of this content type, or the body has a content coding such as gzip, which no route accepts.",
  ),
  "no-spanning-group": problem(
    422,
    "No group spans these",
    "These groups cannot be addressed atomically. With the merge `rr` a group has to span them.",
  ),
  "no-partition": problem(422, "No partition", "No group orders this key."),
  "key-reused": problem(
    422,
    "Key reused",
    "Another request has used this Idempotency-Key. Every write needs a key of its own.",
  ),
  overloaded: problem(
    429,
    "Overloaded",
    "This node is overloaded. If `outcome` is `none`, nothing was written: try again after `retryAfterMs`.",
  ),
  "slow-reader": problem(
    503,
    "Reader too slow",
    "The stream was ended because its client did not read for too long. `resume` has the query parameters with which a new request continues.",
  ),
  "no-quorum": problem(503, "No quorum", "Too few acceptors of the group can be reached."),
  joining: problem(
    503,
    "Still joining",
    "This node has not caught up yet. Use another node, or retry later. With `restoring`, the data is closed until that backup is restored. A feature of a new release also gets this error until the upgrade is finished.",
  ),
  draining: problem(503, "Draining", "This node is stopping. Use another node."),
  "disk-full": problem(503, "Disk full", "The journal of this node has no room left. Use another node."),
  timeout: problem(
    504,
    "Timed out",
    "The request could not be finished in time. For a write, `outcome` specifies whether it may have been applied.",
  ),
  behind: problem(
    504,
    "Behind",
    "This node did not reach the position in `Carillon-Position`, `Carillon-After` or `Carillon-Session` in time. Retry, or use another node.",
  ),
  cancelled: problem(499, "Cancelled", "The client has closed the connection."),
  closed: problem(
    503,
    "Closed",
    "This node is stopping. Use another node. For a write, `outcome` specifies whether it may have been applied.",
  ),
  unreachable: problem(
    502,
    "Unreachable",
    "Another node has the data or was addressed by name, and it does not respond. For a write, `outcome` specifies whether it may have been applied.",
  ),
  corrupt: problem(500, "Corrupt data", "Stored data is damaged. See the node's log."),
  config: problem(500, "Bad configuration", "The node's configuration does not allow this."),
  internal: problem(500, "Internal error", "A fault in Carillon. See the node's log."),
};

/** Overrides the status and title that the table has for an error code. */
export interface Variation {
  readonly status: number;
  readonly title: string;
}

/** The part of an error that a client may see. The cause is omitted. */
export function problemDocument(error: CarillonError, variation?: Variation): Record<string, unknown> {
  const { status, title } = variation ?? problems[error.code];
  const fixed = {
    type: `/problems/${error.code}`,
    title,
    status,
    code: error.code,
    detail: error.message,
    outcome: error.outcome,
    // An embedded node stays closed. Over HTTP the client can try another node, or this one after its restart.
    retryable: error.retryable || error.code === "closed",
    ...(error.retryAfterMs === undefined ? {} : { retryAfterMs: error.retryAfterMs }),
  };
  // `fixed` is spread twice: the first sets the order of the fields, the second keeps
  // facts from replacing them.
  return { ...fixed, ...error.facts, ...fixed };
}

/**
 * Converts any thrown value to an error that a client may see. After an unexpected error a write may have been applied.
 */
export function asCarillonError(error: unknown, write: boolean): CarillonError {
  if (error instanceof CarillonError) return error;
  if (error instanceof Error && error.name === "AbortError") {
    return new CarillonError("cancelled", "Cannot serve this request: the client has closed the connection", {
      outcome: write ? "unknown" : "none",
      cause: error,
    });
  }
  return new CarillonError("internal", "Cannot serve this request: internal error; see the node's log", {
    outcome: write ? "unknown" : "none",
    cause: error,
  });
}

/** An error with the code `bad-request`, the most common one. The message begins with "Cannot". */
export function badRequest(message: string, facts: Readonly<Record<string, unknown>> = {}): CarillonError {
  return new CarillonError("bad-request", message, { facts });
}

/** Text from a request for use in a message: shortened, and without control characters. */
export function quote(text: string): string {
  return JSON.stringify(text.length > 64 ? `${text.slice(0, 64)}…` : text);
}
