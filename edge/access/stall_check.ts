/** Tells whether this node's own writes are stuck, which the timeout of an impatient caller does not prove. */
import type { GroupId, Instance, Millis } from "../../core/ids.ts";
import type { NodeView } from "../../core/view.ts";

const sampleMs = 1_000;

/** The function returns whether a group that had commands waiting at the previous sample has decided nothing since. */
export function stallCheck(clock: { mono(): Millis }, view: () => NodeView): () => boolean {
  let waiting = new Map<GroupId, Instance>();
  let sampledAtMs = -Infinity;
  let isStalled = false;
  return () => {
    if (clock.mono() - sampledAtMs < sampleMs) return isStalled;
    sampledAtMs = clock.mono();
    const busy = view().groups.filter(({ pendingCommands }) => pendingCommands > 0);
    isStalled = busy.some(({ group, decided }) => waiting.get(group) === decided);
    waiting = new Map(busy.map(({ group, decided }) => [group, decided]));
    return isStalled;
  };
}
