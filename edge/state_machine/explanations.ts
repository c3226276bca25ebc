/** What each cause of a stall means to an operator (docs/operating/troubleshooting.md#a-state-machine-has-stopped). */
import type { PartitionStatus, StallCause } from "./status.ts";

export interface Explanation {
  readonly why: string;
  readonly outlook: string;
  /** A restart of the same code does not help. */
  readonly needsOperator: boolean;
}

const namesMax = 3;

export function explanationOf(cause: StallCause, { awaits = [], needs }: PartitionStatus): Explanation {
  const until = (why: string, when: string, needsOperator = true): Explanation => ({
    why,
    outlook: `its calls time out until ${when}`,
    needsOperator,
  });
  switch (cause) {
    case "no-replica":
      return until("no replica applies its commands", "a replica runs and has caught up", false);
    case "restoring":
      return until("a replica has begun to restore a snapshot", "a replica has caught up", false);
    case "snapshotting":
      return until(
        "a replica has begun to write a snapshot",
        "it has finished, or another replica runs",
        false,
      );
    case "exchange": {
      const names = awaits.slice(0, namesMax).join(", ") + (awaits.length > namesMax ? " and others" : "");
      return until(
        `it waits for an exchange with ${names || "another partition"}`,
        "each has a running replica",
        false,
      );
    }
    case "machine-failed":
      return until("the application's code has thrown an error", "corrected code runs");
    case "version": {
      const rules = needs === undefined
        ? "another version"
        : needs === 0
        ? "the code without a version"
        : `version ${needs}`;
      return until(
        `its replicas lack the rules of ${rules}, or may not read its snapshot`,
        "that code runs, or code that can continue from it",
      );
    }
    case "diverged":
      return until(
        "a replica does not reproduce what another has recorded",
        "the code that recorded it runs",
      );
    case "rolled-back":
      return until(
        "its logs do not match a replica's state, or each other",
        "a replica starts without its state, from intact logs",
      );
    case "newer-format":
      return until("a newer release has written a record", "the application's package is upgraded");
    case "failed":
      return until("a replica has stopped with an error", "its cause is removed");
  }
}

export function showCommand(partition: string): string {
  return `carillon machine show ${operandOf(partition)}`;
}

/** A name needs no quotes, but may look like a flag. */
export function operandOf(partition: string): string {
  return partition.startsWith("-") ? `-- ${partition}` : partition;
}
