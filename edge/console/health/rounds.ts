/** Polls some nodes in sequence while the page is visible. */
import { useState } from "preact/hooks";
import { fewRanges } from "../../cluster/document/range_lists.ts";
import { timeoutMs } from "../api/cluster.ts";
import { requestText } from "../api/request.ts";
import { pause } from "../api/follow.ts";
import { useLive } from "../api/live.ts";

/** The last two responses of each node whose last poll succeeded. */
export type Responses<Value> = ReadonlyMap<string, readonly [older: Value | null, newer: Value]>;

export const roundMs = 3_000;
/** With many nodes, a round takes longer instead. */
const pauseMsMin = 200;

/** `read` parses the response to a GET of `path`. `nodes`: the reachable nodes. */
export function useRounds<Value>(
  nodes: readonly string[],
  path: string,
  read: (text: string) => Value,
  everyMs: number = roundMs,
): Responses<Value> {
  const [answers, show] = useState<Responses<Value>>(new Map());
  useLive(async (signal) => {
    // Drop stale values of nodes that have become unreachable.
    show((before) => new Map([...before].filter(([name]) => nodes.includes(name))));
    while (nodes.length > 0 && !signal.aborted) {
      for (const node of nodes) {
        const response = requestText(path, {
          node,
          signal,
          headers: fewRanges,
          withinMs: Math.max(timeoutMs, everyMs / 2),
        });
        const value = await response.then(read).catch(() => null);
        if (signal.aborted) return;
        show((before) => {
          const next = new Map(before);
          if (value === null) next.delete(node);
          else next.set(node, [before.get(node)?.[1] ?? null, value]);
          return next;
        });
        await pause(Math.max(pauseMsMin, everyMs / nodes.length), signal);
      }
    }
  }, [nodes.join(), everyMs]);
  return answers;
}
