/**
 * The history of a KV machine against a plain list, on the real store: random commands, parked commands, moves, purges and erasures, with
 * checkpoints, restores, compaction and eviction in between. Whatever the history claims to retain must equal the model.
 */
import { expect } from "bun:test";
import { comparePositions, type Position, start } from "../../../../core/position.ts";
import { compact } from "../../../../edge/storage/data/compactor.ts";
import { headerBytes } from "../../../../services/machines/command.ts";
import {
  encodeDelete,
  encodePurge,
  encodePurgeEntries,
  encodePut,
  encodePutFor,
  encodeRenew,
} from "../../../../services/machines/kv/command.ts";
import { type KeyRange, overlap } from "../../../../services/machines/keys.ts";
import type { Changed, Cursor } from "../../../../services/machines/kv/history.ts";
import { leadingSegments } from "../../../../services/machines/kv/holders.ts";
import { encodeStep, opBegin, opClear, opOwn, opYield } from "../../../../services/machines/kv/moves.ts";
import type { Stored } from "../../../../services/machines/kv/outcome.ts";
import { keyClaim, rangeClaim } from "../../../../services/machines/parking/claims.ts";
import { Reader } from "../../../../services/memory/bytes.ts";
import { sample } from "../../../harness/exhaustive.ts";
import { slow } from "../../../harness/slow.ts";
import { Prng } from "../../../sim/prng.ts";
import { all, changesOf, checkpointOf, install, pause, storeOn, Written } from "./kit.ts";
import { encodeAdopt } from "../../../harness/older_formats.ts";

const at = (major: number): Position => ({ major, group: 1, minor: 0 });
const keys = ["a", "a/1", "a/2", "b", "b/1", "c", "d", "long/".repeat(60), "m/1", "m/2"];
const ranges = [["", null], ["a", "a\0"], ["a/", "c"], ["m/", "m0"]] as const;
const moving = { from: "m/", to: "m0" };

/** A change, or the new deadline of an entry. */
type Event = Changed | { readonly key: string; readonly position: Position; readonly renewed: number };

class Trial {
  readonly historyBytes: number;
  readonly random: Prng;
  readonly store = storeOn();
  readonly node: Written;
  /** In the order of execution, which for each key is that of the positions. */
  readonly events: Event[] = [];
  readonly parked = new Map<number, readonly string[]>();
  /** The replica that a restore installs, which has the same commands but may retain a different amount. */
  readonly peer: Written;
  readonly watches: { readonly cursor: Cursor; readonly after: Position; readonly seen: Changed[] }[] = [];
  /** Each is its position and its range. */
  readonly erased: (readonly [number, KeyRange])[] = [];
  /** The remaining steps of an erasure at `node`. */
  erasing: Iterator<void> = [].values();
  erases = false;
  /** It has tenants, large values, and commands that purge entries. */
  hasTenants = false;
  major = 0;
  moves = 0;
  /** Renewals up to here are no longer known. */
  restoredAt = 0;
  compacting: Promise<unknown> | null = null;

  constructor(seed: number, historyBytes: number) {
    this.historyBytes = historyBytes;
    this.random = new Prng(seed);
    const fileBytes = this.random.pick([600, 3_000]);
    this.node = new Written(this.store, fileBytes, historyBytes);
    this.peer = new Written(this.store, fileBytes, historyBytes * 2);
  }

  get both(): readonly Written[] {
    return [this.node, this.peer];
  }

  get freeKey(): string {
    const held = [...this.parked.values()].flat();
    return this.random.pick(keys.filter((key) => !held.includes(key)));
  }

  value(): Uint8Array {
    const length = this.random.pick([0, 4, 4, this.hasTenants ? 700 : 90]);
    return Uint8Array.from({ length }, () => this.random.int(256));
  }

  each(act: (node: Written) => void): void {
    for (const node of this.both) {
      act(node);
      node.replica.files.settle();
    }
  }

  command(bytes: Uint8Array): Position {
    const position = at(++this.major);
    this.each(({ kv }) => kv.apply(position, new Reader().reset(bytes, headerBytes), false));
    return position;
  }

  stateAt(position: Position): Stored[] {
    const state = new Map<string, Stored>();
    for (const event of this.events.filter((one) => comparePositions(one.position, position) <= 0)) {
      const { key } = event;
      if ("renewed" in event) state.set(key, { ...state.get(key)!, deadline: event.renewed });
      else if (event.content === null) state.delete(key);
      else {
        const { content, deadline } = event;
        state.set(key, {
          key,
          version: event.position,
          ...content,
          ...deadline !== undefined && { deadline },
        });
      }
    }
    return [...state.values()].sort((a, b) => a.key < b.key ? -1 : 1);
  }

