/** Describes durable data that has become unreadable. */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId, Instance } from "../../../core/ids.ts";
import type { Disk } from "../../runtime.ts";

export interface Damage {
  readonly file: string;
  readonly offset: number;
  /** What is wrong, as a clause for an error message. */
  readonly reason: string;
  /** The entry that cannot be read back, if it is known. */
  readonly group: GroupId | null;
  readonly instance: Instance | null;
}

export function damageAt(file: string, offset: number, reason: string): Damage {
  return { file, offset, reason, group: null, instance: null };
}

export function missing(file: string): Damage {
  return damageAt(file, 0, missingReason);
}

const missingReason = "it is missing";

/** Returns the error for damage that prevents a node from starting. */
export function startupError(
  { root }: Pick<Disk, "root">,
  { file, offset, reason }: Damage,
  where: "at" | "after" = "at",
): CarillonError {
  const what = reason === missingReason ? "is missing" : `is damaged ${where} byte ${offset}: ${reason}`;
  return new CarillonError("corrupt", `Cannot start: "${root}/${file}" ${what}`, {
    facts: { file, offset, reason },
  });
}
