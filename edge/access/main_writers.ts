/** Tells whether a client is nearly the only writer of a group, and so may move to its coordinator (docs/design/calls.md). */
import type { GroupId } from "../../core/ids.ts";
import { loopWrites } from "../formats/hints.ts";

/** Less than twice a client's own, so that two clients cannot both qualify. */
const commandsMax = loopWrites * 1.5;

export class MainWriters {
  /** The last request for each group. */
  readonly #last = new Map<GroupId, { readonly loop: string; readonly commands: number }>();

  /** `loop` identifies the client, which asks once in `loopWrites` writes. `commands`: those that the group has applied. */
  confirms(group: GroupId, loop: string, commands: number): boolean {
    const last = this.#last.get(group);
    this.#last.set(group, { loop, commands });
    if (last?.loop !== loop) return false;
    // With fewer, the client also writes to other groups.
    return commands - last.commands >= loopWrites && commands - last.commands <= commandsMax;
  }
}
