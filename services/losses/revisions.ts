/**
 * Keeps etcd's revisions rising when their counter is lost (docs/design/recovery.md). The configuration group records roughly how
 * far they have come, and after a loss they continue well above that.
 */
import { CarillonError } from "../../core/errors.ts";
import { type GroupSpec, metaId } from "../../core/topology.ts";
import type { CallOptions, Kv } from "../api.ts";
import type { Context } from "../call/context.ts";
import { ready } from "../call/ready.ts";
import { counterKey, jumpFrom, lossGap, recordedStep } from "../machines/kv/etcd_layout.ts";

/** In the configuration group, as a decimal number. Absent while revisions are below `recordedStep`. */
const recordKey = "etcd/revision";
const retryMs = 1_000;

export function ownsCounter({ keys }: GroupSpec): boolean {
  return keys.some(({ from, to }) => from <= counterKey && (to === null || counterKey < to));
}

/** Above all revisions that clients may hold. It needs no quorum, which a recovery may not have restored yet. */
export async function revisionAfterLoss(
  context: Context,
  { signal, timeoutMs }: CallOptions = {},
): Promise<number> {
  const options = { ...signal && { signal }, ...timeoutMs !== undefined && { timeoutMs } };
  const meta = context.replicas.kvs.get(metaId);
  if (meta !== undefined) {
    await ready(
      context,
      meta.replica,
      { ...options, consistency: "local" },
      () => "read etcd's last revision",
    );
  }
  const recorded = Number(new TextDecoder().decode((await meta?.machine.read(recordKey))?.bytes));
  // In a cluster that 0.1.x has served, revisions began at a timestamp.
  const reached = recorded > 0 || await context.upgraded.isNative(options)
    ? recorded
    : Math.floor(context.now());
  return jumpFrom(reached, lossGap);
}

/** Where counting begins, given the adapter's `origin`, which is 0 for the timestamp. An earlier counter may have been lost. */
export async function originAfterLosses(
  context: Context,
  origin: number,
  options?: CallOptions,
): Promise<number> {
  const { lostGroups, groups } = context.orderer.topology;
  const announced = Math.max(
    0,
    ...Array.from(context.replicas.kvs.values(), ({ machine }) => machine.losses.revision),
  );
  const mayBeLost = announced > 0 || lostGroups !== undefined ||
    groups.some(({ forcedEpoch }) => forcedEpoch);
  if (!mayBeLost) return origin;
  return Math.max(origin || Math.floor(context.now()), announced, await revisionAfterLoss(context, options));
}

/** Every replica of etcd's group keeps the record up to date, so that it does not depend on one node. */
export class RevisionRecorder {
  readonly #context: Context;
  readonly #cluster: Kv | null;
  #reached = 0;
  #recorded = 0;
  /** Null unless an attempt is scheduled or running. */
  #cancel: (() => void) | null = null;

  constructor(context: Context, cluster: Kv | null) {
    this.#context = context;
    this.#cluster = cluster;
  }

  /** Call at the start, and when there may be new replicas. */
  adopt(): void {
    if (this.#cluster === null) return;
    for (const { machine: { revisions } } of this.#context.replicas.kvs.values()) {
      revisions.onRevision = this.#note;
      this.#note(revisions.counter?.revision ?? 0);
    }
  }

  close(): void {
    this.#cancel?.();
  }

  readonly #note = (revision: number): void => {
    this.#reached = Math.max(this.#reached, revision);
    this.#schedule(0);
  };

  get #isDue(): boolean {
    return this.#reached >= this.#recorded + recordedStep;
  }

  #schedule(ms: number): void {
    if (this.#isDue && !this.#context.requests.closed) {
      this.#cancel ??= this.#context.after(ms, () => void this.#record());
    }
  }

  async #record(): Promise<void> {
    try {
      while (this.#isDue) {
        const entry = await this.#cluster!.get(recordKey);
        this.#recorded = Number(entry?.text() ?? 0);
        const ifVersion = entry?.version ?? null;
        if (this.#isDue) await this.#cluster!.put(recordKey, String(this.#reached), { ifVersion });
      }
    } catch (error) {
      // The next attempt may find a quorum, or room on the disk.
      if (!(error instanceof CarillonError)) this.#context.orderer.report(error);
    }
    this.#cancel = null;
    this.#schedule(retryMs);
  }
}
