/** A replica of a `star` group falls behind under a steady load of 32 KB entries. All limits are the defaults. */
import { expect } from "bun:test";
import type { Input } from "../../core/effects.ts";
import type { Millis, NodeId } from "../../core/ids.ts";
import { defaultLimits } from "../../core/limits.ts";
import type { Message } from "../../core/message.ts";
import { CoreNode } from "../../core/node.ts";
import { parseTopology } from "../../core/topology.ts";
import { payloadBytesMax } from "../../edge/network/link/queue.ts";
import { slow } from "../harness/slow.ts";
import { JournalState } from "../sim/journal_state.ts";

const topology = parseTopology({ nodes: ["n1", "n2", "n3"].map((name) => ({ name })) });
const payload = new Uint8Array(32 << 10);
const queuedMax = payloadBytesMax / payload.byteLength;

interface Member {
  readonly core: CoreNode;
  readonly journal: JournalState;
  lsn: number;
  wakeAt: Millis;
}

/** A lane of a link to n3. It drops what does not fit. */
interface Lane {
  readonly from: NodeId;
  readonly messages: Message[];
  /** In entries: of all its messages, and what has been transmitted of the first. */
  queued: number;
  sent: number;
}

/** n1 coordinates. The lanes with entries for n3 share its capacity equally, and other messages need none. */
class Star {
  readonly #members = new Map<NodeId, Member>();
  readonly #inputs = new Map<Millis, { readonly to: NodeId; readonly input: Input }[]>();
  readonly #lanes = new Map<string, Lane>();
  readonly #oneWayMs: Millis;
  #now = 1_000;
  #tickets = 0;
  #credit = 0;
  #turn = 0;

  constructor(oneWayMs: Millis) {
    this.#oneWayMs = oneWayMs;
    for (const id of [1, 2, 3]) {
      const core = new CoreNode({
        ...{ id, topology, durability: "sync", seed: id, incarnation: 1 },
        limits: defaultLimits,
      });
      this.#members.set(id, { core, journal: new JournalState(), lsn: 0, wakeAt: 0 });
    }
    this.run(4_000, { load: 0, capacity: 1 });
  }

  /** The entries that n1 has decided, and n3 has not. */
  get lag(): number {
    const [first, third] = [1, 3].map((id) => this.#members.get(id)!.core.view().groups[0]!.decided);
    return first! - third!;
  }

  /** Both rates are entries in a millisecond. */
  run(forMs: Millis, { load, capacity }: { readonly load: number; readonly capacity: number }): void {
    for (const end = this.#now + forMs; this.#now < end; this.#now++) {
      for (let count = 0; count < load; count++) {
        this.#after(0, 1, { kind: "propose", group: 1, ticket: ++this.#tickets, payload });
      }
      this.#transmit(capacity);
      for (const [to, { wakeAt }] of this.#members) {
        if (wakeAt <= this.#now) this.#after(0, to, { kind: "wake" });
      }
      for (const { to, input } of this.#inputs.get(this.#now) ?? []) this.#step(to, input);
      this.#inputs.delete(this.#now);
    }
  }

  #transmit(capacity: number): void {
    this.#credit = Math.min(this.#credit, 0) + capacity;
    for (; this.#credit > 0; this.#credit--) {
      const busy = [...this.#lanes.values()].filter(({ queued }) => queued > 0);
      const lane = busy[this.#turn++ % busy.length];
      if (lane === undefined) return;
      if (++lane.sent < entriesIn(lane.messages[0]!)) continue;
      lane.queued -= lane.sent;
      lane.sent = 0;
      this.#after(this.#oneWayMs, 3, { kind: "receive", from: lane.from, message: lane.messages.shift()! });
    }
  }

  #after(ms: Millis, to: NodeId, input: Input): void {
    this.#inputs.getOrInsert(this.#now + ms, []).push({ to, input });
  }

  #step(id: NodeId, input: Input): void {
    const member = this.#members.get(id)!;
    member.core.step(input, { mono: this.#now, wall: 40_000_000_000_000 + this.#now * 1_000 });
    const { records, reads, send, sendAfterPersist, wakeAt } = member.core.drain();
    member.wakeAt = wakeAt;
    for (const record of records) member.journal.apply(record);
    if (records.length > 0) this.#after(0, id, { kind: "persisted", upTo: member.lsn += records.length });
    for (const { request, group, from } of reads) {
      const count = defaultLimits.fetchBytes / payload.byteLength - 1;
      const entries = member.journal.group(group).entries.slice(from - 1, from - 1 + count);
      this.#after(0, id, { kind: "read", request, entries });
    }
    for (const { to, message } of [...send, ...sendAfterPersist]) {
      for (const receiver of to) this.#post(id, receiver, message);
    }
  }

  #post(from: NodeId, to: NodeId, message: Message): void {
    if (to !== 3 || entriesIn(message) === 0) {
      return this.#after(to === 3 || from === 3 ? this.#oneWayMs : 0, to, { kind: "receive", from, message });
    }
    const lane = this.#lanes.getOrInsert(`${from} ${message.kind}`, {
      from,
      messages: [],
      queued: 0,
      sent: 0,
    });
    if (lane.queued + entriesIn(message) > queuedMax) return;
    lane.messages.push(message);
    lane.queued += entriesIn(message);
  }
}

function entriesIn(message: Message): number {
  return message.kind === "accept" ? 1 : message.kind === "entries" ? message.entries.length : 0;
}

slow.test.each([[1, 1.5], [40, 1.5], [150, 4]])(
  "a replica that was slow catches up under load, %d ms away and with %d times the load's bandwidth",
  (oneWayMs, capacity) => {
    const star = new Star(oneWayMs);
    star.run(3_000, { load: 1, capacity: 0.1 });
    expect(star.lag).toBeGreaterThan(defaultLimits.aheadEntries + queuedMax);
    star.run(11_000, { load: 1, capacity });
    expect(star.lag).toBeLessThan(oneWayMs + 5);
  },
);

slow.test("a replica with more entries on its path than it could buffer still receives each at once", () => {
  const [oneWayMs, load] = [150, 3];
  const star = new Star(oneWayMs);
  star.run(1_500, { load, capacity: 100 });
  expect(star.lag).toBeLessThan(load * (oneWayMs + 5));
});
