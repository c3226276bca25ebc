/** Reports the contents of a data directory and verifies that all of it is readable. Read-only. */
import type { JournalRecord } from "../../../core/effects.ts";
import { CarillonError } from "../../../core/errors.ts";
import type { Ballot, GroupId, Instance, NodeId } from "../../../core/ids.ts";
import type { Disk } from "../../runtime.ts";
import { type Damage, damageAt } from "./damage.ts";
import { type Crc32, sectorBytes } from "./frame.ts";
import { LogIndex } from "./log_index.ts";
import { readRetained, type RetainedScan } from "./retained.ts";
import { decodePayload, type Payload, recordOf } from "./payload.ts";
import { type Location, unitOf } from "./locations.ts";
import { readAll } from "./recovery.ts";
import { segmentName, segmentNumbers } from "./segments.ts";
import { peek, superblockFile } from "./superblock.ts";
import type { SuperblockState } from "./superblock_codec.ts";

export interface Inspection {
  readonly directory: string;
  readonly format: number;
  readonly cluster: string;
  readonly node: NodeId;
  readonly incarnation: number;
  readonly rejoining: boolean;
  /** The segment at which recovery starts. */
  readonly base: number;
  readonly segments: readonly SegmentView[];
  readonly groups: readonly GroupView[];
  /** An incomplete write after the last record, left by a crash. */
  readonly torn: { readonly file: string; readonly offset: number; readonly bytes: number } | null;
  /** Quarantined files. */
  readonly aside: readonly string[];
  readonly damage: readonly Damage[];
}

export interface SegmentView {
  readonly file: string;
  readonly bytes: number;
  /** `scan`: retained only to serve reads of old entries. `unused`: preallocated and still empty. */
  readonly role: "past" | "current" | "unused";
  /** Number of records of each kind. */
  readonly records: Readonly<Record<string, number>>;
}

export interface GroupView {
  readonly group: GroupId;
  readonly promised: Ballot;
  /** The ballot of its log. */
  readonly ballot: Ballot;
  /** The range of readable entries. `oldest` is above `last` if there are none. */
  readonly oldest: Instance;
  readonly last: Instance;
  /** The last instance recorded as decided. */
  readonly decided: Instance;
  /** The instance at which the newest base starts, or 0 without a base. */
  readonly foundation: Instance;
}

/** Throws CarillonError if there is no journal or its superblock is unreadable. The caller holds the directory lock. */
export async function inspect(disk: Disk, crc32: Crc32): Promise<Inspection> {
  const names = await disk.list();
  const { state, format, damagedCopies } = await peek({ disk, crc32 }, names);
  const numbers = segmentNumbers(names);
  const index = new LogIndex();
  const counts = new Map<number, Record<string, number>>();
  const groups = new Groups(index);
  const note = (payload: Payload, at: Location): void => {
    index.note(payload, () => at);
    const count = counts.get(unitOf(at)) ?? {};
    counts.set(unitOf(at), count);
    const kind = payload.kind === "rebase" ? "base" : payload.kind;
    count[kind] = (count[kind] ?? 0) + 1;
  };
  const damage: Damage[] = damagedCopies.map((copy) =>
    damageAt(superblockFile, copy * sectorBytes, `copy ${copy + 1} of 4 is unreadable`)
  );
  const begin = (): void => {};
  const isRetained = (number: number): boolean =>
    state.retained.some(({ first, last }) => number >= first && number <= last);
  const scan: RetainedScan = {
    disk,
    state,
    numbers: numbers.filter(isRetained),
    crc32,
    begin,
    each: (bytes, at) => note(decodePayload(bytes), at),
    onDamage: (found) => {
      index.clear();
      damage.push(found);
    },
  };
  await readRetained(scan);
  const main = numbers.filter((number) => number >= state.base);
  let torn: Inspection["torn"] = null;
  try {
    const each = (payload: Payload, at: Location): void => {
      note(payload, at);
      const record = recordOf(payload);
      if (record !== null) groups.note(record);
    };
    const replayed = await readAll({ disk, state, numbers: main, crc32, mayTruncate: true, each, begin });
    if (replayed.isDoubtful) {
      const file = segmentName(Math.max(replayed.segment, state.base));
      damage.push(damageAt(file, replayed.end, `record ${replayed.chain.sequence + 1} is unreadable`));
    } else torn = replayed.torn;
    for (const { file, offset, wasDamaged } of replayed.repairs) {
      if (wasDamaged) {
        damage.push(damageAt(file, offset, "a block is unreadable, and the next start restores it"));
      }
    }
  } catch (error) {
    if (!(error instanceof CarillonError) || error.facts.file === undefined) throw error;
    damage.push(...await everyDamage(error, scan, state, main));
  }
  const segments = await Promise.all(
    numbers.filter((number) => number >= state.base || isRetained(number)).map(async (number) => ({
      file: segmentName(number),
      bytes: await disk.size(segmentName(number)),
      role: number < state.base
        ? "past" as const
        : counts.has(number)
        ? "current" as const
        : "unused" as const,
      records: counts.get(number) ?? {},
    })),
  );
  return {
    directory: disk.root,
    format,
    cluster: state.cluster,
    node: state.node,
    incarnation: state.incarnation,
    rejoining: state.rejoining,
    base: state.base,
    segments,
    groups: groups.views(),
    torn,
    aside: names.filter((name) => name.startsWith("damaged-")),
    damage,
  };
}

