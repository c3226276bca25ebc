/** The entry node asks a group's replicas in turn for a response that its delegate has not sent in time. */
import type { GroupId, Millis, Origin, Stamp } from "../../core/ids.ts";
import { mark } from "../../core/mark.ts";
import type { Contacts } from "./contacts.ts";
import { anyIncarnation, type Courier } from "./courier.ts";

export const reviewMs: Millis = 50;
export const queryMsMax: Millis = 1_000;
/** For so long, a delegate that responds to other commands counts as slow. Queries would add to its group's load. */
const graceMs: Millis = 2_000;

/** A group that has more to report about an attempt. */
export interface Expected {
  readonly delegate: Origin;
  readonly sentMs: Millis;
  /** When to query the group next. */
  dueMs: Millis;
  queries: number;
  hasVote: boolean;
}

export class Queries {
  readonly #contacts: Contacts;
  readonly #courier: Pick<Courier, "send">;
  readonly #respondedMs = new Map<Origin, Millis>();

  constructor(contacts: Contacts, courier: Pick<Courier, "send">) {
    this.#contacts = contacts;
    this.#courier = courier;
  }

  onResponse(from: Origin, now: Millis): void {
    this.#respondedMs.set(from, now);
  }

  /** No attempt is in flight. */
  clear(): void {
    this.#respondedMs.clear();
  }

  sendIfDue(
    { service, groups }: { readonly service: number; readonly groups: readonly GroupId[] },
    stamp: Stamp,
    group: GroupId,
    expected: Expected,
    now: Millis,
  ): void {
    const { delegate, sentMs, dueMs, queries, hasVote } = expected;
    if (dueMs > now) return;
    const silentMs = now - (this.#respondedMs.get(delegate) ?? -Infinity);
    if (queries === 0 && silentMs < dueMs - sentMs && now - sentMs < graceMs) return;
    const { rttMs } = this.#contacts.of(group);
    const nodes = this.#contacts.replicasOf(group);
    if (nodes.length === 0) return;
    expected.dueMs = now + rttMs + Math.min(reviewMs * 2 ** Math.floor(queries / nodes.length), queryMsMax);
    MARK: mark?.("commit: an overdue group is queried", true, group);
    const query = { kind: "query", group, service, groups, stamp, ...hasVote && { hasVote } } as const;
    this.#courier.send(anyIncarnation(nodes[expected.queries++ % nodes.length]!), query);
  }
}
