/**
 * One replica's share of a backup: a view of its state at one position, readable while the replica advances.
 */
import type { GroupId, Micros } from "../../core/ids.ts";
import { start } from "../../core/position.ts";
import { groupById } from "../../core/topology.ts";
import type { Retention } from "../api.ts";
import type { Context } from "../call/context.ts";
import type { LogMachine } from "../machines/log/machine.ts";
import type { Holding, LogMoves, MovesView } from "../machines/log/moves.ts";
import type { StoredRecord } from "../machines/log/tail_run.ts";
import { type LogsView, type LogView, recordsOf } from "../machines/log/view.ts";
import type { Retentions } from "../machines/log/retentions.ts";
import { type Claim, keysOf, logOf } from "../machines/parking/claims.ts";
import { type BackedUpQueue, jobPagesOf, queueOf } from "../queue/backup.ts";
import type { QueueMachine } from "../machines/queue/machine.ts";
import type { Replica } from "../replica/replica.ts";
import type { Hosted } from "../replica/replicas.ts";
import { FilesView } from "../machines/store/view.ts";
import { partitionsOf } from "../call/partitions.ts";
import { unassignedIn } from "./copies.ts";
import { type KeyFiles, KeysView } from "./keys.ts";
import type { Times } from "../../core/timekeeper.ts";
import { stepwise } from "../call/pacing/stepwise.ts";
import type { StoredView } from "../machines/log/stored_map.ts";
import { queueNames, type QueuesView } from "../machines/queue/state.ts";
import { sortedUnion } from "../memory/sorted_union.ts";
import type { LogSummaries, NamedSummary } from "./log_lists.ts";
import { exemptIn } from "../machines/log/floor.ts";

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

interface CapturedLogs {
  readonly logs: LogsView;
  readonly queues: QueuesView;
  readonly retentions: StoredView<Retention | null>;
  readonly moves: MovesView | undefined;
  readonly files: FilesView;
}

/** What a backup reads of a group, from a replica on this node or on another. */
export interface GroupView {
  /** The name of the group whose state this is. */
  readonly group: string;
  readonly keys: Pick<KeysView, "moving" | "unassigned" | "size" | "entries">;
  /** Null if the group's logs are unavailable. */
  readonly logs: LogSummaries | null;
  /**
   * Yields all records of a log that has been written, in batches. Each `JobPage` follows as a record after the log's end, with its
   * consumer as the type, so that it shares their read-ahead and fail-over.
   */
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
  readonly logs: CapturedLogs | null;
  readonly #replica: Replica;
  readonly #machines: LogMachines | null;
  /** The logs that have been captured again. */
  readonly #updated = new Map<
    string,
    Pick<CapturedLogs, "logs" | "queues" | "files"> & { readonly summary: LogSummary }
  >();
  readonly #now: Micros;
  readonly #times: Times;

  /** `written`: the claims that `update` may be called with. */
  constructor(context: Context, replica: Replica, written: readonly Claim[]) {
    const { replicas, orderer, times } = context;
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
      () => this.#filesOfKeys(context),
      ranges,
      unassignedIn(kv, replica.home, partitionsOf(orderer.topology)),
    );
    this.logs = machines && this.#capture(machines.queues.view());
  }

  /** Captures the current state of these keys and logs. */
  update(claims: readonly Claim[]): void {
    this.keys?.update(claims.flatMap((claim) => keysOf(claim) ?? []));
    if (this.logs === null) return;
    for (const name of claims.flatMap((claim) => logOf(claim) ?? [])) {
      const now = this.#capture(this.#machines!.queues.current, name);
      const summary = this.#summary(now, name);
      const queues = summary.queue.hasJobs ? this.#machines!.queues.view() : this.logs.queues;
      this.#updated.get(name)?.files.close();
      this.#updated.set(name, { logs: now.logs, queues, files: now.files, summary });
    }
  }

  /** The logs of which the group has any state. Call it after the last update. */
  *summaries(): Generator<NamedSummary, void> {
    const { logs, queues, retentions, moves } = this.logs!;
    const updated = [...this.#updated.keys()].sort();
    const lists = [logs.names(), exemptIn(logs.floor), queueNames(queues), retentions.keys(), updated];
    for (const name of sortedUnion([...lists, moves?.names() ?? []])) {
      yield [name, this.#updated.get(name)?.summary ?? this.#summary(this.logs!, name)];
    }
  }

  /** See `GroupView.records`. */
  async *records(name: string): AsyncIterable<readonly StoredRecord[]> {
    const updated = this.#updated.get(name);
    const { logs, queues, files } = updated ?? this.logs!;
    const log = logs.get(name);
    if (log !== undefined) yield* recordsOf(log, files);
    if (!(updated === undefined ? queues.rows.has(name) : updated.summary.queue.hasJobs)) return;
    let offset = log?.next ?? 0;
    for await (
      const { consumer = "", bytes } of jobPagesOf(queues, name, log?.first ?? 0, files, this.#times)
    ) {
      yield [{ offset: offset++, position: start, type: consumer, bytes }];
    }
  }

  close(): void {
    this.keys?.close();
    this.logs?.files.close();
    for (const { files } of this.#updated.values()) files.close();
  }

  #capture(queues: QueuesView, only?: string): CapturedLogs {
    const { logs, retentions, moves } = this.#machines!;
    const files = new FilesView(this.#replica.files);
    return { logs: logs.view(only), queues, retentions: retentions.all.view(), moves: moves?.view(), files };
  }

  #summary({ logs, queues, retentions, moves }: CapturedLogs, name: string): LogSummary {
    const holding = moves?.holding(name);
    const unwritten = queues.rows.has(name)
      ? { first: 0, next: 0, isDeleted: false, roughBytes: 0 }
      : undefined;
    const log = holding?.data === "none" ? undefined : logs.get(name) ?? unwritten;
    return {
      log: log && { first: log.first, next: log.next, isDeleted: log.isDeleted },
      queue: queueOf(queues, name, log?.first ?? 0, this.#now, this.#times),
      retention: retentions.get(name),
      bytes: log?.roughBytes ?? 0,
      holding,
    };
  }

  #filesOfKeys(context: Context): KeyFiles {
    const files = new FilesView(this.#replica.files);
    const logs = this.#machines?.logs.view("");
    const rows = this.#machines?.queues.rows.view();
    return {
      async *all() {
        for await (const addresses of stepwise(context, rows?.addresses() ?? [], () => 0.1)) {
          for (const address of addresses) files.leaveOut(address);
        }
        for await (const runs of stepwise(context, logs?.runs() ?? [], () => 0.1)) {
          for (const { address } of runs) files.leaveOut(address);
        }
        yield* files.all();
      },
      close: () => files.close(),
    };
  }
}
