/**
 * A group that is recovered from a lagging copy parks commands again whose decision it had logged. The other groups may
 * have dropped that decision since, and take its queries for those of a lagging replica. These are the facts from which
 * the check of the cluster finds such commands (docs/design/recovery.md).
 */
import type { GroupId } from "../../core/ids.ts";
import { latest } from "../../core/position.ts";
import { type FactsCall, factsCall } from "../call/reads/facts.ts";
import type { Context } from "../call/context.ts";
import { passed } from "../call/ready.ts";
import type { Claim } from "../machines/parking/claims.ts";
import { isReadLock, type Parked } from "../machines/parking/parked.ts";
import type { MultiGroupId } from "../machines/parking/parking.ts";
import { voteStatusOf } from "../commit/votes.ts";

/** `dropped`: this group knows that the asker had logged the decision. `available`: it responds to queries as usual. */
export type Recollection = "committed" | "dropped" | "available";

interface Question {
  readonly asker: GroupId;
  readonly commands: readonly MultiGroupId[];
}

/** In the order of positions, for each replica. */
export const undecidedCall: FactsCall<null, readonly MultiGroupId[]> = factsCall(
  "undecided",
  (context, group) =>
    undecidedIn(context, group).map(({ position, origin, name, service, participants }) => (
      { position, origin, name, service, participants }
    )),
);

export const recollectCall: FactsCall<Question, readonly Recollection[]> = factsCall(
  "recollect",
  async (context, group, { asker, commands }: Question, options) => {
    const found: Recollection[] = [];
    for (const command of commands) {
      const { service, position } = command;
      const replica = context.replicas.replicaOf(group, service) ?? context.replicas.messages(group).replica;
      if (replica.parking.commits.hasDecided(asker, service, position)) {
        await passed(context, replica, position, options, () => "check the group");
      }
      const { kind } = voteStatusOf(replica.parking, latest(replica.applied, position), command, asker);
      found.push(kind === "committed" ? kind : kind === "unknown" ? "dropped" : "available");
    }
    return found;
  },
);

/** What the named commands write, and the commands behind them, whose checks and offsets may depend on them. */
export const affectedCall: FactsCall<readonly string[], readonly Claim[]> = factsCall(
  "affected",
  (context, group, names: readonly string[]) => {
    const wanted = new Set(names);
    // The set grows during iteration.
    const affected = new Set(undecidedIn(context, group).filter(({ name }) => wanted.has(name)));
    const claims = new Map<string, Claim>();
    for (const parked of affected) {
      for (const later of parked.holdsBack) affected.add(later);
      for (const { from, to, writes } of parked.claims) {
        if (writes) claims.set(JSON.stringify([from, to]), { from, to, writes });
      }
    }
    return [...claims.values()];
  },
);

/** A group gives up a read lock without the others. */
function undecidedIn({ replicas }: Context, group: GroupId): readonly Parked[] {
  return replicas.ofUsers.flatMap(({ home, parking }) => home === group ? [...parking.all] : [])
    .filter((parked) =>
      parked.participants.length > 1 && parked.outcome === null && parked.decision === null &&
      !isReadLock(parked)
    );
}
