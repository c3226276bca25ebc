/**
 * The errors with which a replica stops or becomes a standby, rather than skip a command or continue with a wrong
 * state.
 */
import { CarillonError } from "../../core/errors.ts";
import { hasCode } from "../util/errors.ts";
import type { Context } from "./context.ts";
import type { NoticeReason } from "./records.ts";

type Identity = Pick<Context, "partition" | "version">;

/** The reason why a replica cannot apply commands for now, and what it needs to continue. */
export interface Obstacle {
  /** The replica needs a state that includes the record at this offset. With -1, any state suffices. */
  readonly at: number;
  /** The version that is active in the partition at that offset. */
  readonly version: number;
  /** The higher `version` has requested a handover, so this replica must take a snapshot for it. */
  readonly handsOver?: boolean;
  /** The divergence with which the replica stops, unless it obtains such a state. */
  readonly error?: CarillonError;
  /** A replica of `version` has begun the command at `at`, and may still complete it. */
  readonly isOpen?: boolean;
  /**
   * Replaces `error` if `apply` of that version has thrown at this command. The usual advice, to start that version
   * again, would not help.
   */
  readonly errorIfThrown?: CarillonError | undefined;
  /** The replica has diverged too often, and continues only if no other replica makes progress. */
  readonly isPassive?: boolean;
}

/**
 * Ends an execution. The replica itself continues: it waits until the obstacle is resolved, and loads a state again.
 */
export class Interruption extends Error {
  readonly obstacle: Obstacle;

  constructor(obstacle: Obstacle) {
    super(obstacle.error?.message ?? "Cannot continue from this state: the replica loads another");
    this.obstacle = obstacle;
  }
}

export function reasonOf({ facts }: CarillonError): NoticeReason {
  const reasons = ["machine-failed", "diverged", "rolled-back", "newer-format"] as const;
  return reasons.find((reason) => reason === facts["reason"]) ?? "failed";
}

/** A method of the user's machine has thrown. */
export function machineFailed(
  partition: string,
  what: string,
  cause: unknown,
  offset?: number,
): CarillonError {
  const why = cause instanceof Error ? cause.message : String(cause);
  return new CarillonError(
    "internal",
    `Cannot continue the replica of "${partition}": ${what} has failed (${why}). No command was skipped; ` +
      "correct the cause, and start the replica again",
    { cause, facts: { reason: "machine-failed", partition, ...offset !== undefined && { offset } } },
  );
}

export function isMachineFailure(error: unknown): boolean {
  return error instanceof CarillonError && error.facts["reason"] === "machine-failed";
}

/**
 * `what` describes the result, effect or state that differs from another replica's. `rules` is the version under which
 * it was computed.
 */
export function diverged(
  { partition, version }: Identity,
  offset: number,
  what: string,
  rules: number = version,
): Interruption {
  const remedy = rules === version
    ? `keep its rules in a higher version: \`rulesVersion: ${version + 1}, earlierVersions: [${version}]\``
    : `correct the rules of version ${rules} in this code`;
  const error = new CarillonError(
    "corrupt",
    `Cannot continue the replica of "${partition}": at offset ${offset}, ${what}. ` +
      "`apply` is not deterministic, the code has changed without a new version, or `snapshot` and `restore` do not reproduce " +
      `the state. Start the build that has recorded it, or ${remedy}. If several builds have shared this version, ` +
      "start the last one on its own store, and `stop()` it, which leaves a snapshot. If the build is gone for good, let this code " +
      `replay the commands, which can change their effects: carillon machine accept ${partition} ${version}`,
    { facts: { reason: "diverged", partition, offset } },
  );
  return new Interruption({ at: offset, version, error });
}

/** A warning that does not stop the replica, since most new builds do not change what `apply` does. */
export function uncheckedReplay(
  { partition, version }: Identity,
  offset: number,
  build: string,
): CarillonError {
  return new CarillonError(
    "config",
    `Cannot check the replay of "${partition}" from offset ${offset}: build "${build}" has completed commands under version ` +
      `${version} too, and has recorded no digest that this build can compare. The replica continues. If the rules have changed, ` +
      "so have the effects of those commands: correct them with new commands, and raise `rulesVersion`. " +
      "To avoid unchecked replays, give the machine `digestEffects`, or a `rulesVersion` and await `stop()` before a deployment",
    { facts: { partition, offset, build } },
  );
}

/**
 * The replica would send another value than is recorded for an exchange. `begunBy` is the version that recorded the
 * exchange, if this replica applies the command under a different one.
 */
