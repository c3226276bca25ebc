/** Lists the methods that write, and the command results that mean nothing was written; see effects.ts. */
import type { Carillon, Consumer, Kv, Log } from "../api.ts";
import type { Writes } from "./effects.ts";

export const kvWrites: Writes<Kv> = {
  put: 2,
  insert: 2,
  update: 2,
  add: 2,
  increment: 2,
  renew: 3,
  delete: 1,
  deleteRange: 1,
  // It consists of other calls, and keeps making them after it has returned.
  lock: null,
  get: null,
  getMany: null,
  read: null,
  scan: null,
  list: null,
  count: null,
  watch: null,
};

export const logWrites: Writes<Log> = {
  create: 0,
  retain: 1,
  delete: 0,
  append: 1,
  appendAll: 1,
  trim: 1,
  delay: 1,
  // Like `lock`.
  consume: null,
  info: null,
  read: null,
  tail: null,
  consumer: null,
  consumers: null,
};

export const consumerWrites: Writes<Consumer> = { take: 0, settle: 0, seek: 1, forget: 0, info: null };

export const carillonWrites: Writes<Pick<Carillon, "append" | "multicast">> = { append: 2, multicast: 2 };

/** Any other kind counts as a change, which errs on the safe side. */
const unchanged: ReadonlySet<string> = new Set([
  "absent",
  "bad-request",
  "differs",
  "gone",
  "inexact",
  "kept",
  "late",
  "lost",
  "moved",
  "named",
  "past-tail",
  "refused",
  "stale",
  "too-large",
  "too-many-delays",
  "unexpected",
]);

interface Result {
  readonly kind: string;
  /** Set when creating a log. */
  readonly created?: boolean;
  /** Set by a deletion. */
  readonly existed?: boolean;
  /** Set by a transaction. */
  readonly done?: readonly { readonly kind: string }[];
}

/** Whether a command with this result left the replicated data unchanged. */
export function changedNothing({ kind, created, existed, done }: Result): boolean {
  if (kind === "found") return created === false;
  if (kind === "deleted") return existed === false;
  if (kind === "done") return done?.every(({ kind }) => kind === "get" || kind === "list") === true;
  return unchanged.has(kind);
}
