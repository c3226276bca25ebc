/**
 * A core that also proposes multi-group commands without commit votes, as releases before 3731bca9 did. Their journals
 * have such entries, so the core must still finish them.
 */
import type { Effects, Input } from "../../core/effects.ts";
import type { GroupId, Micros, Now, Stamp } from "../../core/ids.ts";
import type { Attempt } from "../../core/multi_group.ts";
import { CoreNode } from "../../core/node.ts";

interface Command {
  readonly ticket: number;
  readonly payload: Uint8Array;
}

interface Batch {
  readonly groups: readonly GroupId[];
  readonly commands: Command[];
  /** Added to the timestamp after misses. */
  readonly extra: Micros;
  readonly dueMs: number;
}

const batchCommands = 16;
/** A larger command goes alone, because a batch is refused as a whole. */
const batchedBytesMax = 1_024;
const pollMs = 20;
/** Replicas forward each open batch to the groups that lack it, so too many of them overload the cluster. */
const pendingMax = 8;

export class UnvotedCore extends CoreNode {
  #queued: Batch[] = [];
  readonly #sent = new Map<Stamp, Batch>();
  /** By the ticket of their first command. */
  readonly #refusable = new Map<number, Batch>();
  #newest: Stamp = 0;
  /** Batches wait while a group has this many pending commands. It halves after a miss. */
  #allowed = pendingMax;
  #now: Now = { mono: 0, wall: 0 };

  /** Proposes the command in the next drain, and again after every miss. */
  multicast(addressed: readonly GroupId[], command: Command): void {
    const groups = addressed.toSorted((a, b) => a - b);
    const isSmall = ({ payload }: Command): boolean => payload.byteLength <= batchedBytesMax;
    const open = this.#queued.find((batch) =>
      `${batch.groups}` === `${groups}` && batch.commands.length < batchCommands &&
      [command, ...batch.commands].every(isSmall)
    );
    if (open === undefined) this.#queued.push({ groups, commands: [command], extra: 0, dueMs: 0 });
    else open.commands.push(command);
  }

  override step(input: Input, now: Now): void {
    super.step(input, this.#now = now);
  }

  override drain(): Effects {
    this.#refusable.clear();
    if (this.#queued.length > 0) {
      const pending = new Map(this.view().groups.map((view) => [view.group, view.pendingCommands]));
      this.#queued = this.#queued.filter((batch) => !this.#attempt(batch, pending));
    }
    const effects = super.drain();
    for (const { at, late } of effects.misses) {
      const batch = this.#sent.get(at);
      if (!this.#sent.delete(at)) continue;
      this.#allowed = Math.max(1, this.#allowed / 2);
      const extra = Math.min(Math.max(2 * batch!.extra, Math.min(late, 10_000), 1_000), 900_000);
      // Immediate retries would sustain an overload.
      this.#queued.push({ ...batch!, extra, dueMs: this.#now.mono + extra / 1_000 });
    }
    if (this.#queued.length === 0 && this.#refusable.size === 0) return effects;
    const refusals = effects.refusals.flatMap((refusal) =>
      this.#refusable.get(refusal.ticket)?.commands.map(({ ticket }) => ({ ...refusal, ticket })) ?? refusal
    );
    const { mono } = this.#now;
    const dues = this.#queued.map(({ dueMs }) => dueMs > mono ? dueMs : mono + pollMs);
    return { ...effects, refusals, wakeAt: Math.min(effects.wakeAt, ...dues) };
  }

  /** False if the batch has to wait. */
  #attempt(batch: Batch, pending: Map<GroupId, number>): boolean {
    const { groups, commands, extra, dueMs } = batch;
    if (this.#now.mono < dueMs || groups.some((group) => pending.get(group)! >= this.#allowed)) return false;
    const timings = groups.map((group) => this.timing(group, this.#now));
    if (timings.includes(null)) return false;
    const at = Math.max(this.#newest + 1, this.delivered + 1, ...timings.map((one) => one!.earliest + extra));
    this.#newest = at + commands.length - 1;
    this.#allowed = Math.min(this.#allowed + 0.25, pendingMax);
    for (const group of groups) pending.set(group, pending.get(group)! + 1);
    const { ticket } = commands[0]!;
    this.#sent.set(at, batch);
    this.#refusable.set(ticket, batch);
    const payloads = new Map(groups.map((group) => [group, commands.map(({ payload }) => payload)]));
    super.step({
      kind: "attempt",
      ticket,
      attempt: { groups, at, payloads } as Omit<Attempt, "hasCommitVotes"> as Attempt,
    }, this.#now);
    return true;
  }
}
