/**
 * All idempotency records of a replica: one table for each subscribed group, and the records that arrived with moved
 * keys.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId, Millis } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { comparePositions, type Position } from "../../../core/position.ts";
import { binaryBytes, Reader } from "../../memory/bytes.ts";
import { Hash } from "../../memory/hash.ts";
import type { AdoptedRecords } from "./adopted.ts";
import {
  adoptedKind,
  evictionsKind,
  idempotencyKind,
  resentKind,
  reserveKind,
  type Section,
} from "../checkpoint.ts";
import type { Bound, Keyed } from "../command.ts";
import type { Machine, Reply } from "../machine.ts";
import type { DataFiles } from "../store/data_files.ts";
import { type Evictions, EvictionsSection } from "./evictions.ts";
import { type Gap, mayBeEvicted, Progress } from "./horizon.ts";
import { ResentTable } from "./resent.ts";
import { ReserveSection } from "./reserve.ts";
import type { Known } from "./store.ts";
import type { IdempotencyRecord, KeyedRecord } from "./record.ts";
import { bounded, type DataFilter } from "./scope.ts";
import { type IdempotencyLimits, IdempotencyTable, keyReused } from "./table.ts";
import { holderNumber } from "./tenant.ts";

interface CommandBody {
  readonly service: number;
  readonly position: Position;
  readonly bytes: Uint8Array;
  readonly bodyAt: number;
  /** Default: the end of `bytes`. */
  readonly end?: number;
}

/** How soon a table evicts, and for whom. */
export interface Turnover {
  /** A lower bound on the age of the newest evicted record. */
  readonly keptMs: Millis;
  /** The `holderNumber` with the most records, or the `subjectNumber` with the most of those, and their number. */
  readonly holder: number;
  readonly held: number;
}

/** The progress is sampled this often while a table turns over, and at least once in so many microseconds of records. */
const samplesPerTable = 256;
const sampleMicros = 1_000_000;

export class IdempotencyTables {
  /** Derives the scope for a command's record. The replica sets it, since it has the machines. */
  scopeOf: (command: CommandBody) => string | undefined = () => undefined;
  /** False for a spanning group: its replicas may keep records in different orders, and would then reserve different ones. */
  mayReserve = true;
  readonly #home: GroupId;
  readonly #own: ReadonlyMap<GroupId, IdempotencyTable>;
  /** For each group whose resends are not among the adopted records. */
  readonly #resent: ReadonlyMap<GroupId, ResentTable>;
  readonly #adopted: AdoptedRecords | undefined;
  readonly #losses: Machine["losses"];
  readonly #limits: IdempotencyLimits;
  readonly #progress: Progress;
  #unsampled = 0;

