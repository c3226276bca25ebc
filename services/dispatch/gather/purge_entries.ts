/** Deletes listed entries for `erase`, without passing them through the history (docs/design/store.md#erasure). */
import type { GroupId } from "../../../core/ids.ts";
import { latest, parsePosition, type Position, start } from "../../../core/position.ts";
import type { CallOptions, Entry } from "../../api.ts";
import type { Context } from "../../call/context.ts";
import { order } from "../../call/order.ts";
import { partitionsOf } from "../../call/partitions.ts";
import { peerCall } from "../../call/peers/operations.ts";
import { followingRedirects, keysMoving } from "../../call/peers/redirects.ts";
import { remapped } from "../../kv/remapped.ts";
import { kvService } from "../../machines/command.ts";
import { contains, type KeyRange } from "../../machines/keys.ts";
import { encodePurgeEntries } from "../../machines/kv/command.ts";
import type { KvResult } from "../../machines/kv/outcome.ts";
import { binaryString } from "../../memory/bytes.ts";

interface Part {
  readonly group: GroupId;
  readonly keys: KeyRange;
  /** The latest listed version. Whatever the group writes after the listing has a later one. */
  readonly through: Position;
}

const what = (): string => "erase these keys";

/** `entries`: one page of a scan, with at least one entry. Those that have changed since stay. */
export async function purgeEntries(
  context: Context,
  entries: readonly Pick<Entry, "keyBytes" | "version">[],
  options: CallOptions,
): Promise<void> {
  const listed = entries.map(({ keyBytes, version }) => ({ key: binaryString(keyBytes), version }));
  await followingRedirects(context, what, options, async () => {
    const partitions = partitionsOf(context.orderer.topology);
    for (const partition of partitions.covering(listed[0]!.key, `${listed.at(-1)!.key}\0`)) {
      const own = listed.filter(({ key }) => contains(partition, key));
      if (own.length === 0) continue;
      const { group } = partition;
      const keys = { from: own[0]!.key, to: `${own.at(-1)!.key}\0` };
      const through = own.reduce((last, { version }) => latest(last, parsePosition(version)!), start);
      const calling = { what, options, effect: "repeatable", avoidsLag: true } as const;
      await context.peers.call(purgeEntriesCall, [group], { group, keys, through }, calling);
    }
  });
}

const purgeEntriesCall = peerCall(
  "purge.entries",
  async (context, { group, keys, through }: Part, options) => {
    const bytes = encodePurgeEntries(keys, through);
    const { result } = await order<KvResult>(context, { service: kvService, group, bytes, what, options });
    if (result.kind === "erased") return null;
    const key = context.replicas.kv(group).machine.moves.leftOf(keys) ?? keys.from;
    await remapped(context, partitionsOf(context.orderer.topology), { key, group, what, options });
    throw keysMoving(what());
  },
);
