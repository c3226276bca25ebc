/** The command results that mean nothing was written; see effects.ts. */

/** Any other kind counts as a change, which errs on the safe side. */
const unchanged: ReadonlySet<string> = new Set([
  "absent",
  "bad-request",
  "differs",
  "fenced",
  "gone",
  "inexact",
  "kept",
  "late",
  "lost",
  "moved",
  "named",
  "no-consumer",
  "noted",
  "past-tail",
  "refused",
  "stale",
  "too-large",
  "too-many-schedules",
  "unexpected",
  "unfit",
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
