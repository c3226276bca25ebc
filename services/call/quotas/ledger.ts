/**
 * The accounts of one group on this node. An account is opened by the first write that this node checks against it, and then
 * follows every change that the replica applies. It is only a cache, so closing one loses nothing.
 */
import type { GroupId } from "../../../core/ids.ts";
import { hasGroup } from "../../../core/topology.ts";
import { type KeyRange, prefixEnd } from "../../machines/keys.ts";
import type { FootprintObserver } from "../../machines/kv/footprint.ts";
import type { KvMachine } from "../../machines/kv/machine.ts";
import { plainName } from "../../machines/log/command.ts";
import type { QueueMachine } from "../../machines/queue/machine.ts";
import { binaryBytes, binaryString } from "../../memory/bytes.ts";
import type { Replica } from "../../replica/replica.ts";
import type { Context } from "../context.ts";
import { type Partition, partitionsOf } from "../partitions.ts";
import { nextTick } from "../stepwise.ts";
import { Account, noLimits } from "./account.ts";
import { regionOfUsage } from "./measure.ts";

const slash = 0x2f;

export class Ledger implements FootprintObserver {
  readonly replica: Replica;
  /** The number of accounts. */
  size = 0;
  readonly #context: Context;
  readonly #kv: KvMachine;
  readonly #queues: QueueMachine | undefined;
  /** By a hash of the prefix, so that a put makes no string. */
  readonly #accounts = new Map<number, Account>();
  /** Keeps callers from choosing prefixes that collide. */
  readonly #seed: number;
  /** Bit N is set if an account's prefix has N + 1 segments. */
  #depths = 0;

  constructor(context: Context, group: GroupId) {
    this.#context = context;
    ({ machine: this.#kv, replica: this.replica } = context.replicas.kvs.get(group)!);
    this.#queues = context.replicas.queues.get(group)?.machine;
    this.#seed = context.platform.entropy() | 0;
    this.#kv.footprints.observer = this;
    if (this.#queues) this.#queues.onChange = (log) => this.onLog(log);
  }

  /** False once it is closed, or the replica has loaded a checkpoint. */
  get isCurrent(): boolean {
    return this.#kv.footprints.observer === this;
  }

  close(): void {
    this.#kv.footprints.observer = null;
    if (this.#queues) this.#queues.onChange = null;
    this.#accounts.clear();
    this.size = 0;
  }

  onEntry(key: Uint8Array, at: number, length: number, keys: number, bytes: number, keyMemory: number): void {
    for (let depths = this.#depths; depths !== 0; depths &= depths - 1) {
      const account = this.#find(key, at, length, depths);
      if (account === undefined) continue;
      if (!account.countsAll && !account.counts(binaryString(key, at, at + length))) continue;
      account.keys += keys;
      account.bytes += bytes;
      account.keyMemory += keyMemory;
    }
  }

  /** Null: any log may have changed. */
  onLog(log: string | null): void {
    if (log === null) return this.close();
    const bytes = binaryBytes(log);
    for (let depths = this.#depths; depths !== 0; depths &= depths - 1) {
      this.#find(bytes, 0, log.length, depths)?.onLog(this.#context.replicas, plainName(log));
    }
  }

  /** The key's account, if it has just one, which is open and up to date. */
  onlyAccountOf(key: Uint8Array, at: number, length: number): Account | undefined {
    for (let depths = this.#depths; depths !== 0; depths &= depths - 1) {
      const account = this.#find(key, at, length, depths);
      account?.measureLogs(this.#context.replicas);
      if (account?.isOnly && account.epoch === this.#context.quotas.epoch) return account;
    }
  }

  /** The open account of the name's prefix at the least of `depths`. */
  #find(name: Uint8Array, at: number, length: number, depths: number): Account | undefined {
    let hash = this.#seed;
    for (let i = 0; i < length; i++) {
      const byte = name[at + i]!;
      hash = mixed(hash, byte);
      if (byte !== slash) continue;
      if (depths & 1) {
        let account = this.#accounts.get(hash >> 2);
        while (account !== undefined && !isSame(account.prefix, name, at, i + 1)) account = account.next;
        return account;
      }
      depths >>= 1;
    }
  }

  /** Opens the account if necessary, and brings it up to date. */
  accountOf(prefix: string): Account {
    const { quotas, replicas, orderer: { topology } } = this.#context;
    const { home } = this.replica;
    let account = this.#accounts.get(this.#hashOf(prefix));
    while (account !== undefined && account.prefix !== prefix) account = account.next;
    account?.measureLogs(replicas);
    if (account?.epoch === quotas.epoch) return account;
    const whole = { from: prefix, to: prefixEnd(prefix) };
    const parts = partitionsOf(topology).within(whole.from, whole.to, false);
    const owned = parts.filter(({ group }) => group === home);
    if (account === undefined || !areEqual(account.ranges ?? [whole], owned)) {
      if (account !== undefined) this.#remove(account);
      account = new Account(prefix, home, areEqual([whole], owned) ? null : owned);
      this.#open(account, owned);
    }
    account.limits = quotas.rules.of(prefix)?.limits ?? noLimits;
    account.isOnly = quotas.rules.isOnly(prefix);
    account.siblings = this.#siblingsOf(account, parts);
    account.epoch = quotas.epoch;
    return account;
  }

  /** Closes up to `count` of the oldest accounts. */
  evict(count: number): void {
    for (const account of this.#accounts.values()) {
      if (!account.isIdle) continue;
      this.#remove(account);
      if (--count === 0) return;
    }
  }

  #open(account: Account, owned: readonly KeyRange[]): void {
    const context = this.#context;
    const hash = this.#hashOf(account.prefix);
    account.next = this.#accounts.get(hash);
    this.#accounts.set(hash, account);
    this.#depths |= 1 << account.prefix.split("/").length - 2;
    this.size++;
    const steps = account.count(context.replicas, owned);
    const finish = async (): Promise<void> => {
      do await nextTick(context); while (this.isCurrent && !steps.next().done);
      account.counting = null;
    };
    if (!steps.next().done) account.counting = finish();
    account.measureLogs(context.replicas);
  }

  #remove(account: Account): void {
    const hash = this.#hashOf(account.prefix);
    let before = this.#accounts.get(hash)!;
    this.size--;
    if (before !== account) {
      while (before.next !== account) before = before.next!;
      before.next = account.next;
    } else if (account.next === undefined) this.#accounts.delete(hash);
    else this.#accounts.set(hash, account.next);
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

  #hashOf(prefix: string): number {
    let hash = this.#seed;
    for (let i = 0; i < prefix.length; i++) hash = mixed(hash, prefix.charCodeAt(i));
    return hash >> 2;
  }
}

function mixed(hash: number, byte: number): number {
  return Math.imul(hash ^ hash >>> 15 ^ byte, 0x2c1b3c6d);
}

function isSame(prefix: string, name: Uint8Array, at: number, length: number): boolean {
  if (prefix.length !== length) return false;
  for (let i = 0; i < length; i++) if (prefix.charCodeAt(i) !== name[at + i]) return false;
  return true;
}

function areEqual(a: readonly KeyRange[], b: readonly KeyRange[]): boolean {
  return a.length === b.length && a.every(({ from, to }, at) => from === b[at]!.from && to === b[at]!.to);
}
