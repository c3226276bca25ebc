/** What a node's journal shows of an edit of its key ranges, if it has no record of them (docs/design/placement.md#edited-files). */
import type { JournalRecord } from "../../../core/effects.ts";
import { type Batch, eachCommand } from "../../../core/entry.ts";
import { type GroupId, type NodeId, type Origin, origin, originNode } from "../../../core/ids.ts";
import { incarnationIn } from "../../../core/incarnations.ts";
import { withoutRange, withRange } from "../../../core/key_ranges.ts";
import { metaId, type Topology } from "../../../core/topology.ts";
import { type Partition, Partitions } from "../../../services/call/partitions.ts";
import { headerBytes, keyedBit, kvService, readKey } from "../../../services/machines/command.ts";
import { opAdd, opDelete, opPut, opPutFor } from "../../../services/machines/kv/command.ts";
import { opFence, opUnfence } from "../../../services/machines/kv/moves.ts";
import { Reader } from "../../../services/memory/bytes.ts";
import { binaryText } from "../../../services/memory/text.ts";
import { layoutOf, type Owner } from "../../cluster/document/layout.ts";

const writes: readonly number[] = [opPut, opPutFor, opAdd, opDelete];
/** The two highest numbers stand in for incarnations (core/group/rejoining.ts). */
const standInMin = 2 ** 32 - 2;

/** The node has routed the writes that it proposed in its last run, so they show its previous file. Those of its peers show theirs. */
export class LastCommands {
  readonly #file: Topology;
  readonly #self: NodeId;
  readonly #partitions: Partitions;
  readonly #reader = new Reader();
  /** For each run that has written keys, the ranges of the file to which it has written in another group. */
  readonly #former = new Map<Origin, Map<Partition, GroupId>>();
  readonly #recorded: number | undefined;
  #incarnation = 0;

  /** `recorded`: what `lastIncarnation` was at an earlier start. A refused start is a run too, and has written nothing. */
  constructor(file: Topology, self: NodeId, recorded: number | undefined) {
    this.#recorded = recorded;
    this.#file = file;
    this.#self = self;
    this.#partitions = new Partitions(file);
  }

  /** The last run before the upgrade. If the latest run has written keys, a rollback has outdated `recorded`. */
  get lastIncarnation(): number {
    const hasWritten = this.#former.has(origin(this.#self, this.#incarnation));
    return hasWritten ? this.#incarnation : this.#recorded ?? this.#incarnation;
  }

  /** Call with every record, and its batches. */
  note(record: JournalRecord, batches: readonly Batch[]): void {
    if (record.kind === "life" && !this.#isAlias(record.incarnation)) this.#incarnation = record.incarnation;
    if (!("group" in record) || record.group === metaId) return;
    for (const batch of batches) {
      if (originNode(batch.origin) !== this.#self) continue;
      eachCommand(batch.bytes, (command) => {
        const key = this.#keyOf(command);
        if (key === null) return;
        let ranges = this.#former.get(batch.origin);
        if (ranges === undefined) this.#former.set(batch.origin, ranges = new Map());
        const range = this.#partitions.around(key);
        if (range !== undefined && range.group !== record.group) ranges.set(range, record.group);
      });
    }
  }

  /** Null if nothing shows an edit. A key stands for its whole range, since the previous boundaries are unknown. */
  previousOwners(): Owner[] | null {
    const former = this.#former.get(origin(this.#self, this.lastIncarnation));
    if (former === undefined || former.size === 0) return null;
    return layoutOf(this.#file).groups.map(({ id, name, keys }) => {
      for (const [{ from, to }, group] of former) {
        const range = { from: binaryText(from), to: to === null ? null : binaryText(to) };
        keys = group === id ? withRange(keys, range) : withoutRange(keys, range);
      }
      return { id, name, keys };
    });
  }

  /** Joining a group leaves such a record too. Other aliases are taken for a start, which only loses evidence. */
  #isAlias(incarnation: number): boolean {
    const groups = [metaId, ...this.#file.groups.map(({ id }) => id)];
    return groups.some((id) => incarnationIn(id, incarnation) >= standInMin);
  }

  #keyOf(command: Uint8Array): string | null {
    if (command[0] !== kvService && command[0] !== kvService + keyedBit) return null;
    const reader = this.#reader.reset(command, headerBytes);
    if (command[0] !== kvService) readKey(reader);
    if (!writes.includes(reader.u8())) return null;
    reader.skip(1);
    const key = reader.binary(reader.u16());
    return reader.ok ? key : null;
  }
}

/** A group has these only because of edits, and they store nothing. */
export function hasOnlyFences({ bytes, count }: Batch): boolean {
  let fences = 0;
  // Other batches may be large, or have no commands, like that of an epoch.
  const isFence = (command: Uint8Array): boolean =>
    command[0] === kvService && [opFence, opUnfence].includes(command[headerBytes]!);
  if (!isFence(bytes.subarray(4))) return false;
  eachCommand(bytes, (command) => void (isFence(command) && fences++));
  return fences === count;
}
