/**
 * Tells a busy machine from a slow node. Linux counts how long each thread has run, and how long it has waited for a core.
 * What remains of a late request's time was spent waiting for a disk or a peer.
 */
import { readFileSync } from "node:fs";
import type { RealNode } from "../real_cluster.ts";

interface Sample {
  readonly atMs: number;
  readonly pid: number;
  readonly ranMs: number;
  readonly queuedMs: number;
}

/** What one process did between two samples. */
interface Span extends Pick<Sample, "ranMs" | "queuedMs"> {
  readonly name: string;
  readonly lastedMs: number;
}

const sampleMs = 50;

export class Scheduling implements Disposable {
  /** Of the main threads, by node. */
  readonly #samples = new Map<string, Sample[]>();
  readonly #timer: ReturnType<typeof setInterval>;

  constructor(nodes: readonly RealNode[]) {
    this.#timer = setInterval(() => {
      for (const { name, pid } of [...nodes, { name: "clients", pid: process.pid }]) {
        const sample = sampleOf(pid);
        if (sample !== null && !this.#samples.get(name)?.push(sample)) this.#samples.set(name, [sample]);
      }
    }, sampleMs);
  }

  /** What these nodes and the clients did between two times of `performance.now()`. Empty without counters. */
  describe(names: readonly string[], fromMs: number, toMs: number): string {
    const spans = this.#spans(names, fromMs, toMs)
      .map(({ name, ranMs, queuedMs }) => `${name} ${Math.round(ranMs)}/${Math.round(queuedMs)}`);
    return spans.length === 0 ? "" : `ms on a core/waiting for one: ${spans.join(", ")}`;
  }

  /** How long each of them has at least waited for a core in that time. 0 without counters. */
  waitedMs(names: readonly string[], fromMs: number, toMs: number): number {
    const shares = this.#spans(names, fromMs, toMs).map(({ queuedMs, lastedMs }) => queuedMs / lastedMs);
    return shares.length === 0 ? 0 : Math.min(1, ...shares) * (toMs - fromMs);
  }

  #spans(names: readonly string[], fromMs: number, toMs: number): Span[] {
    return [...names, "clients"].flatMap((name) => {
      const samples = this.#samples.get(name) ?? [];
      const first = samples.findLast(({ atMs }) => atMs <= fromMs);
      const last = samples.find(({ atMs }) => atMs >= toMs);
      if (first === undefined || first.pid !== last?.pid) return [];
      const [ranMs, queuedMs] = [last.ranMs - first.ranMs, last.queuedMs - first.queuedMs];
      return [{ name, lastedMs: last.atMs - first.atMs, ranMs, queuedMs }];
    });
  }

  [Symbol.dispose](): void {
    clearInterval(this.#timer);
  }
}

/** Null if the process has ended, or the system has no such counters. */
export function sampleOf(pid: number): Sample | null {
  try {
    const [ran, queued] = readFileSync(`/proc/${pid}/schedstat`, "utf8").split(" ").map(Number);
    return { atMs: performance.now(), pid, ranMs: ran! / 1e6, queuedMs: queued! / 1e6 };
  } catch {
    return null;
  }
}
