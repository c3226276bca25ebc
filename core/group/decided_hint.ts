/**
 * Periodically records how far the log is decided, so that a restart knows it without waiting for
 * votes. Only a checkpoint depends on this hint (see `unrecorded`), so it is piggybacked on other
 * writes.
 */
import type { JournalRecord } from "../effects.ts";
import type { Instance, Millis } from "../ids.ts";
import { metaId } from "../topology.ts";
import type { Group } from "./group.ts";

/** How long a decided prefix may go unrecorded while nothing else is written. */
const unrecordedMs = 1_000;

export class DecidedHint {
  readonly #group: Group;
  /** The decided prefix as the journal knows it. */
  #recorded: Instance = 0;
  #dueAt: Millis = Infinity;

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

  /** Other journal records already imply the current decided prefix. */
  restore(): void {
    this.#recorded = this.#group.log.decided;
    this.#dueAt = Infinity;
  }

  flush(): void {
    const { log, context, id } = this.#group;
    if (log.decided === this.#recorded) return;
    // A node that restarts cut off knows only the recorded logs, tokens and revocations.
    if (this.#dueAt === Infinity) this.#dueAt = context.now + (id === metaId ? 0 : unrecordedMs);
    if (!context.out.hasRecords && context.now < this.#dueAt) return;
    this.#recorded = log.decided;
    this.#dueAt = Infinity;
    context.out.record({ kind: "decided", group: id, upTo: log.decided });
  }
}
