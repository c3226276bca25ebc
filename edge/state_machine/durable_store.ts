/**
 * Saves a copy of a durable store before `restore` overwrites it, if the store may have diverged: it could be the last
 * correct state. A store is suspect if it has diverged in this process, if a notice shows that it did before a restart,
 * or if the snapshot includes an accepted or unverified replay that the store lacks. The last case covers an old store
 * whose commands are trimmed, and so can no longer be compared.
 */
import { CarillonError } from "../../core/errors.ts";
import { mark } from "../../core/mark.ts";
import type { Machine } from "./api.ts";
import { type Context, persistently, withHeartbeats } from "./context.ts";
import { machineFailed } from "./failures.ts";
import { digestOf, parseObject, type Progress } from "./records.ts";

export class DurableStore {
  /** The cursor of the last commit. Null if the machine has none, or is not durable. */
  #cursor: string | null = null;
  /** `#disputed` is the cursor at which the store has diverged, and `#saved` the cursor at which it was last copied. */
  #disputed: string | null = null;
  #saved: string | null = null;
  readonly #context: Context;
  readonly #machine: Machine;

  constructor(context: Context, machine: Machine) {
    this.#context = context;
    this.#machine = machine;
  }

  /** Identifies the committed state in a notice. */
  get id(): string | undefined {
    return this.#cursor === null ? undefined : digestOf(this.#cursor);
  }

  readonly onCommit = (cursor: string | null): void => void (this.#cursor = cursor);

  onDisagreement(): void {
    this.#disputed = this.#cursor;
  }

  /** Whether a notice shows that this committed state has diverged, perhaps before a restart. */
  async #wasDisputed(): Promise<boolean> {
    const { id } = this;
    const { records } = await persistently(
      this.#context,
      (options) => this.#context.logs.notices.read({ ...options, from: "tail-100" }),
    );
    return records.some((record) => parseObject(record.text())["store"] === id);
  }

  readonly beforeRestore = async ({ next, unchecked = 0 }: Progress): Promise<void> => {
    const [context, cursor] = [this.#context, this.#cursor];
    const { partition } = context;
    if (cursor === null || cursor === this.#saved || typeof this.#machine.saveStoreCopy !== "function") {
      return;
    }
    const isSuspect = cursor === this.#disputed || unchecked > Number(parseObject(cursor)["unchecked"] ?? 0);
    if (!isSuspect && !await this.#wasDisputed()) return;
    const place = await withHeartbeats(context, next, (async () => await this.#machine.saveStoreCopy!())())
      .catch((error: unknown) => Promise.reject(machineFailed(partition, "`saveStoreCopy`", error)));
    this.#saved = cursor;
    MARK: mark?.("state machine: a store is set aside");
    if (place === undefined) return;
    const message =
      `Cannot continue "${partition}" from this replica's stored state: it may disagree with what other replicas ` +
      `have recorded, so a snapshot replaces it. It is saved in ${place}. If their code was wrong, correct the state with ` +
      "commands, and then delete that copy";
    context.report(
      new CarillonError("corrupt", message, { facts: { reason: "diverged", partition, place } }),
    );
  };
}
