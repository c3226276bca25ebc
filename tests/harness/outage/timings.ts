/** How long each kind of request has taken, and which requests failed or were late. */

export interface Incident {
  readonly what: string;
  readonly region: string;
  /** What was being done to the cluster then. */
  readonly phase: string;
  readonly atMs: number;
  readonly detail: string;
  /** Of a late request, by `performance.now()`. */
  readonly span?: readonly [fromMs: number, toMs: number];
}

export class Timings {
  /** Null: nothing is recorded. */
  phase: string | null = null;
  readonly durations = new Map<string, number[]>();
  /** The slowest request that has ended in each phase. */
  readonly slowest = new Map<string, Incident & { readonly ms: number }>();
  readonly failures: Incident[] = [];
  readonly late: Incident[] = [];
  readonly limitMs: number;
  readonly #began = performance.now();

  constructor(limitMs: number) {
    this.limitMs = limitMs;
  }

  /** Resolves to whether it succeeded. */
  async time(what: string, region: string, act: () => Promise<unknown>): Promise<boolean> {
    const began = performance.now();
    try {
      await act();
      this.took(what, region, performance.now() - began);
      return true;
    } catch (error) {
      this.failed(what, region, error);
      return false;
    }
  }

  took(what: string, region: string, ms: number): void {
    if (this.phase === null) return;
    if (!this.durations.get(what)?.push(ms)) this.durations.set(what, [ms]);
    const isSlowest = ms > (this.slowest.get(this.phase)?.ms ?? 0);
    if (!isSlowest && ms <= this.limitMs) return;
    const span = [performance.now() - ms, performance.now()] as const;
    const incident = { ...this.#incident(what, region, `took ${Math.round(ms)} ms`), span, ms };
    if (isSlowest) this.slowest.set(this.phase, incident);
    if (ms > this.limitMs) this.late.push(incident);
  }

  failed(what: string, region: string, error: unknown): void {
    if (this.phase !== null) this.failures.push(this.#incident(what, region, (error as Error).message));
  }

  #incident(what: string, region: string, detail: string): Incident {
    return { what, region, phase: this.phase!, atMs: performance.now() - this.#began, detail };
  }
}

export function describeIncident({ what, region, phase, atMs, detail }: Incident): string {
  return `${(atMs / 1_000).toFixed(1)} s, ${phase}: ${what} in ${region}: ${detail}`;
}
