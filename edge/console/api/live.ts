/** Runs requests only while the page is visible: a hidden tab sends none. */
import { type Inputs, useEffect, useState } from "preact/hooks";
import { asProblem, type Problem, requestJson, type RequestOptions } from "./request.ts";
import { pause } from "./follow.ts";

/** Calls `start` whenever the page becomes visible, and aborts the signal when it is hidden or left. */
export function useLive(start: (signal: AbortSignal) => void, inputs: Inputs): void {
  useEffect(() => {
    let stop: AbortController | null = null;
    const update = (): void => {
      if (document.hidden) {
        stop?.abort();
        stop = null;
      } else if (stop === null) {
        stop = new AbortController();
        start(stop.signal);
      }
    };
    document.addEventListener("visibilitychange", update);
    update();
    return () => {
      document.removeEventListener("visibilitychange", update);
      stop?.abort();
    };
  }, inputs);
}

export interface Polled<Value> {
  readonly value: Value | null;
  /** Why the value is stale or missing. */
  readonly problem: Problem | null;
}

/** The longest pause after a failed poll. */
const retryMs = 3_000;

/** Polls the JSON document at `path`. Does nothing if `path` is null. */
export function usePoll<Value>(
  path: string | null,
  everyMs: number,
  again: unknown = 0,
  headers: RequestOptions["headers"] = {},
): Polled<Value> {
  const [polled, show] = useState<Polled<Value> & { readonly path: string | null }>({
    path,
    value: null,
    problem: null,
  });
  useLive(async (signal) => {
    while (path !== null && !signal.aborted) {
      let pauseMs = everyMs;
      try {
        const value = await requestJson<Value>(path, { signal, headers });
        show({ path, value, problem: null });
      } catch (error) {
        if (signal.aborted) return;
        const problem = asProblem(error);
        pauseMs = Math.min(everyMs, retryMs);
        show((before) => ({ path, value: before.path === path ? before.value : null, problem }));
      }
      await pause(pauseMs, signal);
    }
  }, [path, everyMs, again]);
  return polled.path === path ? polled : { value: null, problem: null };
}
