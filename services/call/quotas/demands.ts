/** Tells how much a command would add to the keys and logs that have a quota, by this node's replica. */
import type { GroupId } from "../../../core/ids.ts";
import { formatPosition, start } from "../../../core/position.ts";
import { kvService, logService, queueService, txnService } from "../../machines/command.ts";
import * as kv from "../../machines/kv/command.ts";
import { contains, type KeyRange, prefixEnd } from "../../machines/keys.ts";
import {
  attachedPrefixOf,
  isHousekeeping,
  keysPrefix,
  stamped,
  typeOf,
} from "../../machines/kv/etcd_layout.ts";
import { type Footprint, keyMemoryOf } from "../../machines/kv/footprint.ts";
import type { KvMachine } from "../../machines/kv/machine.ts";
import { type Operation, readTxn } from "../../machines/txn/command.ts";
import { onlyReplaces } from "../../machines/txn/replacing.ts";
import { numberContent } from "../../machines/txn/counters.ts";
import { positionBytes, type Reader } from "../../memory/bytes.ts";
import { type Content, typeBytes } from "../../memory/content.ts";
import type { Context } from "../context.ts";
import { withLeaseReserve } from "./lease_reserve.ts";
import { ofAcknowledgement, ofAppend, ofLog, ofQueue } from "./log_demands.ts";
import { regionOfUsage } from "./measure.ts";
import { type Demand, grows } from "./verdict.ts";

/** Stands for the position in the key of an `add`. */
const anyPosition = formatPosition(start);
/** The most that a counter's type and digits take, and the type that holds etcd's metadata. */
const numberBytes = 25;
const etcdTypeBytes = 122;
const absent: Footprint = { keys: 0, bytes: 0, keyMemory: 0 };
const footprintFields = ["keys", "bytes", "keyMemory"] as const;
const keysPerPage = 256;

/** The reader is at the command's body. */
export function demandsOf(
  context: Context,
  group: GroupId,
  service: number,
  reader: Reader,
): readonly Demand[] {
  switch (service) {
    case kvService:
      return ofKv(context, group, reader);
    case txnService: {
      const operations = readTxn(reader) ?? [];
      return withLeaseReserve(operations, ofTxn(context, group, operations));
    }
    case logService:
      return ofLog(context, group, reader);
    case queueService:
      return ofQueue(context, group, reader);
    default:
      return [];
  }
}

/** A condition is taken to hold, because a write in flight may make it true. */
function ofKv(context: Context, group: GroupId, reader: Reader): readonly Demand[] {
  const op = reader.u8();
  if (op !== kv.opPut && op !== kv.opPutFor && op !== kv.opAdd) return [];
  const condition = reader.u8();
  if (condition === kv.ifAtVersion) reader.skip(positionBytes);
  const name = reader.binary(reader.u16()) + (op === kv.opAdd ? anyPosition : "");
  const store = storeOf(context, group, name);
  if (store === null) return [];
  if (condition === kv.ifWithin) kv.readBounds(reader);
  const size = reader.left - (op === kv.opPut ? 0 : kv.ttlBytes);
  reader.skip(size);
  const after = entry(name, size, op !== kv.opPut && reader.u53() > 0);
  const mustExist = condition === kv.ifPresent || condition === kv.ifAtVersion;
  const before = op === kv.opAdd
    ? absent
    : store.footprints.of(name) ?? (mustExist ? entry(name, 0, false) : absent);
  return [change(group, name, before, after)];
}

function ofTxn(context: Context, group: GroupId, operations: readonly Operation[]): readonly Demand[] {
  const demands: Demand[] = [];
  /** By key: its last write decides. */
  const written = new Map<string, { readonly before: Footprint; after: Footprint }>();
  const erased: KeyRange[] = [];
  const write = (key: string, next: (now: Footprint) => Footprint): void => {
    const store = storeOf(context, group, key);
    if (store === null) return;
    const before = store.footprints.of(key) ?? (onlyReplaces(operations) ? entry(key, 0, false) : absent);
    const now = written.get(key)?.after ?? (erased.some((range) => contains(range, key)) ? absent : before);
    written.set(key, { before, after: next(now) });
  };
  for (const one of operations) {
    if (one.group !== group) continue;
    const { key } = one;
    const hasTtl = (now: Footprint): boolean => now.keyMemory > keyMemoryOf(key.length, false);
    // A counter that exists stays usable, although it may gain a few digits.
    const counter = (now: Footprint, size: number): number => now.keys > 0 ? now.bytes - key.length : size;
    switch (one.kind) {
      case "put": {
        const size = sizeOf(one.content);
        if (one.suffix === undefined) {
          write(key, (now) => entry(key, size, one.micros > 0 || one.keepTtl === true && hasTtl(now)));
          break;
        }
        const name = key + anyPosition + one.suffix;
        if (storeOf(context, group, name)) {
          demands.push({ group, name, ...entry(name, size, one.micros > 0) });
        }
        break;
      }
      case "update":
        write(key, (now) => entry(key, counter(now, sizeOf(one.content) + numberBytes), one.micros > 0));
        break;
      case "number":
        write(
          key,
          (now) =>
            entry(key, counter(now, sizeOf(numberContent(one.value))), hasTtl(now) || !!one.exact?.micros),
        );
        break;
      case "delete":
        write(key, () => absent);
        break;
      case "erase": {
        const range = { from: key, to: one.to };
        erased.push(range);
        for (const [name, state] of written) if (contains(range, name)) state.after = absent;
        demands.push({ group, name: key, erasesTo: one.to });
        break;
      }
      case "etcd":
        for (const [name, after] of writesOfEtcd(context, one)) write(name, () => after);
        break;
      case "done":
        if (one.failures === "") demands.push(...ofAcknowledgement(context, one));
        break;
      case "enqueue":
        demands.push(...ofAppend(context, group, key, 1, sizeOf(one.content) - 1, one.timing));
        break;
      case "append":
        for (const demand of ofAppend(context, group, key, 1, sizeOf(one.content) - 1)) {
          demands.push(one.isLetter ? { ...demand, purpose: "completion" } : demand);
        }
    }
  }
  for (const [name, { before, after }] of written) demands.push(change(group, name, before, after));
  return demands;
}

