/** Finds what the keys and logs that have moved away have left in a node's replicas. See erasure.ts. */
import type { GroupId } from "../../../core/ids.ts";
import type { Position } from "../../../core/position.ts";
import type { Topology } from "../../../core/topology.ts";
import { partitionsOf } from "../../../services/call/partitions.ts";
import { kvService, logService } from "../../../services/machines/command.ts";
import { keyOfItem } from "../../../services/machines/kv/entries.ts";
import type { KvMachine } from "../../../services/machines/kv/machine.ts";
import type { LogMoves } from "../../../services/machines/log/moves.ts";
import { runOfItem } from "../../../services/machines/log/records.ts";
import type { DataFile } from "../../../services/machines/store/data_file.ts";
import { Reader } from "../../../services/memory/bytes.ts";
import type { Replica } from "../../../services/replica/replica.ts";
import type { Replicas } from "../../../services/replica/replicas.ts";
import type { DataStore } from "../data/store.ts";
import type { TrackedReplica } from "./tracked.ts";

export type MovingMachines = Pick<Replicas, "kvs" | "logMoves">;

/** Searching a full history takes about a millisecond for each range, and thousands of tenants may have left. */
const rangesPerStep = 8;

interface LeftoversOptions {
  readonly topology: Topology;
  readonly machines: MovingMachines;
  readonly tracked: readonly TrackedReplica[];
  readonly data: DataStore;
}

export class Leftovers {
  readonly #options: LeftoversOptions;
  readonly #seen = new WeakMap<TrackedReplica, number>();

  constructor(options: LeftoversOptions) {
    this.#options = options;
  }

  get mayExist(): boolean {
    return this.#options.tracked.some(({ replica }) => this.#hasMoved(replica));
  }

  /** Whether a move has deleted data since the last call, or another node's files have arrived with what it had left. */
  haveGrown(): boolean {
    let haveGrown = false;
    for (const tracked of this.#options.tracked) {
      if (!this.#hasMoved(tracked.replica)) continue;
      const { kv, logs } = this.#machinesOf(tracked.replica);
      const count = tracked.installed + (kv?.departures ?? 0) + (logs?.departures ?? 0);
      haveGrown ||= count > (this.#seen.get(tracked) ?? 0);
      this.#seen.set(tracked, count);
    }
    return haveGrown;
  }

  /** Returns a function that evicts the changes of the keys that have left by now. It returns false while some must be kept. */
  async inHistory(pause: () => Promise<void>): Promise<() => boolean> {
    const { kvs } = this.#options.machines;
    let left: { group: GroupId; machine: KvMachine; through: Position }[] = [];
    for (const [group, { machine }] of [...kvs]) {
      for (const range of machine.moves.moving) {
        if (range.isComing || machine.keys(range, 1).length > 0) continue;
        left.push({ group, machine, through: machine.history.lastChangeOf(range) });
        if (left.length % rangesPerStep === 0) await pause();
      }
    }
    return () => {
      // The history of a removed replica no longer ages, and is deleted with its files.
      left = left.filter(({ group, machine, through }) =>
        kvs.get(group)?.machine === machine && !machine.history.evictThrough(through)
      );
      return left.length === 0;
    };
  }

  /** Whether a dead item of a file on disk belongs to another group. */
  async areIn(replica: Replica, file: DataFile): Promise<boolean> {
    const { topology, data } = this.#options;
    if (file.liveBytes === file.bytes || !this.#hasMoved(replica)) return false;
    // Compaction repairs or reports a file that cannot be read.
    const table = await data.table(file.stored!.id).catch(() => null);
    if (table === null) return true;
    const partitions = partitionsOf(topology);
    const { logs } = this.#machinesOf(replica);
    const reader = new Reader();
    for (let item = 0; item < file.count; item++) {
      if (file.isLive(item) || table.ends[item] === (table.ends[item - 1] ?? 0)) continue;
      const service = table.head(item, reader).u8();
      if (service === kvService) {
        const key = keyOfItem(reader);
        if (!partitions.belongsTo({ from: key, to: `${key}\0` }, replica.home)) return true;
      }
      if (service === logService && logs?.holding(runOfItem(reader).log)?.data === "none") return true;
    }
    return false;
  }

  #hasMoved(replica: Replica): boolean {
    const { kv, logs } = this.#machinesOf(replica);
    return kv?.moves.isEmpty === false || logs?.isBlank === false;
  }

  #machinesOf(replica: Replica): { readonly kv: KvMachine | null; readonly logs: LogMoves | null } {
    const { kvs, logMoves } = this.#options.machines;
    const [kv, logs] = [kvs.get(replica.home), logMoves.get(replica.home)];
    return {
      kv: kv?.replica === replica ? kv.machine : null,
      logs: logs?.replica === replica ? logs.machine : null,
    };
  }
}
