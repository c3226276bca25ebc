/** Lists the kinds of commands that a node has yet to apply when it starts: those in its journal after its checkpoints. */
import { runtime } from "#runtime";
import type { Entry } from "../../../core/entry.ts";
import type { GroupId } from "../../../core/ids.ts";
import { metaId } from "../../../core/topology.ts";
import { readAll } from "../../../edge/storage/journal/recovery.ts";
import { segmentNumbers } from "../../../edge/storage/journal/segments.ts";
import { peek } from "../../../edge/storage/journal/superblock.ts";
import { headerBytes, keyedBit, readKey } from "../../../services/machines/command.ts";
import { readTxn } from "../../../services/machines/txn/command.ts";
import { Reader } from "../../../services/memory/bytes.ts";
import { commandsOf } from "../../harness/commands.ts";

/** By their numbers in services/machines/command.ts. */
const services = ["kv", "log", "multicast", "catalog", "txn", "queue", "parking", "retention", "logMove"];

/** Such as "kv 1", a service and an op. `groups` has the names of the groups by their ids. */
export async function unappliedKinds(
  directory: string,
  groups: ReadonlyMap<GroupId, string>,
): Promise<Set<string>> {
  const disk = await runtime.openDisk(directory);
  const crc32 = (bytes: Uint8Array, seed?: number): number => runtime.crc32(bytes, seed);
  const files = await disk.list();
  const { state } = await peek({ disk, crc32 }, files);
  const kinds = new Set<string>();
  const note = (group: GroupId, entry: Entry): void => {
    // The name of a checkpoint ends with its position, whose first 14 digits are a timestamp.
    const prefix = `checkpoint-${group === metaId ? ".2bcluster" : groups.get(group)}-`;
    const stamps = files.filter((file) => file.startsWith(prefix)).map((file) =>
      parseInt(file.slice(prefix.length, prefix.length + 14), 16)
    );
    if (entry.stamp <= Math.max(0, ...stamps)) return;
    for (const batch of entry.batches) {
      commandsOf(batch, (command) => kindsOf(command).forEach((kind) => kinds.add(kind)));
    }
  };
  await readAll({
    mayTruncate: false,
    disk,
    state,
    crc32,
    numbers: segmentNumbers(files).filter((number) => number >= state.base),
    begin() {},
    each(record) {
      if (record.kind === "accept") note(record.group, record.entry);
      if ("entries" in record) record.entries.forEach((entry) => note(record.group, entry));
    },
  });
  return kinds;
}

function kindsOf(command: Uint8Array): string[] {
  if (command.byteLength < headerBytes) return [];
  const reader = new Reader().reset(command, headerBytes);
  const service = services[command[0]! % keyedBit];
  if (service === undefined) return [];
  const key = command[0]! < keyedBit
    ? []
    : [readKey(reader)?.since === undefined ? "key plain" : "key bounded"];
  if (service === "multicast" || service === "parking") return [...key, service];
  if (service !== "txn") return [...key, `${service} ${reader.u8()}`];
  return [...key, ...(readTxn(reader) ?? []).map(({ kind }) => `txn ${kind}`)];
}
