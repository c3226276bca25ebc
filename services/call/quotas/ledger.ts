/**
 * The accounts of one group on this node. An account is opened by the first write that this node checks against it, and then
 * follows every change that the replica applies. It is only a cache, so closing one loses nothing.
 */
import type { GroupId } from "../../../core/ids.ts";
import { hasGroup } from "../../../core/topology.ts";
import type { Quota } from "../../api/quota.ts";
import { type KeyRange, prefixEnd } from "../../machines/keys.ts";
import { type FootprintObserver, keyMemoryOf } from "../../machines/kv/footprint.ts";
import type { KvMachine } from "../../machines/kv/machine.ts";
import { plainName } from "../../machines/log/command.ts";
import type { QueueMachine } from "../../machines/queue/machine.ts";
import { binaryBytes, binaryString } from "../../memory/bytes.ts";
import type { Replica } from "../../replica/replica.ts";
import type { Context } from "../context.ts";
import { type Partition, partitionsOf } from "../partitions.ts";
import { nextTick } from "../pacing/stepwise.ts";
import { Account, noLimits } from "./account.ts";
import { regionOfUsage } from "./measure.ts";
import { addTo, modeAt, partial, pendingAt, rowLength, Table, unchecked, usedAt } from "./table.ts";
import { ReservedPuts } from "./puts.ts";

/** The memory of a row with its share of free ones, of an account besides its prefix, and of a log in an account. */
const rowBytes = 160;
const accountBytes = 300;
const logBytes = 150;
const compactedAtOnce = 64;

export class Ledger implements FootprintObserver {
  readonly replica: Replica;
  readonly #context: Context;
  readonly #kv: KvMachine;
  readonly #queues: QueueMachine | undefined;
  readonly #table: Table<Account>;
  readonly #puts: ReservedPuts;
  /** The ids that `compact` has yet to consider. */
  #attached: number[] = [];
  #compactAt: number = compactedAtOnce;
  #sweptAt = -1;
  readonly #totals = { accountBytes: 0, logs: 0 };
  /** The limits of the rows whose mode is `#firstMode` plus their index. A new epoch outdates all modes. */
  #limits: Quota[] = [];
  #firstMode: number = unchecked + 1;
  #epoch = -1;
  /** The row at which eviction continues. */
  #hand = 0;
  /** Bit N is set if an account's prefix has N + 1 segments. */
  #depths = 0;