/** Finds every unreadable record that later frames prove was durable. Recovery itself stops at the first. */
async function everyDamage(
  first: CarillonError,
  scan: RetainedScan,
  state: SuperblockState,
  numbers: readonly number[],
): Promise<Damage[]> {
  const { file, offset, reason } = first.facts as unknown as Damage;
  const found: { readonly damage: Damage; readonly sequence: number }[] = [];
  const run = {
    first: state.base,
    last: numbers.at(-1) ?? state.base,
    before: state.behind,
    behind: state.behind,
  };
  const durable = await readRetained({
    ...scan,
    state: { seed: state.seed, retained: [run] },
    numbers,
    each: () => {},
    onDamage: (damage, sequence) => void found.push({ damage, sequence }),
  });
  // Unreadable records after the last durable one may be a torn tail.
  const proved = found.filter(({ sequence }) => sequence <= durable);
  return proved.length > 0 ? proved.map(({ damage }) => damage) : [damageAt(file, offset, reason)];
}

/** The state of each group as a node would recover it from this journal. */
class Groups {
  readonly #index: LogIndex;
  readonly #groups = new Map<
    GroupId,
    { promised: Ballot; ballot: Ballot; last: Instance; decided: Instance; foundation: Instance }
  >();

  constructor(index: LogIndex) {
    this.#index = index;
  }

  note(record: JournalRecord): void {
    if (record.kind === "ceiling" || record.kind === "life") return;
    const group = this.#groups.get(record.group) ??
      { promised: 0, ballot: 0, last: 0, decided: 0, foundation: 0 };
    this.#groups.set(record.group, group);
    switch (record.kind) {
      case "promise":
        group.promised = Math.max(group.promised, record.ballot);
        return;
      case "accept":
        group.promised = Math.max(group.promised, record.ballot);
        group.ballot = record.ballot;
        group.last = record.entry.instance;
        return;
      case "install":
        group.promised = Math.max(group.promised, record.ballot);
        group.ballot = record.ballot;
        group.last = record.above + record.entries.length;
        group.decided = Math.max(group.decided, record.above);
        return;
      case "learn":
        group.promised = Math.max(group.promised, record.promised);
        group.decided = group.last = record.above + record.entries.length;
        return;
      case "decided":
        group.decided = Math.max(group.decided, record.upTo);
        return;
      case "base":
        group.promised = record.promised;
        group.ballot = record.ballot;
        group.last = record.snapshotMetadata.instance + record.entries.length;
        group.decided = group.foundation = record.snapshotMetadata.instance;
        return;
    }
  }

  views(): GroupView[] {
    return [...this.#groups].sort(([a], [b]) => a - b).map(([group, known]) => ({
      group,
      ...known,
      oldest: this.#index.oldest(group),
    }));
  }
}
