/**
 * Decides multi-group transactions on which the groups do not vote (see machines/parking): those in the journals of
 * releases before 0.1.2. This node's replicas of all the groups receive the transaction
 * at a barrier, so the first to apply it can evaluate the checks of the others. A replica restored from a later
 * checkpoint knows the decision. If the node lacks a replica of some group, it has queried the outcome beforehand
 * (see outcome_queries.ts).
 */
import type { GroupId } from "../../../core/ids.ts";
import { before, comparePositions, formatPosition, type Position } from "../../../core/position.ts";
import { binaryBytes, Reader } from "../../memory/bytes.ts";
import type { Replica } from "../replica.ts";
import type { Operation } from "../../machines/txn/command.ts";
import { type OutcomeQuery, type OutcomeResponse, type Refused, refusedBytes } from "./outcome_notes.ts";
import { claimsOf } from "../../machines/txn/dry_run.ts";
import type { TxnMachine } from "../../machines/txn/machine.ts";
import { ReadBudget, readLimitOf } from "../../machines/txn/reads.ts";
import type { Failed, Rejection, TxnDecider, TxnDecision } from "../../machines/txn/decision.ts";

interface Participant {
  readonly replica: Replica;
  readonly machine: TxnMachine;
}

/** A response extends beyond the queried range only up to this size. */
const responseBytesMax = 16_384;

export class Decider implements TxnDecider {
  readonly #participants = new Map<GroupId, Participant>();
  /** Decisions that some groups have yet to apply. */
  readonly #decided = new Map<string, { readonly decision: TxnDecision; left: number }>();
  /** The newest response from another node, by group. */
  readonly #responses = new Map<GroupId, OutcomeResponse>();

  join(group: GroupId, participant: Participant): void {
    this.#participants.set(group, participant);
  }

  /** Called when this node stops learning the group, so that its state does not stay in memory. */
  leave(group: GroupId): void {
    this.#participants.delete(group);
    this.#responses.delete(group);
  }

  replica(group: GroupId): Replica | undefined {
    return this.#participants.get(group)?.replica;
  }

  of(position: Position, operations: readonly Operation[], home: GroupId): TxnDecision {
    const first = operations[0]!.group;
    if (operations.every(({ group }) => group === first)) {
      return this.#participants.get(first)!.machine.validate(position, operations) ??
        this.#validateReads(operations);
    }
    const groups = [...new Set(operations.map(({ group }) => group))];
    const name = formatPosition(position);
    const known = this.#decided.get(name);
    if (known !== undefined) {
      if (--known.left === 0) this.#decided.delete(name);
      return known.decision;
    }
    const decided = this.#decide(position, operations, home, groups);
    const decision = decided === "unknown" ? this.#queried(position, home) : decided;
    let left = 0;
    for (const group of groups) {
      if (group !== home && this.#isThere(group) && !this.#hasPassed(group, position)) left++;
    }
    if (decision !== "unknown" && left > 0) this.#decided.set(name, { decision, left });
    return decision;
  }

  #decide(
    position: Position,
    operations: readonly Operation[],
    home: GroupId,
    groups: readonly GroupId[],
  ): TxnDecision {
    const { keyed } = this.#participants.get(home)!.replica;
    let isWhole = true;
    for (const group of groups) {
      if (!this.#isThere(group)) isWhole = false;
      else if (group !== home && this.#hasPassed(group, position)) {
        return recall(this.#participants.get(group)!, position, keyed);
      }
    }
    if (!isWhole) return "unknown";
    const failed: Failed[] = [];
    let rejection: Rejection | null = null;
    for (const group of groups) {
      const { machine, replica } = this.#participants.get(group)!;
      // This takes precedence over failed checks: had that replica been first, it would not have evaluated them.
      if (keyed !== null && replica.idempotency.find(keyed, position).length > 0) return { kind: "repeated" };
      // Each group has its own horizon. That replica will pass over the command, and report the refusal.
      if (keyed !== null && replica.idempotency.refusal(keyed, position) !== null) return { kind: "stale" };
      const part = operations.filter((operation) => operation.group === group);
      // It cannot be parked, so its proposer has to try again.
      const { parking } = replica;
      if (parking.conflicts(claimsOf(part)).size > 0 || keyed !== null && parking.holderOf(keyed.key)) {
        return { kind: "stale" };
      }
      const own = machine.validate(position, part);
      if (own?.kind === "refused") failed.push(...own.failed);
      else if (own !== null) rejection ??= own;
    }
    return failed.length > 0 ? { kind: "refused", failed } : rejection ?? this.#validateReads(operations);
  }

  #validateReads(operations: readonly Operation[]): Rejection | null {
    const bytesMax = readLimitOf(operations);
    return bytesMax === null || this.readsFit(operations, bytesMax) ? null : { kind: "too-large" };
  }

  /** Whether the reads in all groups together are within the limit, by the present state of this node's replicas. */
  readsFit(operations: readonly Operation[], bytesMax: number): boolean {
    const budget = new ReadBudget(bytesMax);
    for (const [group, { machine }] of this.#participants) {
      if (!budget.spend(machine.kv, operations.filter((one) => one.group === group))) return false;
    }
    return true;
  }

  #isThere(group: GroupId): boolean {
    return this.#participants.get(group)?.replica.isLost === false;
  }

