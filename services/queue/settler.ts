/** Batches the settlements of a worker's loops, so that one command settles many jobs. */
import { CarillonError } from "../../core/errors.ts";
import type { Settled, Settlement } from "../api.ts";
import { whyLost } from "./times.ts";

/** What to do with one job. */
export interface JobAction {
  readonly id: string;
  readonly kind: "done" | "retry" | "postpone" | "release" | "start" | "extend" | "fail";
  /** `afterMs`, `leaseMs` or `reason`. */
  readonly more: number | string;
  /** The reason of a retry. */
  readonly reason?: string | undefined;
  /** The stack of a failure. */
  readonly stack?: string | undefined;
}

interface Pending {
  readonly action: JobAction;
  readonly resolve: () => void;
  readonly reject: (error: unknown) => void;
}

const parameters = {
  done: null,
  retry: "afterMs",
  postpone: "afterMs",
  release: null,
  start: "leaseMs",
  extend: "leaseMs",
  fail: "reason",
} as const;
/** Few enough to fit into a URL. */
const idsPerCommand = 100;

export class Settler {
  readonly #log: string;
  readonly #settle: (settlement: Settlement) => Promise<Settled>;
  readonly #pending: Pending[] = [];
  /** The kinds of action that are being sent, and their jobs. */
  readonly #kinds: Set<JobAction["kind"]> = new Set();
  readonly #ids: Set<string> = new Set();
  #isStarting = false;
  #onIdle = (): void => {};
  /** Resolves when everything added has been settled. Null if nothing is pending. */
  busy: Promise<void> | null = null;

  constructor(log: string, settle: (settlement: Settlement) => Promise<Settled>) {
    this.#log = log;
    this.#settle = settle;
  }

  add(action: JobAction): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#pending.push({ action, resolve, reject });
      this.busy ??= new Promise((resolve) => this.#onIdle = resolve);
      if (this.#isStarting || this.#kinds.has(action.kind)) return;
      // Batch everything that is added in the same tick.
      this.#isStarting = true;
      void Promise.resolve().then(() => this.#start());
    });
  }

  /**
   * An action waits for the previous ones of its kind, and is batched with those that arrive meanwhile. Kinds do not wait for
   * each other, so a problem with the dead-letter log delays no renewal. The actions for one job keep their order, since a
   * finished job cannot be extended.
   */
  #start(): void {
    this.#isStarting = false;
    const waiting = new Set<string>();
    const ready: Pending[] = [];
    for (const one of this.#pending.splice(0)) {
      const { id, kind } = one.action;
      const mustWait = this.#kinds.has(kind) || this.#ids.has(id) || waiting.has(id);
      (mustWait ? this.#pending : ready).push(one);
      (mustWait ? waiting : this.#ids).add(id);
    }
    for (const ofKind of grouped(ready, ({ kind }) => kind)) void this.#sendAll(ofKind);
    if (this.#kinds.size > 0) return;
    this.busy = null;
    this.#onIdle();
  }

  async #sendAll(ofKind: readonly Pending[]): Promise<void> {
    const { kind } = ofKind[0]!.action;
    this.#kinds.add(kind);
    const sending: Promise<void>[] = [];
    for (const alike of grouped(ofKind, parametersOf)) {
      while (alike.length > 0) sending.push(this.#send(alike.splice(0, idsPerCommand)));
    }
    await Promise.all(sending);
    for (const { action } of ofKind) this.#ids.delete(action.id);
    this.#kinds.delete(kind);
    this.#start();
  }

  async #send(alike: readonly Pending[]): Promise<void> {
    const { kind, more, reason, stack } = alike[0]!.action;
    const parameter = parameters[kind];
    try {
      const { lost, unknown } = await this.#settle({
        [kind]: alike.map(({ action }) => action.id),
        ...parameter !== null && { [parameter]: more },
        ...reason !== undefined && { reason },
        ...stack !== undefined && { stack },
      });
      for (const { action: { id }, resolve, reject } of alike) {
        if (lost.includes(id)) reject(tooLate(this.#log, id));
        else if (unknown?.includes(id)) reject(forgotten(this.#log, id));
        else resolve();
      }
    } catch (error) {
      for (const { reject } of alike) reject(error);
    }
  }
}

function parametersOf({ more, reason, stack }: JobAction): unknown {
  return reason || stack ? `${more} ${reason ?? stack}` : more;
}

function grouped(all: readonly Pending[], keyOf: (action: JobAction) => unknown): Iterable<Pending[]> {
  const groups = new Map<unknown, Pending[]>();
  for (const one of all) {
    const key = keyOf(one.action);
    if (!groups.get(key)?.push(one)) groups.set(key, [one]);
  }
  return groups.values();
}

function tooLate(log: string, id: string): CarillonError {
  return new CarillonError(
    "check-failed",
    `Cannot settle record ${id.split("-")[0]} of log "${log}": ${whyLost}`,
    { facts: { log, job: id } },
  );
}

function forgotten(log: string, id: string): CarillonError {
  return new CarillonError(
    "check-failed",
    `Cannot settle record ${
      id.split("-")[0]
    } of log "${log}": it is already finished, and the consumer no longer knows ` +
      "by which attempt. It will not be delivered again; if that matters, look for it in the dead-letter log",
    { outcome: "unknown", facts: { log, job: id } },
  );
}