  current(key: string): Stored | undefined {
    return this.stateAt(at(this.major)).find((entry) => entry.key === key);
  }

  /** What a cursor gets before the first parked command in its range. */
  expected(after: Position, { from, to }: Cursor): Changed[] {
    const isIn = (key: string): boolean => key >= from && (to === null || key < to);
    const held = [...this.parked].filter(([major, keys]) => major > after.major && keys.some(isIn));
    const end = Math.min(...held.map(([major]) => major));
    return this.events
      .filter((one): one is Changed => "content" in one && isIn(one.key))
      .filter(({ position }) => position.major > after.major && position.major < end)
      .sort((a, b) => comparePositions(a.position, b.position));
  }

  /** Writes and deletes some keys at one position, often the same key several times. */
  transact(
    position: Position,
    among: readonly string[],
    wrap: (node: Written, act: () => void) => void,
  ): void {
    const writes = Array.from({ length: this.random.int(6) }, () => ({
      key: this.random.pick(among),
      bytes: this.random.chance(0.25) ? null : this.value(),
    }));
    this.each((node) =>
      wrap(node, () => {
        for (const { key, bytes } of writes) {
          if (bytes === null) node.kv.erase(position, key);
          else node.kv.write(position, key, "t/x", bytes);
        }
        node.kv.publish();
      })
    );
    for (const { key, bytes } of writes) {
      if (bytes === null && this.current(key) === undefined) continue;
      this.events.push({ key, position, content: bytes && { type: "t/x", bytes } });
    }
  }

  /** The keys leave, are cleared, and come back with their versions. */
  moveAwayAndBack(): void {
    const entries = this.stateAt(at(this.major)).filter(({ key }) => key.startsWith(moving.from));
    const [away, back] = [1, 2].map(() => ({ ...moving, number: ++this.moves, attempt: 1 }));
    for (const op of [opYield, opClear]) this.command(encodeStep(op, away!));
    this.command(encodeStep(opBegin, back!));
    for (const entry of entries) {
      this.command(encodeAdopt(back!, { ...entry, content: entry, deadline: entry.deadline ?? null }));
    }
    this.command(encodeStep(opOwn, back!));
  }

  /** A purge is applied by both replicas. The erasure after a move is one node's own, and takes several steps. */
  erase(): void {
    const [from, to] = this.random.pick([["a/", "b"], ["b", "b\0"], ["a/2", "c"], ["m/", "m0"]] as const);
    const held = [...this.parked.values()].flat();
    if (held.some((key) => key >= from && key < to)) return;
    if (this.random.chance(0.5)) this.command(encodePurge({ from, to }));
    else {
      this.finishErasing();
      this.erasing = this.node.kv.history.erase([{ from, to, through: at(this.major) }]);
      this.erasing.next();
    }
    this.erased.push([this.major, { from, to }]);
    expect(this.node.kv.history.open(at(this.major - 1), from, to)).toBeNull();
  }

  /** Purges the entries of a range that are older than a recent position. It may be parked while another key is written. */
  purgeEntries(): void {
    const [from, to] = this.random.pick([["a/", "b"], ["a", "c"], ["m/", "m0"]] as const);
    const isIn = (key: string): boolean => key >= from && key < to;
    if ([...this.parked.values()].flat().some(isIn)) return;
    const through = at(this.major - this.random.int(Math.min(this.major, 12) + 1));
    const gone = this.stateAt(at(this.major)).filter(({ key, version }) =>
      isIn(key) && version.major <= through.major
    );
    const [position, bytes] = [at(++this.major), encodePurgeEntries({ from, to }, through)];
    const apply = ({ kv }: Written): void =>
      void kv.apply(position, new Reader().reset(bytes, headerBytes), false);
    const other = this.freeKey;
    if (isIn(other) || this.random.chance(0.5)) this.each(apply);
    else {
      this.each(({ kv }) => kv.hold(position, [rangeClaim({ from, to }, true)], false));
      this.transact(at(++this.major), [other], (_, act) => act());
      this.each((node) => node.kv.release(position, [], () => apply(node)));
    }
    for (const { key } of gone) this.events.push({ key, position, content: null });
    if (gone.length > 0) this.erased.push([position.major, { from, to }]);
  }