export function otherExchange(
  { partition, version }: Identity,
  offset: number,
  what: string,
  begunBy?: number,
): Interruption {
  const advice = begunBy === undefined
    ? ""
    : `Version ${begunBy} has begun it, so start that code once, or keep its rules with \`earlierVersions\`. `;
  const error = new CarillonError(
    "corrupt",
    `Cannot continue the replica of "${partition}": at offset ${offset}, ${what}. The other partitions may have acted on that, ` +
      "so `apply` must repeat this command's exchanges, and do what they have promised. " +
      `${advice}If no code can, correct the partitions' states after: carillon machine accept ${partition} ${version} --force`,
    { facts: { reason: "diverged", partition, offset, ...begunBy !== undefined && { needs: begunBy } } },
  );
  if (begunBy === undefined) return new Interruption({ at: offset, version, error });
  const errorIfThrown = otherExchange({ partition, version }, offset, what).obstacle.error;
  return new Interruption({ at: offset, version: begunBy, error, isOpen: true, errorIfThrown });
}

export function notReproduced({ partition, version }: Identity, writer: number): CarillonError {
  const advice = writer > version
    ? `That is from version ${writer}, so deploy the old rules as version ${
      writer + 1
    }, with a \`restore\` for its items`
    : "`restore` must replace the whole state, and other items need a new version";
  return new CarillonError(
    "corrupt",
    `Cannot start a replica of "${partition}": after \`restore\`, \`snapshot\` lists other items than the snapshot has. ${advice}. ` +
      `To continue with what \`restore\` has made of it: carillon machine accept ${partition} ${version}`,
    { facts: { reason: "diverged", partition } },
  );
}

/** A warning that does not stop the replica, which continues once a suitable snapshot exists. */
export function lacksRules({ partition, version }: Identity, needs: number): CarillonError {
  const code = needs === 0
    ? "the code without a version, on this release of the package,"
    : `version ${needs}`;
  return new CarillonError(
    "behind",
    `Cannot continue "${partition}" with version ${version} yet: no snapshot has all commands that version ${needs} has completed. ` +
      `Start ${code} until it has taken one, or a higher version that has its rules and \`earlierVersions: [${needs}]\`. ` +
      "If that code is gone for good, let this code replay the commands, which can change their effects: " +
      `carillon machine accept ${partition} ${version}`,
    { retryable: true, facts: { partition, needs } },
  );
}

/** A warning that does not stop the replica, since a replica of the higher version may return. */
export function unreadableState({ partition, version }: Identity, needs: number): CarillonError {
  return new CarillonError(
    "behind",
    `Cannot continue "${partition}" with version ${version}: version ${needs} has written its snapshot, and has not declared ` +
      `\`readableFrom: ${version}\`. Start version ${needs} again, or deploy the old rules under a higher version that reads the new ` +
      `items. If the items mean the same in both versions: carillon machine accept ${partition} ${version}`,
    { retryable: true, facts: { partition, needs } },
  );
}

export function newerRecord(partition: string, offset: number): CarillonError {
  return new CarillonError(
    "config",
    `Cannot apply the command at offset ${offset} of "${partition}": a newer release has written it; upgrade this program's ` +
      `package. If it was appended by mistake: carillon machine skip ${partition} ${offset}`,
    { facts: { reason: "newer-format", partition, offset } },
  );
}

export function rolledBack(partition: string, why: string, cause?: unknown): CarillonError {
  return new CarillonError(
    "compacted",
    `Cannot continue the replica of "${partition}": ${why}. The log was restored, rolled back or replaced, so this state may ` +
      "contain commands that are lost. Save what you need of it, and start the replica without its state and cursor, such as on a new database file",
    { cause, facts: { reason: "rolled-back", partition } },
  );
}

/**
 * Turns the errors of a read from a log that was rolled back, deleted or replaced into a `rolled-back` error. Returns
 * others unchanged.
 */
export function explainLoss(partition: string, error: unknown): unknown {
  if (!hasCode(error, "compacted", "not-found", "past-tail")) return error;
  return rolledBack(partition, `its log no longer has what it has read (${error.message})`, error);
}

/** The partition's logs are inconsistent with each other, so no replica can start from them. */
export function unusableLogs(partition: string, why: string): CarillonError {
  return new CarillonError(
    "corrupt",
    `Cannot start a replica of "${partition}": ${why}. Delete its four logs, restore them from one backup ` +
      `with \`--prefix ${partition}/ --existing keep\`, and start the replicas without their state`,
    { facts: { reason: "rolled-back", partition } },
  );
}

/** A warning that does not stop the replica, which starts once snapshots become less frequent. */
export function outrun(partition: string, restarts: number): CarillonError {
  return new CarillonError(
    "behind",
    `Cannot start the replica of "${partition}" yet: a newer snapshot has replaced the one that it was restoring, ${restarts} times. ` +
      "It keeps trying; raise snapshotEvery at the other replicas, or make `restore` faster",
    { retryable: true, facts: { partition } },
  );
}
