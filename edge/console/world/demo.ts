/** State that only `carillon demo` provides: fault injection and write latencies. */
import { useState } from "preact/hooks";
import { asProblem, type Problem, requestJson } from "../api/request.ts";
import {
  type DemoRegion,
  type DemoState,
  type FailOver,
  type Transfer,
  transferText,
  type WriteTimes,
  type Written,
} from "../api/demo.ts";
import { pause } from "../api/follow.ts";
import { readLines } from "../api/lines.ts";
import { useLive } from "../api/live.ts";

export interface Demo {
  readonly state: DemoState;
  /** The newest first. */
  readonly written: readonly Written[];
  /** The results of fail-overs and transactions, the newest first. */
  readonly reports: readonly string[];
  /** The action in progress, such as `cut?region=sin`. */
  readonly busy: string | null;
  readonly problem: Problem | null;
  readonly act: (what: string) => void;
}

const pollMs = 1_500;
const writtenMax = 4;
/** A repair waits up to 30 s for the nodes. */
const timeoutMs = 40_000;

/** Null until the server is known to be a demo; stays null otherwise. */
export function useDemo(): Demo | null {
  const [state, show] = useState<DemoState | null>(null);
  const [written, add] = useState<readonly Written[]>([]);
  const [reports, setReports] = useState<readonly string[]>([]);
  const report = (text: string): void => setReports((before) => [text, ...before].slice(0, writtenMax));
  const [busy, begin] = useState<string | null>(null);
  const [problem, setProblem] = useState<Problem | null>(null);
  useLive(async (signal) => {
    while (!signal.aborted) {
      try {
        show(await requestJson<DemoState>("/v1/demo", { signal }));
      } catch (error) {
        if (asProblem(error).status === 404) return;
      }
      await pause(pollMs, signal);
    }
  }, []);
  const act = async (what: string): Promise<void> => {
    begin(what);
    setProblem(null);
    try {
      const options = { method: "POST", withinMs: timeoutMs };
      const response = await requestJson<DemoState | Written | FailOver | Transfer>(
        `/v1/demo/${what}`,
        options,
      );
      if ("regions" in response) show(response);
      else if ("amount" in response) report(transferText(response));
      else if ("killed" in response) {
        const { region, killed, coordinator, ms } = response;
        report(
          `fail-over in ${region}: killed ${killed}; ${coordinator} took over, and writes resumed after ${ms} ms`,
        );
      } else add((before) => [response, ...before].slice(0, writtenMax));
    } catch (error) {
      setProblem(asProblem(error));
    } finally {
      begin(null);
    }
  };
  return state === null ? null : { state, written, reports, busy, problem, act };
}

export function isBroken({ cut, nodes }: DemoRegion): boolean {
  return cut || nodes.some(({ state }) => state !== "running");
}

/** Unix times in seconds, and each region's write latency at those times. */
export interface Times {
  readonly at: readonly number[];
  readonly ms: ReadonlyMap<string, readonly (number | null)[]>;
}

const secondsMax = 90;

export function useTimes(regions: readonly string[], isDemo: boolean): Times {
  const [times, show] = useState<Times>({ at: [], ms: new Map() });
  useLive(async (signal) => {
    while (isDemo && !signal.aborted) {
      await readLines<WriteTimes>("/v1/demo/times", (lines) => {
        show((before) => ({
          at: [...before.at, ...lines.map(({ at }) => Date.parse(at) / 1_000)].slice(-secondsMax),
          ms: new Map(regions.map((region) => {
            const newer = lines.map(({ ms }) => ms[region] ?? null);
            return [region, [...before.ms.get(region) ?? [], ...newer].slice(-secondsMax)];
          })),
        }));
      }, { signal }).catch(() => {});
      await pause(1_000, signal);
    }
  }, [regions.join(), isDemo]);
  return times;
}