  /** Only for replicas other than the one applying the command at this position. */
  #hasPassed(group: GroupId, position: Position): boolean {
    const participant = this.#participants.get(group);
    return participant !== undefined && comparePositions(participant.replica.applied, position) >= 0;
  }

  // ── Between nodes ────────────────────────────────────────────────────────────────────────────────────────

  /** Null if this node has no state of the group just now. */
  respond({ group, after, upTo }: OutcomeQuery): OutcomeResponse | null {
    const participant = this.#participants.get(group);
    if (participant === undefined || participant.replica.isLost) return null;
    const { machine, replica } = participant;
    const { ofHome } = replica.idempotency;
    let forgotten = machine.refused.forgotten;
    let refused: Refused[] = [];
    let bytes = 0;
    for (const position of machine.refused.after(after)) {
      if (bytes > responseBytesMax && comparePositions(position, upTo) > 0) {
        return { kind: "response", group, upTo: before(position), forgotten, refused };
      }
      const outcome = ofHome.outcomeAt(position, replica.applied);
      if (outcome === null) {
        forgotten = position;
        refused = [];
      } else {
        refused.push({ position, outcome });
        bytes += refusedBytes(refused.at(-1)!);
      }
    }
    const passed = comparePositions(replica.applied, upTo) > 0 ? replica.applied : upTo;
    return { kind: "response", group, upTo: passed, forgotten, refused };
  }

  /** Receives the response to an outcome query. */
  receive(response: OutcomeResponse): void {
    this.#responses.set(response.group, response);
    this.replica(response.group)?.inform(response.upTo);
  }

  #queried(position: Position, home: GroupId): TxnDecision {
    const response = this.#responses.get(home);
    const isKnown = response !== undefined && comparePositions(position, response.upTo) <= 0 &&
      comparePositions(position, response.forgotten) > 0;
    if (!isKnown) return "unknown";
    const refused = response.refused.find((one) => comparePositions(one.position, position) === 0);
    return refused === undefined ? null : rejectionOf(this.#participants.get(home)!, refused.outcome);
  }
}

/** The decision according to a replica that has passed the transaction. */
function recall(participant: Participant, position: Position, keyed: Replica["keyed"]): TxnDecision {
  const { machine, replica } = participant;
  const was = machine.recall(position);
  if (was !== "refused") return was === "done" ? null : "unknown";
  if (keyed === null) return { kind: "stale" };
  const { idempotency, applied } = replica;
  const outcome = idempotency.ofHome.outcomeAt(position, applied);
  // Replicas store a failed check under the idempotency key, but no other rejection. Guessing could make this one
  // diverge.
  if (outcome === null) return "unknown";
  const isRepeated = outcome === "" &&
    idempotency.find(keyed, position).some((one) => comparePositions(one.position, position) < 0);
  return isRepeated ? { kind: "repeated" } : rejectionOf(participant, outcome);
}

function rejectionOf({ machine }: Participant, outcome: string): Rejection {
  if (outcome === "") return { kind: "stale" };
  return machine.outcomes.read(new Reader().reset(binaryBytes(outcome))) as Rejection;
}
