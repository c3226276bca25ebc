/** Something that is wanted and not yet true, as the component that knows of it states it. */
import type { Millis } from "../../../core/ids.ts";
import type { PendingKind, UnmetKind } from "../../../core/reason_kinds.ts";
import type { Reason } from "../../../core/reasons.ts";

export interface UnmetReason extends Reason {
  readonly kind: UnmetKind | PendingKind;
  /** What will happen next, such as "n4 replaces it in 3 min". Like `text`, a clause without a full stop. */
  readonly outlook: string;
  /** The cluster cannot resolve it alone. */
  readonly needsOperator?: boolean;
  /** The node that is missing, sick or otherwise concerned, if the subject is a group. */
  readonly node?: string;
  /** Tells entries apart whose kind, subject and node are equal. These four identify an entry, which keeps its age. */
  readonly key?: string;
  /** For how long it is known to have lasted. Default: since it was first reported. */
  readonly ageMs?: Millis;
}

/** Replaces the caller's earlier report. An empty list withdraws it. */
export type ReportUnmet = (reasons: readonly UnmetReason[]) => void;
