/** Measures the room that moving keys take at a replica. */
import type { GroupId } from "../../../core/ids.ts";
import type { Context } from "../../call/context.ts";
import { checkNotCancelled, pause } from "../../call/ordering/move_steps.ts";
import { peerCall } from "../../call/peers/operations.ts";
import { type Need, nothing, plus } from "../../call/memory/move_room.ts";
import type { KeyRange } from "../../machines/keys.ts";
import { deadlineDataBytes, deadlineIndexBytes } from "../../machines/kv/deadlines.ts";
import type { KvMachine } from "../../machines/kv/machine.ts";
import { indexBytesOf } from "../../machines/store/key_index.ts";

/** Keys are measured in steps of a few milliseconds, and a call stays well within its timeout. */
const keysPerStep = 4_096;
const stepsPerCall = 64;
/** What a data file has for an entry besides its contents, and a second copy of its key. */
const itemBytes = 32;
const what = (): string => "measure moving keys";

/** What the target lacks of the range, if it has only copies of the source's entries. */
export async function needLeft(
  context: Context,
  { source, target, from, to }: KeyRange & { readonly source: GroupId; readonly target: GroupId },
  signal: AbortSignal,
): Promise<Need> {
  const measure = async (group: GroupId): Promise<Need> => {
    let whole = nothing;
    for (let rest: string | null = from; rest !== null;) {
      checkNotCancelled(signal, what());
      const range: KeyRange = { from: rest, to };
      const { need, next } = await context.peers.call(measureCall, [group], { ...range, group }, { what });
      [whole, rest] = [plus(whole, need), next];
    }
    return whole;
  };
  const [all, copied] = await Promise.all([measure(source), measure(target)]);
  return plus(all, copied, -1);
}

/** `sizes`: keys of the machine, each with the size of its type and value. */
export function needOf({ deadlines }: KvMachine, sizes: readonly (readonly [string, number])[]): Need {
  let [indexBytes, dataBytes] = [0, 0];
  for (const [key, size] of sizes) {
    const expires = deadlines.of(key) !== null;
    indexBytes += indexBytesOf(key.length) + (expires ? deadlineIndexBytes : 0);
    dataBytes += 2 * key.length + size + itemBytes + (expires ? deadlineDataBytes(key.length) : 0);
  }
  return { indexBytes, dataBytes };
}

/** `next`: where to continue; null at the end of the range. */
const measureCall = peerCall(
  "move-size",
  async (context, { group, from, to }: KeyRange & { readonly group: GroupId }) => {
    for (let need = nothing, steps = 1;; steps++, await pause(context)) {
      const { machine } = context.replicas.kv(group);
      const sizes = machine.sizes({ from, to }, keysPerStep);
      need = plus(need, needOf(machine, sizes));
      if (sizes.length < keysPerStep) return { need, next: null };
      from = `${sizes.at(-1)![0]}\0`;
      if (steps === stepsPerCall) return { need, next: from };
    }
  },
);
