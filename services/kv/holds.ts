/** Keeps history for a reader that makes several calls. A hold expires, so that an abandoned reader costs little. */
import type { GroupId } from "../../core/ids.ts";
import type { Position } from "../../core/position.ts";
import type { Context } from "../call/context.ts";
import type { KeyRange } from "../machines/keys.ts";

/** Bounds what abandoned readers can cost. */
const holdsMax = 256;

/** The holds of one kind of reader. */
export class Holds {
  readonly #holdMs: number;
  /** The functions that end each node's holds, oldest first. */
  readonly #endsOf = new WeakMap<Context, Map<string, () => void>>();

  constructor(holdMs: number) {
    this.#holdMs = holdMs;
  }

  /** Begins or extends the hold with this name. It delays the erasure of `keys`, and of no others. */
  hold(context: Context, group: GroupId, name: string, after: Position, keys?: KeyRange): void {
    const holds = this.#endsOf.get(context) ?? new Map<string, () => void>();
    this.#endsOf.set(context, holds);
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
    const cancel = context.after(this.#holdMs, end);
    const unregister = context.activities.add(end);
    holds.set(id, end);
    if (context.activities.isClosing) end();
  }

  release(context: Context, group: GroupId, name: string): void {
    this.#endsOf.get(context)?.get(`${group} ${name}`)?.();
  }
}
