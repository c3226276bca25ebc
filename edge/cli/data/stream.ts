/** Prints a node's stream until the command is interrupted or `--count` is reached. */
import type { Carillon, Stall } from "../../../services/api.ts";
import { sleep } from "../../util/timer.ts";
import { type Call, exits } from "../command.ts";
import { refuseTimeout, withNode } from "../connect.ts";

export interface Stream<T> {
  open(carillon: Carillon, signal: AbortSignal): AsyncIterable<T>;
  show(call: Call, item: T): Promise<void>;
  /** Whether the item counts towards `--count`. Default: all do. */
  counts?(item: T): boolean;
}

/** Resolves to the exit code. */
export function printStream<T>(call: Call, { open, show, counts }: Stream<T>): Promise<number> {
  return withNode(call, async (carillon) => {
    refuseTimeout(call, "--count, or the program timeout");
    let left = call.number("count", { min: 1 }) ?? Infinity;
    const stop = new AbortController();
    let code: number = exits.fine;
    const off = call.system.onSignals((signal) => {
      if (signal === "SIGINT") code = exits.interrupted;
      stop.abort();
    });
    const stream = open(carillon, stop.signal);
    void warnIfUnreachable(call, carillon, stop.signal);
    try {
      for await (const item of stream) {
        await show(call, item);
        if (counts?.(item) !== false && --left <= 0) break;
      }
    } catch (error) {
      if (!stop.signal.aborted) throw error;
    } finally {
      off();
      stop.abort();
    }
    return code;
  });
}

export function noteStall({ output }: Call, { group, forMs, key }: Stall): Promise<void> {
  const why = key === undefined ? "" : ` to decide a write of ${JSON.stringify(key)}`;
  const text = `waiting for group ${group}${why} (${(forMs / 1_000).toFixed(1)} s so far)`;
  return output.note(output.paint("yellow", text, "stderr"));
}

/** A stream waits 30 seconds for its node, which may be starting. This reports a mistyped address immediately. */
export async function warnIfUnreachable(
  call: Call,
  carillon: Carillon,
  signal: AbortSignal,
): Promise<void> {
  try {
    await (await carillon.fetch(new Request("http://node/livez", { signal }))).body?.cancel();
  } catch (error) {
    // Some streams make another request first and fail with the same error; do not report it twice.
    await sleep(call.clock, 200);
    if (!signal.aborted) await call.output.note(`${(error as Error).message}; retrying for 30 seconds`);
  }
}
