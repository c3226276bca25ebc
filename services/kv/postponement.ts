/**
 * Keeps TTLs from ending early when timestamps leap ahead (see core/timekeeper.ts). Each replica notes the deadlines that
 * it has at the leap, and the node that runs expiry first renews those entries by the time that was skipped. A renewal
 * aims at a fixed deadline, so several nodes may send it.
 */
import type { Micros } from "../../core/ids.ts";
import { type Position, start } from "../../core/position.ts";
import type { Leap } from "../../core/timekeeper.ts";
import type { Context } from "../call/context.ts";
import { order } from "../call/order.ts";
import { lastBefore } from "../call/time.ts";
import { kvService } from "../machines/command.ts";
import { encodeRenew } from "../machines/kv/command.ts";
import type { KvMachine } from "../machines/kv/machine.ts";
import type { Hosted } from "../replica/replicas.ts";

const renewWithinMs = 2_000;
const renewalsMax = 256;
/** After this long, another node has done the work. */
const keptMicros: Micros = 600_000_000;

export class Postponement {
  readonly #context: Context;
  readonly #hosted: Hosted<KvMachine>;
  readonly #owed = new Map<string, { readonly version: Position; readonly deadline: Micros }>();
  /** Leaps that the replica has yet to reach. */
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
      this.#owed.clear();
    }
    return this.#owed.size > 0;
  }

  /** Calls `noted` once the replica has reached the leap. */
  add(leap: Leap, noted: () => void): void {
    const { replica } = this.#hosted;
    const before = lastBefore(leap);
    const major = leap.isInherited ? leap.to : before;
    const note = (isExact: boolean): void => {
      this.#awaited--;
      this.#note(leap, before, isExact);
      noted();
    };
    this.#awaited++;
    if (replica.applied.major >= major) note(false);
    else replica.at({ ...start, major }, () => note(!leap.isInherited), () => note(false));
  }

  /** Unless the state is exactly that at the leap, only deadlines within the skipped time are known to precede it. */
  #note({ since, from, to }: Leap, before: Micros, isExact: boolean): void {
    const { machine } = this.#hosted;
    this.#notedAt = this.#context.now();
    for (const key of machine.deadlines.due(isExact ? Number.MAX_SAFE_INTEGER - 1 : to, Infinity)) {
      const version = machine.versionOf(key);
      if (version === null || version.major > before) continue;
      if (Math.max(version.major, machine.deadlines.renewedAt(key)) < since) continue;
      const owed = this.#owed.get(key);
      const deadline = Math.max(
        machine.deadlines.of(key)!,
        owed?.version.major === version.major ? owed.deadline : 0,
      );
      this.#owed.set(key, { version, deadline: Math.min(deadline + (to - from), Number.MAX_SAFE_INTEGER) });
    }
  }

  /** Renews the entries, except those that a parked command holds: they cannot expire either. */
  async renew(leadMicros: Micros): Promise<void> {
    const { machine, replica } = this.#hosted;
    const renewals: Promise<unknown>[] = [];
    for (const [key, owed] of this.#owed) {
      const micros = owed.deadline - this.#context.now() - leadMicros;
      if (this.isWaiting) break;
      if (micros <= 0 || (machine.deadlines.of(key) ?? Infinity) >= owed.deadline) this.#owed.delete(key);
      else if (!machine.isHeld(key)) {
        const renewal = order(this.#context, {
          service: kvService,
          group: replica.home,
          bytes: encodeRenew(key, owed.version, micros),
          what: () => "extend TTLs after a leap of the clock",
          options: { timeoutMs: renewWithinMs },
        });
        renewals.push(renewal.then(() => this.#owed.get(key) === owed && this.#owed.delete(key)));
        if (renewals.length === renewalsMax) await Promise.all(renewals.splice(0));
      }
    }
    await Promise.all(renewals);
  }
}
