/**
 * Versions, offsets, fencing tokens and etcd's revisions have not gone back unannounced. They go back only when history is
 * lost, so every loss that the configuration records must be announced in its group, and etcd's counter must have jumped.
 */
import type { GroupSpec } from "../../../core/topology.ts";
import { factsCall } from "../../../services/call/reads/facts.ts";
import { announceLoss } from "../../../services/losses/announce.ts";
import { ownsCounter } from "../../../services/losses/revisions.ts";
import { counterKey, encodeCounter } from "../../../services/machines/kv/etcd_layout.ts";
import { isAnnounced, type LossId } from "../../../services/machines/kv/losses.ts";
import { recordedLosses } from "../recovery/losses.ts";
import type { Invariant, Pass, Violation } from "./invariant.ts";

export const lossesCall = factsCall("check.losses", ({ replicas }, group) => {
  const { losses, revisions } = replicas.kv(group).machine;
  return { losses: losses.all, revision: revisions.counter?.revision ?? null };
});

interface Due {
  readonly unannounced: readonly { readonly group: GroupSpec; readonly loss: LossId }[];
  /** Null unless etcd's counter is below a revision that an announcement has named. */
  readonly jump: { readonly group: GroupSpec; readonly revision: number } | null;
}

export const rising: Invariant = {
  async inspect(pass): Promise<readonly Violation[]> {
    const { unannounced, jump } = await dueIn(pass);
    const violations = unannounced.map(({ group, loss }) => ({
      kind: "unannounced-loss",
      group: group.id,
      message: `${eventOf(group, loss)}, but its readers are not told that history was lost`,
    }));
    if (jump === null) return violations;
    const message = `Group ${jump.group.name} may hand out the etcd revisions of lost writes again`;
    return [...violations, { kind: "reused-revisions", group: jump.group.id, message }];
  },

  async *repair(pass): AsyncGenerator<string> {
    for (const { group, loss } of (await dueIn(pass)).unannounced) {
      await announceLoss(pass.context, group, loss, pass.options);
      yield `${eventOf(group, loss)}, so its earlier history now counts as compacted`;
    }
    const { jump } = await dueIn(pass);
    if (jump === null) return;
    // Unlike an announcement, this write waits for the parked commands that hold the counter.
    const copy = encodeCounter({ revision: jump.revision, writtenAt: 0, first: 0, origin: 0, beganAt: 0 });
    await pass.services.kv.put(counterKey, copy, pass.options);
    yield `etcd's revisions continue above ${jump.revision}`;
  },
};

/** Asks nothing in a cluster that has had no loss. */
async function dueIn({ document, ask }: Pass): Promise<Due> {
  const affected = document.groups.filter((group) => recordedLosses(document, group).length > 0);
  if (affected.length === 0) return { unannounced: [], jump: null };
  const asked = document.groups.filter((group) => affected.includes(group) || ownsCounter(group));
  const all = (await Promise.all(asked.map(async (group) => {
    const facts = await ask(lossesCall, group.id, null);
    return facts === null ? [] : [{ group, ...facts }];
  }))).flat();
  const revision = Math.max(0, ...all.flatMap(({ losses }) => losses.map((loss) => loss.revision)));
  const low = all.find((one) => ownsCounter(one.group) && one.revision !== null && one.revision < revision);
  return {
    unannounced: all.flatMap(({ group, losses }) =>
      recordedLosses(document, group).filter((loss) => !isAnnounced(losses, loss)).map((loss) => ({
        group,
        loss,
      }))
    ),
    jump: low === undefined ? null : { group: low.group, revision },
  };
}

function eventOf({ name }: GroupSpec, { cause }: LossId): string {
  return `Group ${name} was ${cause === "give-up" ? "given up" : "recovered without its quorum"}`;
}