  constructor(
    home: GroupId,
    groups: readonly GroupId[],
    limits: IdempotencyLimits,
    kv: Pick<Machine, "adopted" | "losses"> | undefined,
    files?: DataFiles,
    mono: () => Millis = () => 0,
  ) {
    this.#home = home;
    this.#own = new Map(groups.map((group) => [group, new IdempotencyTable(limits, group, files)]));
    this.#adopted = kv?.adopted;
    const apart = groups.filter((group) => group !== home || this.#adopted === undefined);
    this.#resent = new Map(apart.map((group) => [group, new ResentTable(limits, group, files)]));
    this.#losses = kv?.losses;
    this.#limits = limits;
    this.#progress = new Progress(mono);
  }

  get evictions(): Evictions {
    return {
      tables: Array.from(this.#own, ([group, { evictedUpTo: own }]) => ({
        group,
        own,
        resends: this.#resent.get(group)?.evictedUpTo ?? -1,
      })),
      adoptedResends: this.#adopted?.resendsEvictedUpTo ?? null,
      gaps: this.#adopted?.gaps ?? [],
      samples: this.#progress.samples,
    };
  }

  /** Replaces what the tables have assumed when they were restored. */
  set evictions({ tables, adoptedResends, gaps, samples }: Evictions) {
    for (const { group, own, resends } of tables) {
      const [table, resent] = [this.#own.get(group), this.#resent.get(group)];
      if (table !== undefined) table.evictedUpTo = own;
      if (resent !== undefined) resent.evictedUpTo = resends;
    }
    if (this.#adopted !== undefined) {
      this.#adopted.resendsEvictedUpTo = adoptedResends;
      this.#adopted.gaps = gaps;
    }
    this.#progress.samples = samples;
  }

  /** The number of idempotency keys, excluding adopted ones. */
  get size(): number {
    return [...this.#own.values()].reduce((sum, { size }) => sum + size, 0);
  }

  /** Excludes the adopted records. */
  get heldBytes(): number {
    return [...this.#own.values(), ...this.#resent.values()].reduce(
      (sum, { heldBytes }) => sum + heldBytes,
      0,
    );
  }

  get sections(): Section[] {
    return [
      ...Array.from(this.#own, ([number, state]) => ({ kind: idempotencyKind, number, state })),
      ...this.#adopted === undefined ? [] : [{ kind: adoptedKind, number: 0, state: this.#adopted }],
      ...Array.from(this.#resent, ([number, state]) => ({ kind: resentKind, number, state })),
      { kind: evictionsKind, number: 0, state: new EvictionsSection(this) },
      { kind: reserveKind, number: 0, state: new ReserveSection(this.ofHome) },
      ...this.#adopted === undefined
        ? []
        : [{ kind: reserveKind, number: 1, state: new ReserveSection(this.#adopted) }],
    ];
  }

  /** The table of the replica's home group. */
  get ofHome(): IdempotencyTable {
    return this.#own.get(this.#home)!;
  }

  /** The table for the command at this position. The position of a multi-group command may name another group. */
  for({ group }: Position): IdempotencyTable {
    return this.#own.get(group) ?? this.ofHome;
  }

  #groupOf({ group }: Position): GroupId {
    return this.#own.has(group) ? group : this.#home;
  }

  /** The records of a request whose command is at `position`: none, or one for each part. */
  find(keyed: Keyed, position: Position): readonly Known[] {
    const inTable = this.for(position).find(keyed.key, position, keyed.fingerprint);
    const resent = this.#resent.get(this.#groupOf(position))?.findEqual(keyed, position);
    const own = resent ?? inTable;
    const adopted = this.#adopted?.find(keyed, position) ?? [];
    // The same idempotency key may have identified a different request in this group.
    const isOther = own?.fingerprint !== keyed.fingerprint && adopted.length > 0;
    return own === undefined || isOther ? adopted : [own, ...adopted];
  }

  /** Stores the record of a request that `find` did not find. */
  keep({ key, since, isFirst }: Keyed, record: IdempotencyRecord): void {
    const { position, outcome, scope } = record;
    const table = this.for(position);
    // The bound is in the command, so all replicas begin at the same command.
    const opensReserve = !table.hasReserve && since !== undefined && holderNumber(key) !== 0;
    if (opensReserve && this.mayReserve && table === this.ofHome) table.openReserve();
    table.keep(key, record);
    this.#adopted?.expire(position);
    // All replicas of a spanning group must keep the same, also those without a part of the command.
    if (since !== undefined && !isFirst && (outcome !== "" || table !== this.ofHome)) {
      const resent = this.#resent.get(this.#groupOf(position));
      if (resent !== undefined) resent.keep(key, record);
      else this.#adopted!.keep({ ...record, key, scope: scope && bounded(scope) });
    }
    const isDue = ++this.#unsampled * samplesPerTable >= this.#limits.countMax;
    if (isDue || position.major - this.#progress.major > sampleMicros) this.reached(position);
  }

  /** The major of the oldest record with this idempotency key that may be of a resend, or Infinity. It evicts nothing. */
  resentAt(key: string, group: GroupId): number {
    return (this.#resent.get(group) ?? this.#adopted)?.majorOf(key) ?? Infinity;
  }

  /** No evicted record of the group's resends has a greater major; −1 if there is none. Replicated. */
  resendsEvictedUpTo(group: GroupId): number {
    return this.#resent.get(group)?.evictedUpTo ?? this.#adopted?.resendsEvictedUpTo ?? -1;
  }

  /** Notes the time. The replica must have received all commands up to the position. */
  reached({ major }: Position): void {
    this.#unsampled = 0;
    // Under `rr`, where no record expires, further commands may have the same major.
    this.#progress.sample(this.#limits.ageMax === Infinity ? major - 1 : major);
  }

  /**
   * For a request that has no record at `position`: the error if that of another attempt may have been evicted.
   * For the log's current command, all replicas agree on whether there is one.
   */
  refusal(
    { key, since, isFirst }: Bound & { readonly key: string },
    position: Position,
  ): CarillonError | null {
    if (since === undefined) return null;
    if (isFirst && since > this.resendsEvictedUpTo(this.#groupOf(position))) return null;
    const table = this.for(position);
    // The other replicas of a spanning group have other adopted records.
    const isHome = table === this.ofHome;
    if (!isFirst) {
      const ofData = isHome ? Math.max(this.#adopted?.horizon ?? -1, this.#restoredUpTo) : -1;
      if (since > Math.max(table.horizon(position), ofData)) return null;
    }
    MARK: mark?.("idempotency: a first attempt is older than an evicted resend", isFirst === true);
    MARK: mark?.("idempotency: a resend is from before the horizon", !isFirst);
    // A resend may precede the bound of a first attempt.
    const gaps = this.#gaps(table).filter(({ major }) => major >= (isFirst ? 0 : since));
    const group = isHome ? this.#home : position.group;
    return mayBeEvicted(key, { ...position, group }, this.#progress.ageMs(gaps), isFirst);
  }

  /** For how long no record of the home group has been lost, if those up to `droppedUpTo` count as lost too. */
  rememberedMs(droppedUpTo: number): Millis {
    const gaps = [...this.#gaps(this.ofHome), { major: droppedUpTo, olderMs: 0 }];
    return this.#progress.ageMs(gaps.filter(({ major }) => major >= 0));
  }

  /** Of the home group, whose last command is at `now`. Null until it has a reserve and has evicted a record. */
  turnover(now: Position): Turnover | null {
    const { largest, evictedUpTo: major } = this.ofHome;
    if (largest === null || major < 0) return null;
    // The clock takes replayed records for new, and the timestamps stop in an idle group.
    const stampedMs = this.#limits.ageMax === Infinity ? 0 : Math.floor((now.major - major) / 1_000);
    const keptMs = Math.max(stampedMs, this.#progress.ageMs([{ major, olderMs: 0 }]));
    return { keptMs, holder: largest.holder, held: largest.count };
  }

  #gaps(table: IdempotencyTable): readonly Gap[] {
    const own = { major: table.evictedUpTo, olderMs: 0 };
    if (table !== this.ofHome) return [own];
    return [own, { major: this.#restoredUpTo, olderMs: 0 }, ...this.#adopted?.gaps ?? []];
  }

  /** A backup has the effects of commands, but not their records. */
  get #restoredUpTo(): number {
    return this.#losses?.all.findLast(({ cause }) => cause === "restore")?.until.major ?? -1;
  }

  /** The records of commands from `position` on, from all tables. See `IdempotencyTable.from`. */
  async *from(position: Position, data?: DataFilter): AsyncGenerator<readonly KeyedRecord[]> {
    for (const table of [...this.#own.values(), ...this.#resent.values()]) yield* table.from(position, data);
  }

  /** A hash of the idempotency keys and their results, excluding adopted ones. */
  digest(): string {
    const hash = new Hash();
    for (const [group, table] of this.#own) table.addTo(hash.number(group));
    return hash.digest();
  }
}

/** The response to a repeated request. Null if the first had no part for this replica. */
export type Replay = Reply<object> | CarillonError | null;

/** Rebuilds it from the request's records: each group records its own part of a transaction. The promise never rejects. */
export function replay(
  { key, fingerprint }: Keyed,
  records: readonly Known[],
  machine: Machine | null,
): Replay | Promise<Replay> {
  const { position } = records[0]!;
  if (records[0]!.fingerprint !== fingerprint) return keyReused(key);
  const outcomes = machine?.outcomes;
  if (outcomes === undefined) return null;
  const join = (parts: readonly string[]): Replay => {
    if (parts[0] === "") return null;
    const result = Array.from(
      new Set(parts),
      (outcome) => outcomes.read(new Reader().reset(binaryBytes(outcome))),
    )
      .reduce((whole, part) => outcomes.join?.(whole, part) ?? whole);
    return { position, result, replayed: true };
  };
  // Groups may hold refusals of different attempts.
  const parts = records.filter((one) => comparePositions(one.position, position) === 0).map((one) =>
    one.outcome()
  );
  return parts.every((part) => typeof part === "string")
    ? join(parts)
    : Promise.all(parts).then(join).catch(unreadable);
}

function unreadable(cause: unknown): CarillonError {
  const { code, retryable } = cause instanceof CarillonError
    ? cause
    : { code: "behind" as const, retryable: true };
  return new CarillonError(
    code,
    "Cannot read the result of the first request with this idempotency key: its data file is unreadable; that request may have " +
      "been applied, and nothing was done now",
    { outcome: "unknown", retryable, cause },
  );
}
