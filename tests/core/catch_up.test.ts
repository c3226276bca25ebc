/** A replica 160 ms away catches up through a window of chunks. Chunks are small here, and a window has sixteen. */
import { expect, test } from "bun:test";
import type { Input } from "../../core/effects.ts";
import type { Millis, NodeId } from "../../core/ids.ts";
import { defaultLimits, type Limits } from "../../core/limits.ts";
import type { Message } from "../../core/message.ts";
import { CoreNode } from "../../core/node.ts";
import { parseTopology } from "../../core/topology.ts";
import { slow } from "../harness/slow.ts";
import { JournalState } from "../sim/journal_state.ts";

const topology = parseTopology({ nodes: ["n1", "n2", "n3"].map((name) => ({ name })) });
const fetchBytes = 1_100;
/** Each entry fills a chunk. */
const payload = new Uint8Array(1_000);
const missed = 200;

interface Options {
  readonly roundTripMs?: Millis;
  /** How long a chunk occupies the path. */
  readonly chunkMs?: Millis;
  readonly limits?: Partial<Limits>;
  /** Replaces a message from or to n3; null loses it. */
  readonly change?: (message: Message, from: NodeId) => Message | null;
  /** Another message that arrives just before this one. */
  readonly also?: (message: Message) => Message | null;
  /** Each message from or to n3 arrives again after this time. */
  readonly againMs?: Millis;
}

/** n1 and n2 are close to each other, and have decided `missed` entries before n3 starts. */
class Far {
  now = 1_000;
  /** Chunks sent to n3, and the most that were in flight. */
  chunks = 0;
  inFlightMax = 0;
  /** The entries that n3 has to fetch: `missed`, and the `start` of any ballot among them. */
  readonly lacking: number;
  readonly #options: Options;
  readonly #nodes = new Map<NodeId, { core: CoreNode; journal: JournalState; lsn: number; wakeAt: Millis }>();
  #inputs: { readonly at: Millis; readonly to: NodeId; readonly input: Input }[] = [];
  #firstFetchAt = Infinity;
  #freeAt = 0;
  #tickets = 0;

  constructor(options: Options = {}) {
    this.#options = options;
    for (const id of [1, 2, 3]) this.#start(id);
    this.#run(2_000);
    const third = this.#nodes.get(3)!;
    this.#nodes.delete(3);
    for (let entry = 0; entry < missed; entry++) this.#run(10, 1);
    this.#nodes.set(3, third);
    this.lacking = this.#decidedAt(1) - this.#decidedAt(3);
  }