  finishErasing(): void {
    while (!this.erasing.next().done);
  }

  /** Whether the model allows a reader of this range to be refused. */
  mayBeErased(range: KeyRange, { major }: Position): boolean {
    return this.erased.some(([through, erased]) => through > major && overlap(erased, range)) ||
      this.isEvicted(range, major);
  }

  /** Whether a tenant's values have left the reserve. */
  isEvicted(range: KeyRange, major: number): boolean {
    const { history } = this.node.kv;
    return major < history.oldestOfAll.major && major < history.retainedAfter(range).major;
  }

  async restore(from: Written): Promise<void> {
    await install(this.node, this.store, await checkpointOf(from, this.store, at(this.major)));
    for (const [major, held] of this.parked) {
      this.node.kv.hold(
        at(major),
        held.map((key) => keyClaim(key, true)),
        true,
      );
    }
    this.restoredAt = this.major;
  }

  async step(): Promise<void> {
    const { random, node, parked } = this;
    const key = this.freeKey;
    const bytes = this.value();
    const roll = random.int(100);
    this.erasing.next();
    if (this.erases && random.chance(0.04)) return this.erase();
    if (this.hasTenants && random.chance(0.03)) return this.purgeEntries();
    if (roll < 28) {
      this.events.push({
        key,
        position: this.command(encodePut(key, "", bytes, "always")),
        content: { type: "", bytes },
      });
    } else if (roll < 36) {
      const position = this.command(encodePutFor(key, "", bytes, "always", 1_000));
      this.events.push({ key, position, content: { type: "", bytes }, deadline: position.major + 1_000 });
    } else if (roll < 44) {
      const existed = this.current(key) !== undefined;
      const position = this.command(encodeDelete(key, "always"));
      if (existed) this.events.push({ key, position, content: null });
    } else if (roll < 52) {
      const entry = this.current(key);
      if (entry?.deadline === undefined) return;
      const position = this.command(encodeRenew(key, entry.version, 1_000));
      this.events.push({ key, position, renewed: position.major + 1_000 });
    } else if (roll < 62) this.transact(at(++this.major), [key, this.freeKey], (_, act) => act());
    else if (roll < 67 && parked.size < 3) {
      const held = [key, this.freeKey];
      parked.set(++this.major, held);
      this.each(({ kv }) => kv.hold(at(this.major), held.map((key) => keyClaim(key, true)), false));
    } else if (roll < 73 && parked.size > 0) {
      const [major, held] = random.pick([...parked]);
      parked.delete(major);
      this.transact(at(major), held, ({ kv }, act) => kv.release(at(major), [], act));
    } else if (roll < 75 && parked.size === 0) this.moveAwayAndBack();
    else if (roll < 79) await this.restore(random.pick(this.both));
    else if (roll < 86 && this.compacting === null) {
      node.replica.files.examine(true);
      this.compacting = compact(node.replica, { store: this.store, pause, pace: pause })
        .finally(() => this.compacting = null);
    } else if (roll < 87 && this.historyBytes < 1e6) node.kv.history.shed(500);
    else if (roll < 90 && this.watches.length < 4) this.watch();
    else if (roll < 96 && this.watches.length > 0) {
      const { cursor, seen } = random.pick(this.watches);
      seen.push(...await changesOf(node.kv.history, cursor, random.int(8)));
    } else await pause();
  }

  watch(): void {
    const { history } = this.node.kv;
    const after = at(this.random.between(history.oldest.major, this.major));
    const [from, to] = this.random.pick(ranges);
    const cursor = history.open(after, from, to);
    if (cursor === null) return expect(this.mayBeErased({ from, to }, after)).toBe(true);
    history.listen(cursor, () => history.seek(cursor));
    this.watches.push({ cursor, after, seen: [] });
  }

