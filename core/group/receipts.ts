/** Takes batches from proposers that do not see the group's log (see core/outside.ts), and tells them which are decided. */
import type { Entry } from "../entry.ts";
import { type Origin, originNode } from "../ids.ts";
import type { Submit } from "../message.ts";
import type { Group } from "./group.ts";

export class Receipts {
  readonly #group: Group;
  /** The sequence numbers that each origin has submitted to this coordinator, and that are not decided. */
  readonly #awaited = new Map<Origin, Set<number>>();
  readonly #due = new Map<Origin, number[]>();

  constructor(group: Group) {
    this.#group = group;
  }

  onSubmit({ after, batches }: Submit): void {
    const { repeats, coordinator, clock } = this.#group;
    for (const { origin, sequence } of batches) {
      if (repeats.has(origin, sequence)) this.#confirm(origin, sequence);
      else if (coordinator.ballot !== 0) {
        this.#awaited.set(origin, (this.#awaited.get(origin) ?? new Set()).add(sequence));
      }
    }
    if (coordinator.ballot === 0) return;
    clock.follow(after);
    coordinator.enqueue(batches);
  }

  learned({ batches }: Entry): void {
    if (this.#awaited.size === 0) return;
    for (const { origin, sequence } of batches) {
      const awaited = this.#awaited.get(origin);
      if (awaited?.delete(sequence)) this.#confirm(origin, sequence);
      if (awaited?.size === 0) this.#awaited.delete(origin);
    }
  }

  #confirm(origin: Origin, sequence: number): void {
    if (!this.#due.has(origin)) this.#due.set(origin, []);
    this.#due.get(origin)!.push(sequence);
  }

  flush(): void {
    const { id: group, context: { out }, coordinator } = this.#group;
    // Their proposers resend them to the next coordinator.
    if (coordinator.ballot === 0 && this.#awaited.size > 0) this.#awaited.clear();
    if (this.#due.size === 0) return;
    for (const [origin, sequences] of this.#due) {
      out.send([originNode(origin)], { kind: "receipt", group, origin, sequences });
    }
    this.#due.clear();
  }
}
