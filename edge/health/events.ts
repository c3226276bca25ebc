/** A bounded in-memory buffer of a node's recent events, which clients can read and follow. */
import { CarillonError } from "../../core/errors.ts";
import type { Timers } from "../util/timer.ts";
import type { Happening, NodeEvent } from "./event.ts";

export const eventsMax = 1_000;
/** So that a slow node does not evict the events that explain why it is slow. */
const slowRequestsMax = 100;

export class Events {
  readonly #clock: Timers;
  readonly #node: string;
  /** Part of every id, so that ids are unique across restarts. */
  readonly #incarnation: string;
  readonly #kept: NodeEvent[] = [];
  #count = 0;
  /** How many events there have been, by kind. */
  readonly counts = new Map<string, number>();
  readonly #listeners = new Set<(event: NodeEvent) => void>();
  readonly #followers = new Set<() => void>();
  #closed = false;

  constructor(clock: Timers, node: string, incarnation: string = clock.unixMs().toString(36)) {
    this.#clock = clock;
    this.#node = node;
    this.#incarnation = incarnation;
  }

  /** The id of the newest event. If there is none yet, an id from which all events follow. */
  get last(): string {
    return `${this.#incarnation}-${this.#count}`;
  }

  tell(payload: Happening): void {
    const { kind, ...facts } = payload;
    this.#count++;
    this.counts.set(kind, (this.counts.get(kind) ?? 0) + 1);
    const event = {
      id: this.last,
      at: new Date(this.#clock.unixMs()).toISOString(),
      node: this.#node,
      kind,
      ...facts,
    } as NodeEvent;
    this.#kept.push(event);
    if (kind === "slow-request") {
      const slow = this.#kept.filter((kept) => kept.kind === kind);
      if (slow.length > slowRequestsMax) this.#kept.splice(this.#kept.indexOf(slow[0]!), 1);
    }
    if (this.#kept.length > eventsMax) this.#evict();
    for (const listener of this.#listeners) listener(event);
  }

  /** Tenants can cause any number of audit events, so these go first while they take over half of the buffer. */
  #evict(): void {
    const audits = this.#kept.filter(({ kind }) => kind === "audit");
    this.#kept.splice(audits.length > eventsMax / 2 ? this.#kept.indexOf(audits[0]!) : 0, 1);
  }

  /** The events after `id`, oldest first. Returns all events if `id` is from another incarnation or was dropped. */
  after(id: string | null): readonly NodeEvent[] {
    const kept = this.#kept.slice();
    const [incarnation, number] = (id ?? "").split("-");
    if (incarnation !== this.#incarnation) return kept;
    const isSeen = (event: NodeEvent): boolean => Number(event.id.split("-")[1]) <= Number(number);
    return kept.slice(kept.findLastIndex(isSeen) + 1);
  }

  /** Calls the listener with each new event, until the returned function is called. */
  listen(listener: (event: NodeEvent) => void): () => void {
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  }

  get listeners(): number {
    return this.#listeners.size;
  }

  /** Followers receive the remaining events, then a `closed` error. */
  close(): void {
    this.#closed = true;
    for (const wake of this.#followers) wake();
  }

  /** Yields the events after `id` as they occur, until `signal` aborts. Throws `closed` when the node closes. */
  async *follow(id: string | null, signal: AbortSignal): AsyncGenerator<NodeEvent> {
    let last = id;
    let wake = (): void => {};
    const stop = (): void => wake();
    const unlisten = this.listen(stop);
    this.#followers.add(stop);
    signal.addEventListener("abort", stop);
    try {
      while (!signal.aborted) {
        for (const event of this.after(last)) {
          yield event;
          last = event.id;
        }
        // While the reader processed these, it may have cancelled, or more events may have arrived.
        if (signal.aborted || this.after(last).length > 0) continue;
        last = this.last;
        if (this.#closed) {
          throw new CarillonError("closed", "Cannot continue the event stream: this node is closing");
        }
        await new Promise<void>((resolve) => wake = resolve);
      }
    } finally {
      unlisten();
      this.#followers.delete(stop);
      signal.removeEventListener("abort", stop);
    }
  }
}
