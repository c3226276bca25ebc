/** Tells how much a command would add to the keys and logs that have a quota, by this node's replica. */
import type { GroupId } from "../../../core/ids.ts";
import { formatPosition, start } from "../../../core/position.ts";
import { kvService, logService, queueService, txnService } from "../../machines/command.ts";
import * as kv from "../../machines/kv/command.ts";
import { attachedPrefixOf, isHousekeeping, keysPrefix } from "../../machines/kv/etcd_layout.ts";
import { type Footprint, keyMemoryOf } from "../../machines/kv/footprint.ts";
import type { KvMachine } from "../../machines/kv/machine.ts";
import { type Operation, readTxn } from "../../machines/txn/command.ts";
import { positionBytes, type Reader } from "../../memory/bytes.ts";
import { type Content, typeBytes } from "../../memory/content.ts";
import type { Context } from "../context.ts";
import { withLeaseReserve } from "./lease_reserve.ts";
import { ofAppend, ofLog, ofQueue } from "./log_demands.ts";
import type { Demand } from "./verdict.ts";

/** Stands for the position in the key of an `add`. */
const anyPosition = formatPosition(start);
/** The most that a counter's type and digits take, and the type that holds etcd's metadata. */
const numberBytes = 25;
const etcdTypeBytes = 122;
const absent: Footprint = { keys: 0, bytes: 0, keyMemory: 0 };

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
  const write = (key: string, next: (now: Footprint) => Footprint): void => {
    const store = storeOf(context, group, key);
    if (store === null) return;
    const before = store.footprints.of(key) ?? absent;
    written.set(key, { before, after: next(written.get(key)?.after ?? before) });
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
        write(key, (now) => entry(key, counter(now, numberBytes), hasTtl(now) || !!one.exact?.micros));
        break;
      case "delete":
        write(key, () => absent);
        break;
      case "etcd": {
        const { action } = one;
        if (action.name === "delete") write(key, () => absent);
        if (action.name !== "put") break;
        write(key, () => entry(key, etcdTypeBytes + action.value.length, false));
        const note = action.lease && attachedPrefixOf(action.lease) + key.slice(keysPrefix.length);
        if (note) write(note, () => entry(note, typeBytes(""), false));
        break;
      }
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
  };
}
