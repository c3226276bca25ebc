/** A replica with a KV machine and a log machine whose full data files go to a store in memory, without a node. */
import { runtime } from "#runtime";
import type { Delivery } from "../../../../core/effects.ts";
import { packCommands } from "../../../../core/entry.ts";
import { origin } from "../../../../core/ids.ts";
import type { Position } from "../../../../core/position.ts";
import { parseTopology } from "../../../../core/topology.ts";
import { memoryFiles } from "../../../../edge/storage/checkpoints/memory_files.ts";
import type { Files } from "../../../../edge/storage/data/partial_file.ts";
import { DataStore, type DataStoreOptions } from "../../../../edge/storage/data/store.ts";
import type { Changed, Cursor, History } from "../../../../services/machines/kv/history.ts";
import { KvMachine } from "../../../../services/machines/kv/machine.ts";
import { LogMachine } from "../../../../services/machines/log/machine.ts";
import { MulticastMachine } from "../../../../services/machines/multicast/machine.ts";
import type { RetainedLimits } from "../../../../services/machines/multicast/retained.ts";
import { stamp } from "../../../../services/machines/command.ts";
import { Replica } from "../../../../services/replica/replica.ts";
import { Requests } from "../../../../services/replica/requests.ts";
import { DataFiles } from "../../../../services/machines/store/data_files.ts";
import type { Needed } from "../../../../services/machines/store/snapshot.ts";
import { IdleOrderer } from "../../../harness/idle_orderer.ts";
import { drained } from "../../../services/machines/store/kit.ts";
import { version4Snapshot } from "../../../harness/older_checkpoint.ts";

export const pause = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));
export const all = { from: "", to: null, reverse: false, keysOnly: false, limit: Infinity, bytes: Infinity };
export const hash = (key: Uint8Array, data: Uint8Array): Uint8Array =>
  runtime.cryptography.hmacSha256(key, data);

export function storeOn(files: Files = memoryFiles(), more: Partial<DataStoreOptions> = {}): DataStore {
  return new DataStore({
    files,
    crc32: runtime.crc32,
    hash,
    cacheBytes: 0,
    pause,
    retry: pause,
    repair: () => Promise.resolve({ isBetter: false }),
    onProgress: () => {},
    log: () => {},
    ...more,
  });
}

export class Written {
  readonly replica: Replica;
  readonly kv: KvMachine;
  readonly logs: LogMachine;
  readonly messages: MulticastMachine | null;
  major = 0;
  #deliver: (delivery: Delivery) => void = () => {};

  constructor(store: DataStore, fileBytes = 4_000, historyBytes = 1, retained?: RetainedLimits, keysMax = 1) {
    const files = new DataFiles({ fileBytes, checksum: runtime.crc32 });
    files.storeIn(store);
    this.kv = new KvMachine({ historyBytes }, files);
    this.logs = new LogMachine(1, files);
    this.messages = retained ? new MulticastMachine(files, { ...retained, idempotencyKeys: 1 }) : null;
    const orderer = new IdleOrderer(1, parseTopology({ nodes: [{ name: "n1" }] }), origin(1, 1));
    orderer.subscribe = ({ onDelivery }) => {
      this.#deliver = onDelivery;
      return { more() {}, close() {} };
    };
    this.replica = new Replica({
      name: "main",
      orderer,
      requests: new Requests(() => () => {}, { timeoutMs: 1, timeoutMsMax: 1 }),
      home: 1,
      groups: [1],
      machines: [this.kv, this.logs, this.messages],
      files,
      keysMax,
    });
    this.replica.start();
  }

  /** Applies a command of another node, so that no caller waits for a response. */
  apply(service: number, command: Uint8Array): void {
    const bytes = packCommands([stamp(command.slice(), service, 1)]);
    const sequence = ++this.major;
    this.#deliver({
      subscription: 1,
      group: 1,
      entry: {
        instance: sequence,
        ballot: 0,
        stamp: sequence,
        count: 1,
        slotBase: 0,
        slots: 1,
        kind: "batch",
        batches: [{ origin: origin(2, 1), sequence, count: 1, bytes }],
      },
      from: 0,
      to: 1,
      repeated: null,
    });
  }

  /** Names of the replica's full files. */
  get ids(): string[] {
    return this.replica.files.full.map(({ stored }) => stored?.id ?? "not written");
  }
}

export interface Checkpoint {
  readonly position: Position;
  readonly bytes: Uint8Array;
}

export async function checkpointOf(
  { replica }: Written,
  store: DataStore,
  position: Position = replica.applied,
): Promise<Checkpoint> {
  const snapshot = replica.snapshot(position);
  await store.written(snapshot.files);
  return { position, bytes: drained(snapshot, 1 << 16) };
}

/** Of version 4. */
export async function olderCheckpointOf({ replica }: Written, store: DataStore): Promise<Checkpoint> {
  const snapshot = await version4Snapshot(replica);
  await store.written(snapshot.files);
  return { position: snapshot.position, bytes: drained(snapshot, 1 << 16) };
}

/** `isLost`: whether a data file is to be left out. */
export async function install(
  node: Written,
  store: DataStore,
  { position, bytes }: Checkpoint,
  isLost: (needed: Needed) => boolean = () => false,
): Promise<void> {
  const restore = node.replica.restore(position);
  restore.add(bytes);
  for (const needed of restore.needed.filter((needed) => !isLost(needed))) {
    for (const _ of restore.take(new Map([[needed, await store.table(needed.id)]])));
  }
  for (const _ of restore.takeOwn());
  restore.finish();
  node.major = position.major;
}

/** The changes that the cursor can get now, from memory or from the disk. */
export async function changesOf(history: History, cursor: Cursor, limit = Infinity): Promise<Changed[]> {
  const changes: Changed[] = [];
  for (let next; changes.length < limit && (next = history.seek(cursor)) !== null && next !== "lost";) {
    const loading = history.load(cursor);
    if (loading === null) changes.push(history.take(cursor));
    else await loading;
  }
  return changes;
}