  /** Returns the round trips from n3's first fetch until it lacks at most what was decided in the last of them. */
  catchUp(entriesPerRoundTrip = 0): number {
    const { roundTripMs = 160 } = this.#options;
    for (const end = this.now + 600_000; this.#decidedAt(3) < this.#decidedAt(1) - entriesPerRoundTrip;) {
      if (this.now > end) return Infinity;
      this.#run(roundTripMs, entriesPerRoundTrip);
    }
    return Math.floor((this.now - this.#firstFetchAt) / roundTripMs);
  }

  #decidedAt(id: NodeId): number {
    return this.#nodes.get(id)!.core.view().groups[0]!.decided;
  }

  #start(id: NodeId): void {
    const limits = {
      ...defaultLimits,
      fetchBytes,
      entryBytes: 1,
      windowBytes: 8 * fetchBytes,
      aheadEntries: 256,
    };
    const core = new CoreNode({
      ...{ id, topology, durability: "sync", seed: id, incarnation: 1 },
      limits: { ...limits, ...this.#options.limits },
    });
    this.#nodes.set(id, { core, journal: new JournalState(), lsn: 0, wakeAt: this.now });
  }

  #run(forMs: Millis, proposals = 0): void {
    for (let count = 0; count < proposals; count++) {
      const input = { kind: "propose", group: 1, ticket: ++this.#tickets, payload } as const;
      this.#inputs.push({ at: this.now + count * forMs / proposals, to: 1, input });
    }
    for (const end = this.now + forMs; this.now < end; this.now++) {
      const due = this.#inputs.filter(({ at }) => at <= this.now);
      this.#inputs = this.#inputs.filter(({ at }) => at > this.now);
      for (const { to, input } of due) this.#step(to, input);
      for (const [id, { wakeAt }] of this.#nodes) if (wakeAt <= this.now) this.#step(id, { kind: "wake" });
    }
  }

  #step(id: NodeId, input: Input): void {
    const node = this.#nodes.get(id);
    if (node === undefined) return;
    node.core.step(input, { mono: this.now, wall: 40_000_000_000_000 + this.now * 1_000 });
    const { records, reads, send, sendAfterPersist, wakeAt } = node.core.drain();
    node.wakeAt = wakeAt;
    const soon = (next: Input): number => this.#inputs.push({ at: this.now, to: id, input: next });
    for (const record of records) node.journal.apply(record);
    if (records.length > 0) soon({ kind: "persisted", upTo: node.lsn += records.length });
    for (const { request, group, from } of reads) {
      soon({ kind: "read", request, entries: node.journal.group(group).entries.slice(from - 1, from) });
    }
    for (const { to, message } of [...send, ...sendAfterPersist]) {
      for (const one of [this.#options.also?.(message), message]) {
        if (one) { for (const receiver of to) this.#post(id, receiver, one); }
      }
    }
  }

  #post(from: NodeId, to: NodeId, sent: Message): void {
    const { roundTripMs = 160, chunkMs = 0, change = (same) => same, againMs } = this.#options;
    const isFar = from === 3 || to === 3;
    const message = isFar ? change(sent, from) : sent;
    if (message === null || !this.#nodes.has(to)) return;
    if (message.kind === "fetch") this.#firstFetchAt = Math.min(this.#firstFetchAt, this.now);
    const leavesAt = message.kind === "entries"
      ? this.#freeAt = Math.max(this.now, this.#freeAt) + chunkMs
      : this.now;
    const at = leavesAt + (isFar ? roundTripMs / 2 : 0);
    const input = { kind: "receive", from, message } as const;
    this.#inputs.push({ at, to, input });
    if (isFar && againMs !== undefined) this.#inputs.push({ at: at + againMs, to, input });
    if (message.kind !== "entries") return;
    this.chunks++;
    const inFlight = this.#inputs.filter(({ input }) =>
      input.kind === "receive" && input.message.kind === "entries"
    );
    this.inFlightMax = Math.max(this.inFlightMax, inFlight.length);
  }
}

test.each([
  ["memory", {}],
  ["the journal", { suffixEntries: 4 }],
])("200 chunks from %s take 17 round trips, each is sent once, and the window is kept", (_, limits) => {
  const far = new Far({ limits });
  expect(far.catchUp()).toBeLessThanOrEqual(17);
  expect(far.chunks).toBe(far.lacking);
  expect(far.inFlightMax).toBeLessThanOrEqual(17);
});

test("a replica gains on a load of eight chunks in each round trip", () => {
  expect(new Far().catchUp(8)).toBeLessThanOrEqual(35);
});

test("on a LAN, one chunk is in flight", () => {
  const far = new Far({ roundTripMs: 2 });
  far.catchUp();
  expect([far.chunks, far.inFlightMax]).toEqual([far.lacking, 1]);
});

test("an earlier release, which asks for or serves one chunk at a time, takes a round trip for each", () => {
  const far = new Far({
    change: (message) => message.kind === "fetch" ? { ...message, bytesMax: fetchBytes } : message,
  });
  expect(far.catchUp()).toBeLessThanOrEqual(far.lacking + 2);
  expect([far.chunks, far.inFlightMax]).toEqual([far.lacking, 1]);
});

test.each([["entries", 1], ["fetch", 16]])("lost %s cost a timeout and at most one window", (kind, lost) => {
  // After the timeout, n3 asks whichever peer it hears first. With n2 silent, that is the same one again.
  for (const silent of [null, 2]) {
    let count = 0;
    const isLost = (message: Message): boolean => message.kind === kind && ++count > 50 && count <= 50 + lost;
    // Nothing that arrives after a gap is kept.
    const limits = { aheadBytes: 0 };
    const far = new Far({
      limits,
      change: (message, from) => from === silent || isLost(message) ? null : message,
    });
    expect(far.catchUp()).toBeLessThanOrEqual(27);
    expect(far.chunks).toBeLessThanOrEqual(far.lacking + 17);
  }
});

test("a repeated response that overlaps the wanted one starts no second series of fetches", () => {
  let count = 0;
  const far = new Far({
    roundTripMs: 2,
    limits: { fetchBytes: 10 * fetchBytes },
    // As after a timeout, two fetches are under way whose chunks begin at different entries.
    also: (message) =>
      message.kind === "fetch" && ++count === 2 ? { ...message, from: message.from - 2 } : null,
  });
  far.catchUp();
  expect(far.chunks).toBeLessThanOrEqual(far.lacking / 10 + 3);
});

test("a fetch from a member that falls silent continues at another, without its timeout", () => {
  const silent = new Set<NodeId>();
  const far = new Far({
    limits: { resendMs: 20_000 },
    change(message, from) {
      if (message.kind === "entries" && silent.size === 0) silent.add(from);
      return silent.has(from) ? null : message;
    },
  });
  // Without its coordinator n3 campaigns, and a candidate takes one chunk at a time.
  expect(far.catchUp()).toBeLessThanOrEqual(far.lacking + 10);
});

slow.test("a path on which a chunk takes longer than the timeout is not filled with repetitions", () => {
  const far = new Far({ chunkMs: 1_000 });
  far.catchUp();
  expect(far.chunks).toBeLessThanOrEqual(far.lacking + 10);
});

test.each([0, 50, 400])("a link that delivers each message again after %d ms adds few chunks", (againMs) => {
  const far = new Far({ againMs });
  expect(far.catchUp()).toBeLessThanOrEqual(17);
  expect(far.chunks).toBeLessThanOrEqual(far.lacking + 17);
});
