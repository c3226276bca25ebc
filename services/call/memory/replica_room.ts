/** Asks whether a node has room for a replica of a group. */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId, Millis, NodeId } from "../../../core/ids.ts";
import { logBytesOf } from "../../replica/held.ts";
import type { Context } from "../context.ts";
import { peerCall } from "../peers/operations.ts";
import { type Need, nothing, type Shortage } from "./move_room.ts";

const timeoutMs: Millis = 2_000;

const sizeCall = peerCall("replica-size", ({ replicas }, { group }: { group: GroupId }): Promise<Need> => {
  const { machine } = replicas.kv(group);
  const { entries, bytes } = machine.stats();
  const logBytes = replicas.logs.get(group)?.machine.stats().bytes ?? 0;
  const indexBytes = (entries === 0 ? 0 : machine.keyBytes) + logBytesOf(replicas, group);
  return Promise.resolve({ indexBytes, dataBytes: bytes + logBytes });
});

const roomCall = peerCall(
  "replica-room",
  ({ room }, { group, need }: { group: GroupId; need: Need }) =>
    room.reserve(`replica ${group}`, need, () => false),
);

/**
 * Null if the node has room, or if that is unknown. `isCopying`: it has a part of the replica already, so only a full disk
 * counts.
 */
export async function replicaShortage(
  { peers }: Pick<Context, "peers">,
  { group, node, isCopying }: { readonly group: GroupId; readonly node: NodeId; readonly isCopying: boolean },
): Promise<Shortage | null> {
  const calling = { what: (): string => "check the room for a replica", options: { timeoutMs } };
  try {
    const need = isCopying ? nothing : await peers.call(sizeCall, [group], { group }, calling);
    const shortage = await peers.call(roomCall, [], { group, need }, { ...calling, node });
    if (shortage === null) return null;
    return shortage.neededBytes > 0 || shortage.of === "disk" && shortage.freeBytes === 0 ? shortage : null;
  } catch (error) {
    if (error instanceof CarillonError) return null;
    throw error;
  }
}
