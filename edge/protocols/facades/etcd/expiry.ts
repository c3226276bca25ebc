/**
 * Expires leases (docs/design/adapters.md). Every node with an etcd port times each lease on its monotonic clock, from when it
 * saw the last renewal, and the revocation checks that there was no later one. So no node can end a lease early.
 *
 * Holders cannot renew during an outage. After one, and after an election, every lease gets its full TTL again.
 */
import { CarillonError } from "../../../../core/errors.ts";
import type { Change, Version } from "../../../../services/api.ts";
import { sleep } from "../../../../services/call/activities.ts";
import { failureLog } from "../../../util/failure_log.ts";
import { Call, type Facade } from "./call.ts";
import {
  extendedKey,
  grantedPrefix,
  leaseId,
  noBytes,
  recordedTtl,
  renewedPrefix,
  withPrefix,
} from "./layout.ts";
import { holderIn } from "./lease_holders.ts";
import { revoke } from "./leases.ts";

const tickMs = 500;
/** This long without a confirmation by the group counts as an outage. */
export const outageMs = 2_000;
/** Other nodes leave an expiry to the coordinator for this long. It may have no etcd port. */
const deputyMs = 1_000;
const concurrentMax = 16;

interface Renewal {
  readonly version: Version;
  /** By the monotonic clock. */
  readonly seenAt: number;
}

interface Lease extends Renewal {
  readonly ttlMs: number;
  readonly holder: string;
}

export class LeaseExpiry {
  readonly #facade: Facade;
  readonly #signal: AbortSignal;
  readonly #onFailure: (error: unknown) => void;
  /** By name. The TTL is unknown while only a renewal has been seen. */
  readonly #leases = new Map<string, Lease>();
  #extension: Renewal = { version: "", seenAt: 0 };
  #isCurrent = false;
  #wasInterrupted = true;
  #confirmedAt = 0;
  #ballot: string | undefined;

  /** Runs until the signal aborts. */
  constructor(facade: Facade, signal: AbortSignal) {
    this.#facade = facade;
    this.#signal = signal;
    this.#onFailure = failureLog(facade.options.log, "Cannot expire etcd leases");
    void this.#repeat(() => this.#follow());
    void this.#repeat(() => this.#tick());
  }

  async #repeat(work: () => Promise<void>): Promise<void> {
    while (!this.#signal.aborted) {
      try {
        await work();
      } catch (error) {
        if (this.#signal.aborted) return;
        this.#wasInterrupted = true;
        this.#onFailure(error);
      }
      await sleep(this.#facade.clock.after, tickMs, this.#signal);
    }
  }

  async #follow(): Promise<void> {
    const range = { start: extendedKey, end: withPrefix(renewedPrefix).to };
    const { kv } = new Call(this.#facade, this.#facade.own);
    try {
      for await (const change of kv.watch(range, { signal: this.#signal })) this.#note(change);
    } finally {
      this.#isCurrent = false;
      this.#leases.clear();
    }
  }

  #note(change: Change): void {
    if (change.kind === "caught-up") return void (this.#isCurrent = true);
    const { key } = change.kind === "put" ? change.entry : change;
    const name = key.slice(key.lastIndexOf("/") + 1);
    if (change.kind === "delete") return void (key === grantedPrefix + name && this.#leases.delete(name));
    const { version } = change.entry, seenAt = this.#facade.clock.mono();
    if (key === extendedKey) this.#extension = { version, seenAt };
    else if (key.startsWith(grantedPrefix) && recordedTtl(change.entry) === null) {
      this.#leases.delete(key.slice(grantedPrefix.length));
      this.#facade.reportInvalid(
        change.entry,
        "a lease",
        "revoke that lease, or delete the entry with a root token",
      );
    } else if (key === grantedPrefix + name || key === renewedPrefix + name) {
      const known = this.#leases.get(name);
      const ttlMs = key === grantedPrefix + name
        ? recordedTtl(change.entry)! * 1_000
        : known?.ttlMs ?? Infinity;
      const holder = key === grantedPrefix + name ? holderIn(change.entry) : known?.holder ?? "";
      this.#leases.set(name, { version: latest(version, known?.version ?? ""), seenAt, ttlMs, holder });
    }
  }

  async #tick(): Promise<void> {
    if (!this.#isCurrent) return;
    if (this.#leases.size === 0) {
      [this.#wasInterrupted, this.#ballot, this.#confirmedAt] = [false, undefined, this.#facade.clock.mono()];
      return;
    }
    for (let hasMore = true; hasMore && !this.#signal.aborted;) {
      const askedAt = this.#facade.clock.mono();
      const dueAt = askedAt - (await this.#confirm() ? 0 : deputyMs);
      const extension = this.#extension;
      const due = this.#nextDue(dueAt);
      const revoked = await Promise.all(
        due.map(([name, { version }]) => this.#expire(name, latest(version, extension.version))),
      );
      hasMore = due.length === concurrentMax && revoked.includes(true);
    }
  }

  /** Holders take turns, so that thousands of leaked leases do not delay the release of another's lock. */
  #nextDue(dueAt: number): [name: string, lease: Lease][] {
    const turns = Array.from({ length: concurrentMax }, (): [string, Lease][] => []);
    const counts = new Map<string, number>();
    for (const [name, lease] of this.#leases) {
      if (Math.max(lease.seenAt, this.#extension.seenAt) + lease.ttlMs > dueAt) continue;
      const turn = counts.get(lease.holder) ?? 0;
      counts.set(lease.holder, turn + 1);
      turns[turn]?.push([name, lease]);
    }
    return turns.flat().slice(0, concurrentMax);
  }

  /** Confirms that the group is available, and extends the leases if it was not. Returns whether this node leads it. */
  async #confirm(): Promise<boolean> {
    const call = new Call(this.#facade, this.#facade.own, outageMs);
    await call.kv.get(extendedKey, call.options());
    const { node, groups } = await call.service.status();
    const group = groups.find(({ id }) => id === this.#facade.home());
    const now = this.#facade.clock.mono();
    const hasElected = this.#ballot !== undefined && this.#ballot !== group?.ballot;
    if (this.#wasInterrupted || hasElected || now - this.#confirmedAt > outageMs) {
      this.#extension = { ...this.#extension, seenAt: now };
      // Another node may have been cut off alone, and must not prolong the leases for all.
      if (group?.coordinator === node) await call.kv.put(extendedKey, noBytes, call.options());
    }
    [this.#wasInterrupted, this.#ballot, this.#confirmedAt] = [false, group?.ballot, now];
    return group?.coordinator === node;
  }

  async #expire(name: string, unrenewedSince: Version): Promise<boolean> {
    try {
      const call = new Call(this.#facade, this.#facade.own);
      if (await revoke(call, leaseId(name), unrenewedSince) !== null) return true;
      // The history does not keep keep-alives, so the watch may have skipped the last one.
      for (const key of [renewedPrefix + name, extendedKey]) {
        const entry = await call.kv.get(key, call.options());
        if (entry !== null && entry.version > unrenewedSince && this.#leases.has(name)) {
          this.#note({ kind: "put", entry });
        }
      }
      return false;
    } catch (error) {
      // What refuses this write refuses keep-alives too. A fault of one lease must not prolong the others.
      if (error instanceof CarillonError && (error.retryable || error.code === "disk-full")) throw error;
      this.#onFailure(error);
      // It goes to the end of the line, or a few such leases would take every turn.
      const lease = this.#leases.get(name);
      if (this.#leases.delete(name)) this.#leases.set(name, lease!);
      return false;
    }
  }
}

function latest(a: Version, b: Version): Version {
  return a > b ? a : b;
}
