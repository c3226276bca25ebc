/** Under `async`, holds back the acknowledgements of the groups that wait for a sync. Other groups pass them. */
import type { Envelope } from "../../../core/effects.ts";
import type { GroupId, Lsn } from "../../../core/ids.ts";
import { noGroup } from "../../../core/persistence.ts";

interface Hold {
  readonly group: GroupId;
  /** The records up to here precede the one that needs the sync. */
  readonly after: Lsn;
  readonly envelopes: Envelope[];
}

export class SyncHolds {
  /** Oldest first. */
  readonly #holds: Hold[] = [];

  get isEmpty(): boolean {
    return this.#holds.length === 0;
  }

  /** Some record of the append that follows `after` has to be synced. */
  add(group: GroupId, after: Lsn): void {
    const last = this.#holds.at(-1);
    if (last?.group !== group || last.after !== after) this.#holds.push({ group, after, envelopes: [] });
  }

  /** Whether a message that acknowledges the records up to `lsn` has to wait. If so, `release` returns it later. */
  keeps(envelope: Envelope, lsn: Lsn): boolean {
    const group = "group" in envelope.message ? envelope.message.group : noGroup;
    const hold = this.#holds.findLast((one) => one.group === group && one.after < lsn);
    hold?.envelopes.push(envelope);
    return hold !== undefined;
  }

  /** The appends up to here are synced. */
  release(upTo: Lsn): Envelope[] {
    const count = this.#holds.findLastIndex(({ after }) => after < upTo) + 1;
    return this.#holds.splice(0, count).flatMap(({ envelopes }) => envelopes);
  }

  /** The groups for which fewer than the `written` records count as persisted, and how many do. */
  limits(written: Lsn): Map<GroupId, Lsn> {
    const limits = new Map<GroupId, Lsn>();
    for (const { group, after } of this.#holds) {
      if (after < written && !limits.has(group)) limits.set(group, after);
    }
    return limits;
  }
}
