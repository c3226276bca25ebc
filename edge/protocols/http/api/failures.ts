/** Errors that many routes share. The codes are explained in `edge/protocols/formats/problems.ts`. */
import type { Failure } from "./operation.ts";

/** Every route under /v1, and /metrics: a request may lack the token, or be for another node. */
export const guarded: readonly Failure[] = [
  "bad-request",
  "unauthenticated",
  "forbidden",
  "config",
  "unreachable",
  [508, "unreachable"],
  "overloaded",
  // The node cannot tell whether a token is valid.
  "joining",
  "no-quorum",
  "internal",
];

/** Data routes, which may be forwarded and are subject to admission control. */
const data: readonly Failure[] = [...guarded, "closed"];

export const streaming: readonly Failure[] = [...data, "bad-position", "compacted"];

export const reading: readonly Failure[] = [...streaming, "timeout", "behind", "disk-full"];

export const writing: readonly Failure[] = [
  ...data,
  "timeout",
  "too-large",
  "unsupported-type",
  "draining",
  "disk-full",
];

/** Writes with a body, which may arrive too slowly. */
export const receiving: readonly Failure[] = [...writing, [408, "timeout"]];

/** Errors specific to `Idempotency-Key`. */
export const repeating: readonly Failure[] = ["in-progress", "key-reused"];
