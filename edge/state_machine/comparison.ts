/** Compares the states of replicas with one version after each snapshot. Rules can differ without giving other results. */
import { CarillonError } from "../../core/errors.ts";
import { mark } from "../../core/mark.ts";
import type { Machine } from "./api.ts";
import type { CommandReader } from "./commands.ts";
import { appendNote, type Context, postNotice, withHeartbeats } from "./context.ts";
import { diverged } from "./failures.ts";
import { digestOfItems, listItems } from "./items.ts";
import type { Left, Statement } from "./notes.ts";
import type { ResultRecorder } from "./results.ts";
import type { Snapshotter } from "./snapshotter.ts";
import type { Start } from "./start.ts";
import { agree } from "./statements.ts";

export interface Compared {
  readonly machine: Machine;
  readonly start: Start;
  readonly reader: CommandReader;
  readonly results: ResultRecorder;
  readonly snapshotter: Snapshotter;
  /** Aborts the context's signal. */
  end(reason: unknown): void;
}

/** A standby leaves the first statement to the replica whose results callers have seen, and an unconfirmed state to both. */
const deferMs = 1_000;

/** Its methods resolve when commands may continue. A comparison may end later, but before this replica takes a snapshot. */
export class Comparison {
  /** The offset at which the state is being compared. */
  at: number = Infinity;
  hasDiffered = false;
  /** The offset of the note that asks to compare the outcome of the replay. */
  #askedAt = -1;
  /** The state comes from a replay, perhaps by changed code, and has not been compared since. */
  #isUnconfirmed = false;
  #running: Promise<void> | null = null;
  readonly #context: Context;
  readonly #replica: Compared;

  constructor(context: Context, replica: Compared) {
    this.#context = context;
    this.#replica = replica;
  }

  /** Whether the state before `next` comes from a replay that a running replica may yet contradict. */
  isUnchecked(next: number): boolean {
    const { start, results } = this.#replica;
    if (this.#context.version === 0 || start.accepted !== undefined) return false;
    // The note may follow a long backlog, and the replica that completes it must be able to save its progress.
    return next < start.results.next || next <= this.#askedAt && results.isStandby;
  }

  async afterReplay(): Promise<void> {
    // The comparison of an earlier state would take the place of this one.
    await this.#running;
    this.#isUnconfirmed = true;
    await this.#replica.results.settle();
    this.#askedAt = await appendNote(this.#context, { note: "compare" });
  }

  /** `bytes`: the size of the records before `at`, since a rollback reuses offsets. */
  async withReplicas(at: number, bytes: number): Promise<void> {
    const { version } = this.#context;
    const { start, reader, results } = this.#replica;
    const key = `state ${version} ${bytes}`;
    if (at < start.results.next && reader.firstOf({ at, key }) === undefined) return;
    await this.#withDigest(at, async (digest, listedInMs, resume) => {
      const own: Statement = { note: "state", at, key, digest, version };
      const rank = this.#isUnconfirmed ? 2 : results.isStandby ? 1 : 0;
      // It may be the only replica.
      if (this.#isUnconfirmed) resume();
      await agree(this.#context, reader, [own], rank * (deferMs + listedInMs));
      this.#isUnconfirmed = false;
      MARK: mark?.("state machine: states are compared");
      if (reader.firstOf(own)!.digest !== digest) this.#differ(at);
    });
  }

  /** The state of the replica that has run longer stands, since the other is more likely new code. `changed`: after the last command. */
  async withSnapshot(at: number, left: Left, changed: number): Promise<void> {
    const { partition, version, report } = this.#context;
    const { start, snapshotter } = this.#replica;
    if (left.version !== version || start.isRestored && start.cursor.next >= left.next) return;
    const isSenior = start.results.next < left.since;
    // A snapshot that can no longer be checked is replaced.
    if (changed > left.next) return isSenior ? snapshotter.want(at + 1) : undefined;
    await this.#withDigest(at, async (digest) => {
      if (digest === left.digest) return;
      if (!isSenior) this.#differ(left.next - 1);
      snapshotter.want(at + 1);
      const message =
        `Cannot keep the snapshot that another replica of "${partition}" has left: it has other items than this ` +
        "replica's state, which replaces it. Changed code needs a new version, and `snapshot` must list the whole state";
      report(new CarillonError("corrupt", message, { facts: { reason: "diverged", partition, offset: at } }));
      await postNotice(this.#context, { offset: at, message, reason: "diverged" });
    });
  }

  async #withDigest(
    at: number,
    judge: (digest: string, listedInMs: number, resume: () => void) => Promise<void>,
  ): Promise<void> {
    const { version, signal, platform: { clock } } = this.#context;
    const { machine, start, results, snapshotter } = this.#replica;
    if (version === 0 || at < (start.accepted?.until ?? 0)) return;
    await results.settle();
    const compare = async (resume: () => void): Promise<void> => {
      this.at = at;
      const beganAtMs = clock.mono();
      // The next snapshot reports such a failure.
      const digest = await withHeartbeats(this.#context, at, listItems(machine, resume).then(digestOfItems))
        .catch(() => null);
      if (digest !== null) await judge(digest, clock.mono() - beganAtMs, resume).catch(this.#replica.end);
      this.at = Infinity;
    };
    await snapshotter.share((resume) => this.#running = compare(resume));
    signal.throwIfAborted();
  }

  #differ(at: number): never {
    this.hasDiffered = true;
    throw diverged(this.#context, at, "`snapshot` lists other items than at another replica");
  }
}
