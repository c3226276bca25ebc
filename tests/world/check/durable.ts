/**
 * Checks that a write is durable at a quorum of its group's acceptors before a node acknowledges it. Every value
 * carries a unique mark, which is searched for in the sectors that the simulated disks have synced.
 */
import type { GroupId, Millis, NodeId } from "../../../core/ids.ts";
import { groupById } from "../../../core/topology.ts";
import { excused } from "../../search/excusing.ts";
import { demand } from "../../sim/oracle/violation.ts";
import type { Client } from "../client.ts";
import type { Plan } from "../plan.ts";
import type { Residency } from "./residency.ts";

/** `#` and nine digits and `#`, somewhere in a value. */
const digits = 9;
const hash = 0x23;

export class Acknowledged {
  checked = 0;
  readonly #plan: Plan;
  readonly #residency: Residency;
  /** By node, when each mark became durable. */
  readonly #safe = new Map<NodeId, Map<number, Millis>>();
  #last: number;

  constructor(plan: Plan, residency: Residency) {
    this.#residency = residency;
    this.#plan = plan;
    // Restored values have the marks of their source.
    this.#last = plan.work.restore === undefined ? 0 : 1_000_000;
    for (const { id } of plan.topology.nodes) this.#safe.set(id, new Map());
  }

  /** Returns a unique string by which a value can be recognised anywhere. */
  newMark(): string {
    return `#${String(++this.#last).padStart(digits, "0")}#`;
  }

  safe(node: NodeId, bytes: Uint8Array, now: Millis): void {
    const marks = this.#safe.get(node)!;
    for (
      let at = bytes.indexOf(hash);
      at >= 0 && at + digits + 1 < bytes.length;
      at = bytes.indexOf(hash, at + 1)
    ) {
      if (bytes[at + digits + 1] !== hash) continue;
      let mark = 0;
      for (let index = at + 1; index <= at + digits; index++) mark = mark * 10 + bytes[index]! - 48;
      if (mark > 0 && mark <= this.#last && !marks.has(mark)) marks.set(mark, now);
    }
  }

  /** When the node first had the value durably, which begins with a mark; Infinity if never. */
  syncedAt(node: NodeId, text: string): Millis {
    return this.#safe.get(node)!.get(Number(text.slice(1, digits + 1))) ?? Infinity;
  }

  /** Call this at the moment that the client's call resolves. */
  acknowledge(text: string, group: GroupId, { node: by, answeredAt }: Client): void {
    if (this.#plan.durability !== "sync") return;
    const { name } = groupById(this.#plan.topology, group);
    const quorums = this.#residency.quorumsOf(text, group);
    const holders = [...this.#safe.keys()].filter((node) => this.syncedAt(node, text) <= answeredAt);
    this.checked++;
    demand(
      quorums.some(({ acceptors, q2 }) =>
        [...acceptors].filter((node) => holders.includes(node)).length >= q2
      ) || holders.length > 0 && quorums.some(({ isStruck }) => isStruck) && excused("forced-roles"),
      "durability",
      () =>
        `n${by} acknowledges ${text} of group ${name} while only ${
          holders.map((node) => `n${node}`).join(" ") || "nobody"
        } has it durably`,
    );
  }
}
