/** Errors that many routes share. The codes are explained in `edge/formats/problems.ts`. */
import type { Operation as Recorded } from "../../../../services/operations/operation.ts";
import type { Failure } from "./operation.ts";

/** The public routes. */
export const unguarded: readonly Failure[] = ["bad-request", "internal"];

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
  // The node is stopping.
  "closed",
  "internal",
];

export const streaming: readonly Failure[] = [...guarded, "bad-position", "compacted"];

const reading: readonly Failure[] = [...streaming, "timeout", "behind", "disk-full"];
export const writing: readonly Failure[] = [
  ...guarded,
  "timeout",
  "unsupported-type",
  "draining",
  "disk-full",
];

/** The errors of every route that runs this operation. `isKeyed`: the route takes an `Idempotency-Key`. */
export function failuresOf(
  { effect, isStream, scope }: Recorded,
  hasBody: boolean,
  isKeyed: boolean,
): Failure[] {
  if (effect === "read") return [...isStream ? streaming : reading];
  const failures: Failure[] = [...writing, "bad-position", "behind"];
  // Without a body, only a key can be too large.
  if (hasBody || scope !== "log") failures.push("too-large");
  // The body may arrive too slowly.
  if (hasBody) failures.push([408, "timeout"]);
  if (isKeyed) failures.push("in-progress", "key-reused", "compacted");
  return failures;
}