/** The key, and the notes that attach it to a lease, with what each takes afterwards. */
function writesOfEtcd(
  { replicas }: Context,
  operation: Operation & { readonly kind: "etcd" },
): [string, Footprint][] {
  const { key, action, group, known } = operation;
  if (action.name !== "put" && action.name !== "delete") return [];
  const machine = replicas.txns.get(group)?.machine;
  const before = machine?.etcd.metadataNow(key, known);
  const noteOf = (lease: string): string => attachedPrefixOf(lease) + key.slice(keysPrefix.length);
  const detached: [string, Footprint][] = before?.lease ? [[noteOf(before.lease), absent]] : [];
  if (action.name === "delete") return [...detached, [key, absent]];
  const lease = action.lease ?? before?.lease ?? "";
  const type = before &&
    stamped(
      typeOf({ ...before, version: before.version + 1, lease }),
      machine!.kv.revisions.validated.revision + 1,
    );
  const after = entry(key, (type ? typeBytes(type) : etcdTypeBytes) + action.value.length, false);
  if (lease === "") return [...detached, [key, after]];
  return [...detached, [key, after], [noteOf(lease), entry(noteOf(lease), typeBytes(""), false)]];
}

/** Replaces each range deletion with those of its keys. A range may be large, so it lists only as many as the write needs. */
export function withErasedKeys(context: Context, given: readonly Demand[]): readonly Demand[] {
  const ranges = given.filter(({ erasesTo }) => erasesTo !== undefined);
  if (ranges.length === 0) return given;
  const { quotas: { rules }, orderer: { topology }, replicas } = context;
  const demands = given.filter(({ erasesTo }) => erasesTo === undefined);
  const listed = new Set(demands.flatMap(({ name, after }) => after ? name : []));
  const growing = new Map(
    demands.filter(grows).flatMap(({ name }) => rules.matches(name)).map((
      { prefix, limits },
    ) => [prefix, limits]),
  );
  for (const { group, name: first, erasesTo } of ranges) {
    const region = regionOfUsage(topology, group);
    const near = new Set(
      [...new Set(demands.map((one) => one.group))].filter((id) => regionOfUsage(topology, id) === region),
    );
    for (const [prefix, limits] of growing) {
      const ends = [erasesTo, prefixEnd(prefix)].filter((end) => typeof end === "string").sort();
      const range = { from: first > prefix ? first : prefix, to: ends[0] ?? null };
      if (!contains(range, range.from)) continue;
      const net = { ...absent };
      const count = (one: Demand): void => footprintFields.forEach((field) => net[field] += one[field] ?? 0);
      demands.filter((one) =>
        (one.group === group || near.has(one.group)) && !one.purpose && one.name.startsWith(prefix)
      ).forEach(count);
      for (const key of keysIn(replicas.kvs.get(group)?.machine, range)) {
        if (footprintFields.every((field) => limits[field] === undefined || net[field] <= 0)) break;
        const before = listed.has(key) ? null : storeOf(context, group, key)?.footprints.of(key);
        if (!before) continue;
        listed.add(key);
        demands.push(change(group, key, before, absent));
        count(demands.at(-1)!);
      }
    }
  }
  return demands;
}

function* keysIn(store: KvMachine | undefined, { from, to }: KeyRange): Generator<string> {
  for (
    let page;
    (page = store?.keys({ from, to }, keysPerPage) ?? []).length > 0;
    from = `${page.at(-1)}\0`
  ) {
    yield* page;
  }
}

/** Null if no quota applies to a write of the key. The group that it has moved to checks it. */
function storeOf({ quotas, replicas }: Context, group: GroupId, key: string): KvMachine | null {
  const store = replicas.kvs.get(group)?.machine;
  if (store === undefined || !quotas.rules.covers(key) || store.moves.hasLeft(key)) return null;
  return isHousekeeping(key, (other) => store.versionOf(other) !== null) ? null : store;
}

function entry(key: string, contentBytes: number, hasTtl: boolean): Footprint {
  return { keys: 1, bytes: key.length + contentBytes, keyMemory: keyMemoryOf(key.length, hasTtl) };
}

function sizeOf({ type, bytes }: Content): number {
  return typeBytes(type) + bytes.length;
}

function change(group: GroupId, name: string, before: Footprint, after: Footprint): Demand {
  const { keys, bytes, keyMemory } = after;
  return {
    group,
    name,
    keys: keys - before.keys,
    bytes: bytes - before.bytes,
    keyMemory: keyMemory - before.keyMemory,
    after,
  };
}
