/**
 * Keeps TTLs from ending early when timestamps leap ahead (see core/timekeeper.ts). Each replica notes the deadlines that
 * it has at the leap, and the node that runs expiry first renews those entries by the time that was skipped. A renewal
 * aims at a fixed deadline, so several nodes may send it.
 */
import type { Micros } from "../../core/ids.ts";
import { type Position, start } from "../../core/position.ts";
import type { Leap } from "../../core/timekeeper.ts";
import type { Context } from "../call/context.ts";
import { pause } from "../call/ordering/move_steps.ts";
import { order } from "../call/order.ts";
import { lastBefore } from "../call/time.ts";
import { kvService } from "../machines/command.ts";
import { encodeRenew } from "../machines/kv/command.ts";
import type { DeadlinesView } from "../machines/kv/deadlines.ts";
import type { KvMachine } from "../machines/kv/machine.ts";
import { KeyIndex } from "../machines/store/key_index.ts";
import type { Hosted } from "../replica/replicas.ts";

const renewWithinMs = 2_000;
const renewalsMax = 256;
export const notedPerStep = 2_000;
/** After this long, another node has done the work. */
const keptMicros: Micros = 600_000_000;

interface Owed {
  readonly key: string;
  readonly version: Position;
  readonly deadline: Micros;
}

export class Postponement {
  readonly #context: Context;
  readonly #hosted: Hosted<KvMachine>;
  /** The version of each entry to renew, and its new deadline. There may be millions. */
  #owed = new KeyIndex();
  /** The leaps that are being noted, in order, since each adds to the previous ones. */
  readonly #notes: Generator<void, void>[] = [];
  /** Leaps that the replica has yet to reach, or that are being noted. */
  #awaited = 0;
  #notedAt: Micros = 0;

  constructor(context: Context, hosted: Hosted<KvMachine>) {
    this.#context = context;
    this.#hosted = hosted;
  }

  /** No entry may expire meanwhile. */
  get isWaiting(): boolean {
    return this.#awaited > 0;
  }

  get isOwed(): boolean {
    if (this.#owed.size > 0 && !this.isWaiting && this.#context.now() > this.#notedAt + keptMicros) {
      this.#owed = new KeyIndex();
    }
    return this.#owed.size > 0;
  }

  /** Calls `noted` once the replica has reached the leap, and its deadlines are noted. */
  add(leap: Leap, noted: () => void): void {
    const { machine, replica } = this.#hosted;
    const before = lastBefore(leap);
    const major = leap.isInherited ? leap.to : before;
    const note = (isExact: boolean): void => {
      // After a downtime, usually nothing has been written since the start. Renewals are rounded up to a millisecond.
      const view = replica.applied.major + 1_000 < leap.since ? null : machine.deadlines.view();
      if (this.#notes.push(this.#note(leap, view, isExact, noted)) === 1) this.#continue();
    };
    this.#awaited++;
    if (replica.applied.major >= major) note(false);
    else replica.at({ ...start, major }, () => note(!leap.isInherited), () => note(false));
  }

  #continue(): void {
    while (this.#notes[0]?.next().done) this.#notes.shift();
    if (this.#notes.length > 0) this.#context.after(0, () => this.#continue());
  }

  /** Unless the state is exactly that at the leap, only deadlines within the skipped time are known to precede it. */
  *#note(leap: Leap, view: DeadlinesView | null, isExact: boolean, noted: () => void): Generator<void, void> {
    for (let from = ""; view !== null; yield) {
      const { deadlines, next } = view.page(from, notedPerStep, isExact ? undefined : leap.to);
      for (const [key, deadline] of deadlines) this.#owe(leap, key, deadline);
      if (next === null) break;
      from = next;
    }
    view?.close();
    this.#notedAt = this.#context.now();
    this.#awaited--;
    noted();
  }

  #owe(leap: Leap, key: string, had: Micros): void {
    const { machine } = this.#hosted;
    const { since, from, to } = leap;
    const owed = this.#owed;
    const version = machine.versionOf(key);
    if (version === null || version.major > lastBefore(leap)) return;
    if (Math.max(version.major, machine.deadlines.renewedAt(key)) < since) return;
    const deadline = Math.max(had, owed.find(key) && owed.isAt(version) ? owed.deadline! : 0);
    owed.set(version, 0);
    owed.setDeadline(Math.min(deadline + (to - from), Number.MAX_SAFE_INTEGER), 0);
  }

  /** Renews the entries, the earliest first, except those that a parked command holds: they cannot expire either. */
  async renew(leadMicros: Micros): Promise<void> {
    while (!this.isWaiting) {
      const batch = this.#earliest();
      await Promise.all(batch.map((owed) => this.#renew(owed, leadMicros)));
      if (batch.length < renewalsMax) return;
      await pause(this.#context);
    }
  }

  #earliest(): readonly Owed[] {
    const owed = this.#owed;
    const batch: Owed[] = [];
    for (const next = owed.byDeadline(); next.deadline < Infinity && batch.length < renewalsMax;) {
      const { deadline } = next;
      const key = next.take();
      if (!this.#hosted.machine.isHeld(key) && owed.find(key)) {
        batch.push({ key, version: owed.version, deadline });
      }
    }
    return batch;
  }

  async #renew({ key, version, deadline }: Owed, leadMicros: Micros): Promise<void> {
    const { machine, replica } = this.#hosted;
    const micros = deadline - this.#context.now() - leadMicros;
    if (micros > 0 && (machine.deadlines.of(key) ?? Infinity) < deadline) {
      await order(this.#context, {
        service: kvService,
        group: replica.home,
        bytes: encodeRenew(key, version, micros),
        what: () => "extend TTLs after a leap of the clock",
        options: { timeoutMs: renewWithinMs },
      });
    }
    // Another leap may have been noted meanwhile, or may still have to add to this deadline.
    if (this.#notes.length === 0 && this.#owed.find(key) && this.#owed.deadline === deadline) {
      this.#owed.remove();
    }
  }
}
