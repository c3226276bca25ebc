/**
 * Periodically records how far the log is decided, so that a restart knows it without waiting for
 * votes. Only a checkpoint (see `unrecorded`) and some elections (see `isStartUnsynced`) depend on
 * this hint, so it is usually piggybacked on other writes.
 */
import type { JournalRecord } from "../effects.ts";
import type { Instance, Lsn, Millis } from "../ids.ts";
import { metaId } from "../topology.ts";
import type { Group } from "./group.ts";

/** How long a decided prefix may go unrecorded while nothing else is written. */
const unrecordedMs = 1_000;

export class DecidedHint {
  readonly #group: Group;
  /** The decided prefix as the journal knows it. */
  #recorded: Instance = 0;
  #dueAt: Millis = Infinity;
  /** The decided prefix that is known to be synced, and the hint that waits for its sync. */
  #synced: Instance = 0;
  #syncing: { readonly lsn: Lsn; readonly upTo: Instance } | null = null;

  constructor(group: Group) {
    this.#group = group;
  }

  get wakeAt(): Millis {
    return this.#dueAt;
  }

  /** The hint that is still to be recorded, if any. */
  get unrecorded(): JournalRecord[] {
    const { log, id } = this.#group;
    return log.decided === this.#recorded ? [] : [{ kind: "decided", group: id, upTo: log.decided }];
  }

  /** Whether this replica could forget which history it has, while acceptors rely on it: see replicas.ts. */
  get isStartUnsynced(): boolean {
    const { context, frontier } = this.#group;
    return context.isAsync && (frontier.started.at(-1)?.instance ?? 0) > this.#synced &&
      this.#group.isLearner && this.#group.replicas.mayBeBypassed;
  }

  /** Other journal records already imply the current decided prefix. */
  restore(): void {
    this.#recorded = this.#group.log.decided;
    this.#dueAt = Infinity;
    this.#synced = 0;
    this.#syncing = null;
  }

  persisted(upTo: Lsn): void {
    if (this.#syncing === null || this.#syncing.lsn > upTo) return;
    this.#synced = this.#syncing.upTo;
    this.#syncing = null;
    this.#group.node.beatNow();
  }

  /** Call before an entry is appended. A torn tail must not keep a command without the decision of its ballot's `start`. */
  recordStart(): void {
    const { log, replicas } = this.#group;
    if (this.#recorded < log.start && log.start <= log.decided && replicas.mayLoseEntries) this.#record();
  }

  flush(): void {
    const { log, context, id } = this.#group;
    if (this.#syncing === null && this.isStartUnsynced) {
      this.#syncing = { lsn: this.#record(), upTo: log.decided };
    }
    if (log.decided === this.#recorded) return;
    // A node that restarts cut off knows only the recorded logs, tokens and revocations.
    if (this.#dueAt === Infinity) this.#dueAt = context.now + (id === metaId ? 0 : unrecordedMs);
    if (context.out.hasRecords || context.now >= this.#dueAt) this.#record();
  }

  #record(): Lsn {
    const { log, context, id } = this.#group;
    this.#recorded = log.decided;
    this.#dueAt = Infinity;
    return context.out.record({ kind: "decided", group: id, upTo: log.decided });
  }
}