  constructor(context: Context, group: GroupId) {
    this.#context = context;
    ({ machine: this.#kv, replica: this.replica } = context.replicas.kvs.get(group)!);
    this.#queues = context.replicas.queues.get(group)?.machine;
    this.#table = new Table(context.platform.entropy);
    const { requests, quotas: { abandoned } } = context;
    this.#puts = new ReservedPuts(
      this.#table,
      (request) => requests.has(request) || abandoned.size > 0 && abandoned.has(request),
    );
    this.#kv.footprints.observer = this;
    if (this.#queues) this.#queues.onChange = (log) => this.onLog(log);
  }

  /** False once it is closed, or the replica has loaded a checkpoint. */
  get isCurrent(): boolean {
    return this.#kv.footprints.observer === this;
  }

  /** The number of accounts. */
  get size(): number {
    return this.#table.size;
  }

  get accountBytes(): number {
    return rowBytes * this.size + this.#totals.accountBytes;
  }

  get logBytes(): number {
    return logBytes * this.#totals.logs;
  }

  close(): void {
    this.#kv.footprints.observer = null;
    if (this.#queues) this.#queues.onChange = null;
    this.#depths = 0;
  }

  onEntry(key: Uint8Array, at: number, length: number, keys: number, bytes: number, keyMemory: number): void {
    const table = this.#table;
    for (let depths = this.#depths; depths !== 0; depths &= depths - 1) {
      const row = table.find(table.idOf(key, at, length, depths));
      if (row < 0) continue;
      const isPartial = table.cells[row * rowLength + modeAt] === partial;
      if (isPartial && !table.owners.get(table.idIn(row))!.counts(binaryString(key, at, at + length))) {
        continue;
      }
      addTo(table.cells, row * rowLength + usedAt, keys, bytes, keyMemory);
    }
  }

  /** Null: any log may have changed. */
  onLog(log: string | null): void {
    if (log === null) return this.close();
    const bytes = binaryBytes(log);
    for (let depths = this.#depths; depths !== 0; depths &= depths - 1) {
      const id = this.#table.idOf(bytes, 0, log.length, depths);
      if (this.#table.find(id) < 0) continue;
      const segments = 32 - Math.clz32(depths & -depths);
      const account = this.#table.owners.get(id) ?? this.#find(id, `${log.split("/", segments).join("/")}/`)!;
      account.onLog(this.#context.replicas, plainName(log));
    }
  }

  /** Reserves room for the next request, as if its key were new. False if there is none, or unless the key has just one plain, open account. */
  reserveKey(key: Uint8Array, at: number, length: number, bytes: number): boolean {
    const table = this.#table;
    const { cells } = table;
    for (let depths = this.#depths; depths !== 0; depths &= depths - 1) {
      const id = table.idOf(key, at, length, depths);
      const row = table.find(id);
      const limits = row < 0 ? null : this.#limitsOf(row);
      if (limits === null) continue;
      const used = row * rowLength + usedAt;
      const pending = row * rowLength + pendingAt;
      const memory = keyMemoryOf(length, true);
      if (
        cells[used]! + cells[pending]! >= (limits.keys ?? Infinity) ||
        cells[used + 1]! + cells[pending + 1]! + bytes > (limits.bytes ?? Infinity) ||
        cells[used + 2]! + cells[pending + 2]! + memory > (limits.keyMemory ?? Infinity)
      ) return false;
      addTo(cells, pending, 1, bytes, memory);
      this.#puts.add(this.#context.requests.begun + 1, id, bytes, memory);
      return true;
    }
    return false;
  }

  /** Releases the puts that have ended. Until then, `Account.pending` includes them. */
  sweep(): void {
    const { requests, quotas } = this.#context;
    const ended = requests.begun - requests.count - quotas.abandoned.size;
    if (ended === this.#sweptAt) return;
    this.#sweptAt = ended;
    this.#puts.sweep();
  }

  /** Null unless the row's account is plain and up to date. */
  #limitsOf(row: number): Quota | null {
    const { quotas: { epoch }, replicas } = this.#context;
    if (epoch !== this.#epoch) {
      this.#epoch = epoch;
      this.#firstMode += this.#limits.length;
      this.#limits = [];
    }
    const { cells, owners } = this.#table;
    const mode = cells[row * rowLength + modeAt]!;
    if (mode >= this.#firstMode) return this.#limits[mode - this.#firstMode]!;
    const account = owners.get(this.#table.idIn(row));
    if (account === undefined) return null;
    account.measureLogs(replicas);
    if (account.epoch !== epoch || !account.isPlain) return null;
    const { keys, bytes, keyMemory } = account.limits;
    let index = this.#limits.findIndex((one) =>
      one.keys === keys && one.bytes === bytes && one.keyMemory === keyMemory
    );
    if (index < 0) index = this.#limits.push({ keys, bytes, keyMemory }) - 1;
    cells[row * rowLength + modeAt] = this.#firstMode + index;
    return this.#limits[index]!;
  }

  #find(id: number, prefix: string): Account | undefined {
    if (this.#table.find(id) < 0) return undefined;
    return this.#table.owners.get(id) ?? this.#attach(id, Account.resumed(prefix, this.replica.home));
  }

  /** Opens the account if necessary, and brings it up to date. */
  accountOf(prefix: string): Account {
    const { quotas, replicas, orderer: { topology } } = this.#context;
    const { home } = this.replica;
    const depth = 1 << prefix.split("/").length - 2;
    const id = this.#table.idOf(binaryBytes(prefix), 0, prefix.length, depth);
    let account = this.#find(id, prefix);
    account?.measureLogs(replicas);
    if (account?.prefix === prefix && account.epoch === quotas.epoch) return account;
    const whole = { from: prefix, to: prefixEnd(prefix) };
    const parts = partitionsOf(topology).within(whole.from, whole.to, false);
    const owned = parts.filter(({ group }) => group === home);
    if (account?.prefix !== prefix || !areEqual(account.ranges ?? [whole], owned)) {
      if (account !== undefined) {
        this.#puts.sweep(id);
        this.#detach(id, account);
        this.#table.remove(id);
      }
      account = new Account(prefix, home, areEqual([whole], owned) ? null : owned);
      this.#attach(id, account);
      this.#depths |= depth;
      this.#count(account, owned);
    }
    account.limits = quotas.rules.of(prefix)?.limits ?? noLimits;
    account.isOnly = quotas.rules.isOnly(prefix);
    account.siblings = this.#siblingsOf(account, parts);
    account.epoch = quotas.epoch;
    return account;
  }

  /** Closes up to `count` idle accounts. An odd stride visits all rows, and keeps the table evenly filled. */
  evict(count: number): void {
    this.sweep();
    const table = this.#table;
    for (let left = table.rows; left > 0 && count > 0; left--) {
      const id = table.idIn(this.#hand = (this.#hand + 40_503) % table.rows);
      const account = table.owners.get(id);
      if (id === 0 || !(account?.isIdle ?? table.cells[this.#hand * rowLength + pendingAt] === 0)) continue;
      if (account !== undefined) this.#detach(id, account);
      table.remove(id);
      count--;
    }
    table.shrink();
  }

  /** Reduces idle, plain accounts without logs to their rows. Call it while holding no account. */
  compact(): void {
    if (this.#attached.length < this.#compactAt) return;
    this.sweep();
    this.#attached = [...new Set(this.#attached)].filter((id) => {
      const account = this.#table.owners.get(id);
      if (account === undefined || account.logs !== null) return false;
      if (!account.isIdle) return true;
      if (this.#limitsOf(this.#table.find(id)) !== null) this.#detach(id, account);
      return false;
    });
    this.#compactAt = 2 * this.#attached.length + compactedAtOnce;
  }

  #attach(id: number, account: Account): Account {
    this.#table.attach(id, account);
    this.#attached.push(id);
    this.#totals.accountBytes += accountBytes + account.prefix.length;
    account.totals = this.#totals;
    return account;
  }

  #detach(id: number, account: Account): void {
    this.#table.detach(id);
    this.#totals.accountBytes -= accountBytes + account.prefix.length;
    this.#totals.logs -= account.logs?.rows.size ?? 0;
    account.totals = null;
  }

  #count(account: Account, owned: readonly KeyRange[]): void {
    const context = this.#context;
    const steps = account.count(context.replicas, owned);
    const finish = async (): Promise<void> => {
      do await nextTick(context); while (this.isCurrent && !steps.next().done);
      account.counting = null;
    };
    if (!steps.next().done) account.counting = finish();
    account.measureLogs(context.replicas);
  }

  #siblingsOf({ group, logs, siblings }: Account, parts: readonly Partition[]): Account["siblings"] {
    const { topology } = this.#context.orderer;
    const others = [...parts.map((part) => part.group), ...logs?.byHome.keys() ?? []].filter((id) =>
      id !== group
    );
    if (others.length === 0) return null;
    const region = regionOfUsage(topology, group);
    const near = [...new Set(others)].filter((id) =>
      hasGroup(topology, id) && regionOfUsage(topology, id) === region
    );
    const unknown = { usage: { keys: 0, bytes: 0, keyMemory: 0 }, askedMs: -Infinity, asking: null };
    return near.length === 0 ? null : new Map(near.map((id) => [id, siblings?.get(id) ?? { ...unknown }]));
  }
}

function areEqual(a: readonly KeyRange[], b: readonly KeyRange[]): boolean {
  return a.length === b.length && a.every(({ from, to }, at) => from === b[at]!.from && to === b[at]!.to);
}
