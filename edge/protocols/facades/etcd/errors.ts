/** etcd's errors. Clients recognise them by their exact text, so Carillon's own explanation travels beside it. */
import { CarillonError, type ErrorCode } from "../../../../core/errors.ts";
import { reasonOf } from "../../../../core/reasons.ts";

/** gRPC's status codes. */
export const codes = {
  cancelled: 1,
  unknown: 2,
  invalidArgument: 3,
  deadlineExceeded: 4,
  notFound: 5,
  permissionDenied: 7,
  resourceExhausted: 8,
  failedPrecondition: 9,
  outOfRange: 11,
  unimplemented: 12,
  internal: 13,
  unavailable: 14,
  unauthenticated: 16,
} as const;

export class RpcError extends Error {
  override readonly name = "RpcError";
  readonly code: number;
  /** Carillon's message, if the text is etcd's. */
  readonly reason: string | undefined;
  /** The kind of Carillon's reason, if it has one. */
  kind: string | undefined;

  constructor(code: number, message: string, reason?: string) {
    super(message);
    this.code = code;
    this.reason = reason;
  }
}

const texts = {
  emptyKey: [codes.invalidArgument, "key is not provided"],
  keyNotFound: [codes.invalidArgument, "key not found"],
  valueProvided: [codes.invalidArgument, "value is provided"],
  leaseProvided: [codes.invalidArgument, "lease is provided"],
  tooManyOps: [codes.invalidArgument, "too many operations in txn request"],
  duplicateKey: [codes.invalidArgument, "duplicate key given in txn request"],
  invalidSort: [codes.invalidArgument, "invalid sort option"],
  tooLarge: [codes.invalidArgument, "request is too large"],
  noUser: [codes.invalidArgument, "user name is empty"],
  authFailed: [codes.invalidArgument, "authentication failed, invalid user ID or password"],
  leaseNotFound: [codes.notFound, "requested lease not found"],
  permissionDenied: [codes.permissionDenied, "permission denied"],
  tooManyRequests: [codes.resourceExhausted, "too many requests"],
  noSpace: [codes.resourceExhausted, "mvcc: database space exceeded"],
  leaseExists: [codes.failedPrecondition, "lease already exists"],
  authNotEnabled: [codes.failedPrecondition, "authentication is not enabled"],
  ttlTooLarge: [codes.outOfRange, "too large lease TTL"],
  compacted: [codes.outOfRange, "mvcc: required revision has been compacted"],
  futureRevision: [codes.outOfRange, "mvcc: required revision is a future revision"],
  noLeader: [codes.unavailable, "no leader"],
  stopped: [codes.unavailable, "server stopped"],
  timedOut: [codes.unavailable, "request timed out"],
  invalidToken: [codes.unauthenticated, "invalid auth token"],
} as const;

export function etcdError(name: keyof typeof texts, reason?: string): RpcError {
  const [code, text] = texts[name];
  return new RpcError(code, `etcdserver: ${text}`, reason);
}

const translations: Partial<Record<ErrorCode, keyof typeof texts | number>> = {
  "bad-request": codes.invalidArgument,
  "bad-key": codes.invalidArgument,
  cancelled: codes.cancelled,
  config: codes.failedPrecondition,
  "no-partition": codes.failedPrecondition,
  unauthenticated: "invalidToken",
  forbidden: "permissionDenied",
  compacted: "compacted",
  "too-large": "tooLarge",
  overloaded: "tooManyRequests",
  "disk-full": "noSpace",
  "no-quorum": "noLeader",
  joining: "noLeader",
  unreachable: "noLeader",
  draining: "stopped",
  closed: "stopped",
  timeout: "timedOut",
  behind: "timedOut",
};

/** Anything unexpected becomes `internal`. */
export function toRpcError(error: unknown): RpcError {
  if (error instanceof RpcError) return error;
  if (!(error instanceof CarillonError)) {
    return new RpcError(
      codes.internal,
      "Cannot serve this call, which may have been applied; see the node's log",
    );
  }
  if (
    error.code === "too-large" && error.outcome === "none" &&
    ("fullNode" in error.facts || "quota" in error.facts)
  ) {
    return etcdError("noSpace", error.message);
  }
  // This is etcd's error for a write that may have been applied.
  const known = error.outcome === "none" ? translations[error.code] ?? codes.internal : "timedOut";
  const translated = typeof known === "number"
    ? new RpcError(known, error.message)
    : etcdError(known, error.message);
  return Object.assign(translated, { kind: reasonOf(error)?.kind });
}