  async check(): Promise<void> {
    const { kv, replica } = this.node;
    const { history } = kv;
    for (const { cursor, after, seen } of this.watches) {
      seen.push(...await changesOf(history, cursor));
      const expected = this.expected(after, cursor);
      expect(seen).toEqual(cursor.isLost ? expected.slice(0, seen.length) : expected);
      if (this.historyBytes > 1e6 && !this.mayBeErased(cursor, after)) expect(cursor.isLost).toBe(false);
    }
    if (this.historyBytes > 1e6) expect(history.oldestOfAll).toEqual(start);
    for (let round = 0; round < 8; round++) {
      const position = at(
        round === 0 ? history.oldest.major : this.random.between(history.oldest.major, this.major),
      );
      const [from, to] = this.random.pick(ranges);
      const cursor = history.open(position, from, to);
      if (cursor === null) {
        expect(this.mayBeErased({ from, to }, position)).toBe(true);
        expect(() => kv.at(position, { from, to })).toThrow(
          this.isEvicted({ from, to }, position.major)
            ? "Cannot read at"
            : "were purged, or erased after a move",
        );
        continue;
      }
      expect(await changesOf(history, cursor)).toEqual(this.expected(position, cursor));
      await this.checkReads(position, from, to);
    }
    // Nothing leaks: what is live beyond the entries is the history's.
    const { files } = replica;
    const live = [...files.full, files.newest].reduce((sum, file) => sum + file.liveBytes, 0);
    const { entries, bytes } = kv.stats();
    expect(live - bytes - 13 * entries).toBeLessThanOrEqual(history.stats().bytes + 4_000);
  }

  async checkReads(position: Position, from: string, to: string | null): Promise<void> {
    const { kv } = this.node;
    const state = this.stateAt(position);
    const exact = (entry: Stored | null | undefined) =>
      entry && position.major < this.restoredAt
        ? { ...entry, deadline: entry.deadline !== undefined }
        : entry;
    const readable = keys.filter((key) => !this.mayBeErased({ from: key, to: `${key}\0` }, position));
    if (readable.length === 0) return;
    const key = this.random.pick(readable);
    const then = state.find((entry) => entry.key === key) ?? null;
    const isChanged = this.events.some((one) =>
      "content" in one && one.key === key && one.position.major > position.major
    );
    const replaced = await kv.replaced(key, position, kv.history.newest);
    expect(replaced && [replaced.version, replaced.bytes]).toEqual(
      isChanged ? then && [then.version, then.bytes] : undefined,
    );
    if (comparePositions(kv.history.movedInAt(from, to), position) > 0) return;
    const wanted = state.filter(({ key }) => key >= from && (to === null || key < to));
    const reverse = this.random.chance(0.5);
    const found: Stored[] = [];
    for (let rest: { from: string; to: string | null } | null | undefined = { from, to }; rest;) {
      const page = await kv.at(position, rest).scan({
        ...all,
        ...rest,
        reverse,
        limit: this.random.pick([1, 3, 99]),
      });
      found.push(...page.entries);
      rest = page.rest;
    }
    expect(found.map(exact)).toEqual((reverse ? wanted.toReversed() : wanted).map(exact));
    expect(kv.at(position, { from, to }).count([{ from, to }])).toBe(wanted.length);
    if (!key.startsWith(moving.from)) {
      expect(exact(await kv.at(position, { from: key, to: `${key}\0` }).get(key))).toEqual(exact(then));
    }
  }
}

/** The first three have parked commands behind an eviction, and a restore during an erasure. */
const seeds = [163, 250, 286, ...Array.from({ length: 180 }, (_, seed) => seed)];

slow.test.each(sample(15, seeds))("watches and reads equal the model, with seed %d", async (seed) => {
  const trial = new Trial(seed, [1_500, 12_000, 1 << 24][seed % 3]!);
  trial.erases = seed % 6 >= 3;
  trial.hasTenants = seed % 12 >= 6;
  for (const { kv: { history } } of trial.hasTenants ? trial.both : []) {
    history.share(leadingSegments);
  }
  for (let step = 1; step <= 400; step++) {
    await trial.step();
    if (step % 50 === 0) await trial.check();
  }
  await trial.compacting;
  trial.finishErasing();
  const search = trial.node.kv.history.retainsErased({ from: "", to: null });
  for (let step = search.next(); !step.done || expect(step.value).toBe(false); step = search.next());
  await trial.restore(trial.node);
  await trial.check();
  // Without history, only the entries and their deadlines are left.
  const { kv, replica: { files } } = trial.node;
  kv.history.shed(Infinity);
  const live = [...files.full, files.newest].reduce((sum, file) => sum + file.liveBytes, 0);
  const deadlines = kv.deadlines.view().page("", Infinity).deadlines.reduce(
    (sum, [key]) => sum + 10 + key.length,
    0,
  );
  expect([live - deadlines, kv.history.stats().bytes]).toEqual([
    kv.stats().bytes + 13 * kv.stats().entries,
    0,
  ]);
  await trial.store.close();
});
