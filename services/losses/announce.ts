/** Announces lost history in a group's log, after which its replicas refuse the readers that reach across it. */
import type { GroupId } from "../../core/ids.ts";
import { comparePositions, type Position, start } from "../../core/position.ts";
import type { GroupSpec } from "../../core/topology.ts";
import type { CallOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { factsCall } from "../call/reads/facts.ts";
import { orderAt } from "../call/ordering/order_at.ts";
import { kvService } from "../machines/command.ts";
import { counterKey } from "../machines/kv/etcd_layout.ts";
import { encodeAnnounce, type Loss, type LossId } from "../machines/kv/losses.ts";
import { ownsCounter, revisionAfterLoss } from "./revisions.ts";

/** Idempotent. All earlier history of the group counts as lost. */
export async function announceLoss(
  context: Context,
  group: GroupSpec,
  loss: LossId,
  options?: CallOptions,
): Promise<void> {
  const revision = ownsCounter(group) ? await revisionAfterLoss(context, options) : 0;
  await announce(context, group.id, { ...loss, since: start, until: start, revision }, options);
}

/**
 * Announces that the time before this cluster's first write belongs to another cluster. Its own history stays readable, so a
 * restore beside live data can still be reverted, unless it `replaces` that cluster.
 */
export async function announceRestore(
  context: Context,
  options?: CallOptions,
  replaces = false,
): Promise<void> {
  const { groups, order } = context.orderer.topology;
  // Under `rr`, there are no times, and every history has the same positions.
  if (order.merge !== "ts") return;
  const ids = groups.filter(({ spans }) => spans.length === 0).map(({ id }) => id);
  const calling = { what: () => "announce the restore", options, avoidsLag: true };
  const firsts = replaces ? [] : await Promise.all(
    ids.map((group) => context.peers.call(firstWriteCall, [group], { group, args: null }, calling)),
  );
  const [first] = firsts.filter((one) => one !== null).sort(comparePositions);
  const until = first === undefined ? start : { major: first.major - 1, group: 0xffff, minor: 0xff };
  const loss = { cause: "restore", epoch: 0, since: start, until, revision: 0 } as const;
  await Promise.all(ids.map((group) => announce(context, group, loss, options)));
}

async function announce(context: Context, group: GroupId, loss: Loss, options?: CallOptions): Promise<void> {
  const step = { group, service: kvService, bytes: encodeAnnounce(loss), what: "announce lost history" };
  await orderAt(context, step, true, options);
}

/** Null if no key has been written. Any call to the etcd port writes the counter, so that does not count. */
const firstWriteCall = factsCall("losses.first-write", ({ replicas }, group): Position | null => {
  const { replica, machine: { history: { oldest, changes } } } = replicas.kv(group);
  if (comparePositions(oldest, start) > 0) {
    // The first write has been evicted, but the first gap usually still shows the group's first command.
    return [oldest, replica.gaps.all[0]?.after ?? oldest].sort(comparePositions)[0]!;
  }
  for (let number = changes.first; number < changes.end; number++) {
    const run = changes.runOf(number);
    if (run.key(number - run.first) !== counterKey) return run.position(number - run.first);
  }
  return null;
});
