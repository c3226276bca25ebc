/** In a generated deployment, rollouts add the nodes. One that is invited by hand would be missing from the directory. */
import { CarillonError } from "../../../core/errors.ts";
import { reasonOf, reworded } from "../../../core/reasons.ts";
import { quoted } from "./refusals.ts";

/** Returns any other error as it is. */
export function withoutInvitation(error: unknown): unknown {
  const { kind, subject, next } = reasonOf(error) ?? {};
  if (!(error instanceof CarillonError) || !next?.startsWith("carillon nodes invite ")) return error;
  return reworded(
    error,
    kind === "not-joined"
      ? { text: `${subject} has not joined yet`, next: `carillon rollout up ${quoted(subject)}` }
      : { next: "carillon rollout --help", note: '"up --add" adds a machine, and "add-region" a region' },
  );
}
