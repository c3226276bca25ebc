/** Why something failed or waits, as data. Code branches on a reason's `kind`, and never on a sentence. */
import { CarillonError } from "./errors.ts";

/** The cause of an error, of a pending change or of a node that is not ready. An error has it as `facts.because`. */
export interface Reason {
  /** A stable name, such as `has-quorum`. Later releases add kinds. */
  readonly kind: string;
  /** The name of the node, group, region, log or file that it is about. */
  readonly subject?: string;
  /** The cause alone, for people: without the action, the outcome or advice. */
  readonly text: string;
  /** The command to run next, which works when pasted. */
  readonly next?: string;
}

/** Undefined for an error that states none, such as one from a node before 0.4.0. */
export function reasonOf(error: unknown): Reason | undefined {
  if (!(error instanceof CarillonError)) return undefined;
  const reason = error.facts["because"] as Partial<Reason> | null | undefined;
  return typeof reason?.kind === "string" && typeof reason.text === "string" ? reason as Reason : undefined;
}
