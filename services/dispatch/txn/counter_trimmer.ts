/**
 * Keeps the caches of machines/txn/counters.ts within this node's budget. They are replicated, and keep the names of deleted
 * keys, so only a command can shrink them. Clients notice nothing: a miss costs the proposer a read.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import type { Context } from "../../call/context.ts";
import { order } from "../../call/order.ts";
import { txnService } from "../../machines/command.ts";
import { encodeTrimCounters } from "../../machines/txn/counters.ts";
import { learns } from "../../replica/replicas.ts";
import { hasGroup } from "../../../core/topology.ts";

const what = (): string => "trim the cache of counters";

export class CounterTrimmer {
  readonly #pending = new Set<GroupId>();

  /** Shrinks each cache that exceeds an equal part of `bytesMax`. The caller repeats this while their sum is too large. */
  trim(context: Context, bytesMax: number): void {
    const { replicas: { txns }, orderer } = context;
    const part = bytesMax / txns.size;
    for (const [group, { machine: { counters } }] of txns) {
      if (counters.heldBytes <= part || this.#pending.has(group)) continue;
      if (!hasGroup(orderer.topology, group) || !learns(orderer, group)) continue;
      const bytes = encodeTrimCounters(Math.floor(0.75 * counters.size * part / counters.heldBytes));
      this.#pending.add(group);
      order(context, { service: txnService, group, bytes, what, options: undefined })
        .catch((error) => error instanceof CarillonError || orderer.report(error))
        .finally(() => this.#pending.delete(group));
    }
  }
}
