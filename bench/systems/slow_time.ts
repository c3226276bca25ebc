/**
 * Slows the clocks and timers of some servers, and of the clients in this process, for a period. A server that is capped at
 * a tenth of a core then has a whole core in each of its own seconds.
 */
import { writeFileSync } from "node:fs";
import { sum } from "../report/statistics.ts";
import { compilePreload } from "./preload.ts";

/** A period begins this long after it is written, so that no server has already seen a later time. */
const noticeMs = 50;
const periodsMax = 200;

/** Disposing of it sets this process's clocks right again, so close the clients first. */
export interface SlowTime extends Disposable {
  /** The environment variables for the servers, which must run on Bun. */
  readonly env: Readonly<Record<string, string>>;
  /** Resolves when a period of this many real milliseconds begins. `Bun.sleep` and `Bun.nanoseconds` stay real. */
  slowFor(ms: number): Promise<void>;
}

/** Compiles the library into a new directory below `parent`, which the caller removes. */
export async function slowTime(parent: string, times: number): Promise<SlowTime> {
  const { library, shared } = await compilePreload("slow_time", parent, "slow the clocks");
  const file = new BigInt64Array(1 + 2 * (periodsMax + 1));
  file[0] = BigInt(times);
  writeFileSync(shared, file);

  const real = { mono: performance.now.bind(performance), unixMs: Date.now, setTimeout };
  const now = (): number => performance.timeOrigin + real.mono();
  const periods: { readonly from: number; readonly until: number }[] = [];
  const lagAt = (at: number): number =>
    (1 - 1 / times) * sum(periods.map(({ from, until }) => Math.max(0, Math.min(at, until) - from)));
  const mono = (at = real.mono()): number => at - lagAt(performance.timeOrigin + at);
  const realWait = (ms: number): number => {
    const left = (periods.at(-1)?.until ?? 0) - now();
    return left <= 0 ? ms : Math.min(ms * times, left + ms - left / times);
  };
  performance.now = mono;
  Date.now = () => Math.floor(performance.timeOrigin + mono());
  globalThis.setTimeout =
    ((callback: () => void, ms = 0, ...rest: []) =>
      real.setTimeout(callback, realWait(ms), ...rest)) as typeof setTimeout;

  return {
    // Bun calls epoll_pwait2 without libc, where the library cannot lengthen the wait.
    env: { LD_PRELOAD: library, SLOW_TIME: shared, BUN_FEATURE_FLAG_DISABLE_EPOLL_PWAIT2: "1" },
    async slowFor(ms) {
      if (periods.length === periodsMax) {
        throw new Error(`Cannot slow the clocks more than ${periodsMax} times`);
      }
      const from = Math.ceil(Math.max(now(), periods.at(-1)?.until ?? 0)) + noticeMs;
      const until = from + Math.ceil(ms);
      file.set([from, until].map((at) => BigInt(at) * 1_000_000n), 1 + 2 * periods.length);
      periods.push({ from, until });
      writeFileSync(shared, file, { flag: "r+" });
      await Bun.sleep(from - now());
    },
    [Symbol.dispose]() {
      performance.now = real.mono;
      Date.now = real.unixMs;
      globalThis.setTimeout = real.setTimeout;
    },
  };
}
