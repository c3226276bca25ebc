/**
 * One replica's share of a backup: a view of its state at one position, readable while the replica advances.
 */
import type { GroupId, Micros } from "../../core/ids.ts";
import { groupById } from "../../core/topology.ts";
import type { Retention } from "../api.ts";
import type { Context } from "../call/context.ts";
import type { LogMachine } from "../machines/log/machine.ts";
import type { Holding, LogMoves } from "../machines/log/moves.ts";
import type { StoredRecord } from "../machines/log/tail_run.ts";
import { type LogView, recordsOf } from "../machines/log/view.ts";
import type { Retentions } from "../machines/log/retentions.ts";
import { type Claim, keysOf, logOf } from "../machines/parking/claims.ts";
import { type BackedUpQueue, queueOf } from "../queue/backup.ts";
import type { QueueMachine } from "../machines/queue/machine.ts";
import type { Replica } from "../replica/replica.ts";
import type { Hosted } from "../replica/replicas.ts";
import { FilesView } from "../machines/store/view.ts";
import { partitionsOf } from "../call/partitions.ts";
import { unassignedIn } from "./copies.ts";
import { KeysView } from "./keys.ts";
import type { Times } from "../../core/timekeeper.ts";

/** A group's state of one log. */
export interface LogSummary {
  /** Undefined if the log was never written. */
  readonly log: Pick<LogView, "first" | "next" | "isDeleted"> | undefined;
  readonly queue: BackedUpQueue;
  /** Undefined if the retention policy is stored in the catalog. */
  readonly retention: Retention | null | undefined;
  /** The approximate size of its records. */
  readonly bytes: number;
  /** Undefined if the log has not taken part in a move in this group. */
  readonly holding: Holding | undefined;
}

interface CapturedLog extends LogSummary {
  readonly log: LogView | undefined;
  /** The files that hold its records. */
  readonly files: FilesView;
}

/** What a backup reads of a group, from a replica on this node or on another. */
export interface GroupView {
  /** The name of the group whose state this is. */
  readonly group: string;
  readonly keys: Pick<KeysView, "moving" | "unassigned" | "size" | "entries">;
  /** By stored name. Null if the group's logs are unavailable. */
  readonly logs: ReadonlyMap<string, LogSummary> | null;
  /** Yields all records of a log that has been written, in batches. */
  records(name: string): AsyncIterable<readonly StoredRecord[]>;
  close(): void;
}

interface LogMachines {
  readonly logs: LogMachine;
  readonly queues: QueueMachine;
  readonly retentions: Retentions;
  readonly moves: LogMoves | undefined;
}

export class ReplicaView {
  readonly group: string;
  readonly keys: KeysView | null;
  readonly logs: Map<string, CapturedLog> | null;
  readonly #replica: Replica;
  readonly #machines: LogMachines | null;
  /** The files of the logs that have not been captured again. */
  readonly #files: FilesView | null;
  readonly #now: Micros;
  readonly #times: Times;

  /** `written`: the claims that `update` may be called with. */
  constructor({ replicas, orderer, times }: Context, replica: Replica, written: readonly Claim[]) {
    const machineOf = <M>(hosts: ReadonlyMap<GroupId, Hosted<M>>): M | undefined => {
      const hosted = hosts.get(replica.home);
      return hosted?.replica === replica ? hosted.machine : undefined;
    };
    const [kv, logs] = [machineOf(replicas.kvs), machineOf(replicas.logs)];
    const machines = logs === undefined ? null : {
      logs,
      queues: machineOf(replicas.queues)!,
      retentions: machineOf(replicas.retentions)!,
      moves: machineOf(replicas.logMoves),
    };
    this.group = groupById(orderer.topology, replica.home).name;
    this.#replica = replica;
    this.#machines = machines;
    this.#now = replica.applied.major;
    this.#times = times();
    const ranges = written.flatMap((claim) => keysOf(claim) ?? []);
    this.keys = kv === undefined ? null : new KeysView(
      kv,
      () => this.#filesOfKeys(),
      ranges,
      unassignedIn(kv, replica.home, partitionsOf(orderer.topology)),
    );
    const files = this.#files = machines && new FilesView(replica.files);
    this.logs = machines && new Map(namesIn(machines).map((name) => [name, this.#capture(name, files!)]));
  }

  /** Captures the current state of these keys and logs. */
  update(claims: readonly Claim[]): void {
    this.keys?.update(claims.flatMap((claim) => keysOf(claim) ?? []));
    if (this.logs === null) return;
    for (const name of claims.flatMap((claim) => logOf(claim) ?? [])) {
      const before = this.logs.get(name)?.files;
      this.logs.set(name, this.#capture(name, new FilesView(this.#replica.files)));
      if (before !== this.#files) before?.close();
    }
  }

  records(name: string): AsyncIterable<readonly StoredRecord[]> {
    const { log, files } = this.logs!.get(name)!;
    return recordsOf(log!, files);
  }

  close(): void {
    this.keys?.close();
    this.#files?.close();
    for (const { files } of this.logs?.values() ?? []) files.close();
  }

  #capture(name: string, files: FilesView): CapturedLog {
    const { logs, queues, retentions, moves } = this.#machines!;
    const holding = moves?.holding(name);
    const isCopy = holding?.data === "none";
    return {
      holding,
      log: isCopy ? undefined : logs.viewOf(name),
      files,
      queue: queueOf(queues, name, this.#now, this.#times),
      retention: retentions.all.get(name),
      bytes: isCopy ? 0 : logs.roughBytes(name),
    };
  }

  #filesOfKeys(): FilesView {
    const files = new FilesView(this.#replica.files);
    const logs = this.#machines?.logs;
    for (const name of logs?.names ?? []) for (const { address } of logs!.runs(name)) files.leaveOut(address);
    return files;
  }
}

function namesIn({ logs, queues, retentions, moves }: LogMachines): readonly string[] {
  return [...new Set([...logs.names, ...queues.all.keys(), ...retentions.all.keys(), ...moves?.names ?? []])];
}
