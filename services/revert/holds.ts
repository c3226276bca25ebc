/**
 * Keeps the history that a revert still reads, which its own writes would otherwise evict. A hold outlasts a revert that
 * is interrupted, so that it can be repeated.
 */
import type { GroupId } from "../../core/ids.ts";
import type { Position } from "../../core/position.ts";
import type { Context } from "../call/context.ts";
import type { KeyRange } from "../machines/keys.ts";

const holdMs = 600_000;
/** Bounds what abandoned reverts can cost. */
const holdsMax = 256;

/** The functions that end this node's holds, oldest first. */
const holdsOf = new WeakMap<Context, Map<string, () => void>>();

/** Begins or extends the hold with this name. It delays the erasure of `keys`, and of no others. */
export function hold(context: Context, group: GroupId, name: string, after: Position, keys?: KeyRange): void {
  const holds = holdsOf.get(context) ?? new Map<string, () => void>();
  holdsOf.set(context, holds);
  const id = `${group} ${name}`;
  const unhold = context.replicas.kv(group).machine.history.keep(after, keys);
  const end = (): void => {
    holds.delete(id);
    cancel();
    unregister();
    unhold();
  };
  holds.get(id)?.();
  if (holds.size === holdsMax) holds.values().next().value!();
  const cancel = context.after(holdMs, end);
  const unregister = context.activities.add(end);
  holds.set(id, end);
  if (context.activities.isClosing) end();
}

export function release(context: Context, group: GroupId, name: string): void {
  holdsOf.get(context)?.get(`${group} ${name}`)?.();
}
