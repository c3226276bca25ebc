/** The outcome of a cancelled take across a network. */
import { expect, test } from "bun:test";
import { CarillonError } from "../../../core/errors.ts";
import type { Taken, TakeOptions } from "../../../services/api.ts";
import { Activities } from "../../../services/call/activities.ts";
import { takeRemotely } from "../../../services/queue/remote_take.ts";
import { failure } from "../../harness/failure.ts";
import { settled } from "../../harness/sequencer.ts";

const fails = (outcome: "none" | "unknown"): Promise<never> =>
  Promise.reject(new CarillonError("no-quorum", "Cannot order", { outcome }));
const returns = (...ids: string[]): Promise<Taken> =>
  Promise.resolve({ jobs: ids.map((id) => ({ id })) as never, position: "" });

test.each(
  [
    ["was refused", "none", () => fails("none")],
    ["may have been applied", "unknown", () => fails("unknown")],
    ["has no response yet", "unknown", () => new Promise<never>(() => {})],
    ["cannot release its job", "unknown", () => returns("0-1-1")],
    ["may have created its consumer", "unknown", () => returns()],
    ["only waits by now", "unknown", ({ waitOnly }: TakeOptions) => waitOnly ? fails("none") : returns()],
  ] as const,
)("a cancelled take that %s has the outcome %s", async (how, outcome, respond) => {
  const stop = new AbortController();
  const take = async (options: TakeOptions = {}): Promise<Taken> => {
    await null;
    if (how !== "only waits by now" || options.waitOnly) stop.abort();
    return await respond(options);
  };
  const after = (_: number, then: () => void) => (void settled().then(then), () => {});
  const host = {
    platform: { clock: { after }, entropy: () => 0 },
    mono: () => 0,
    activities: new Activities(),
  };
  const taking = takeRemotely(
    { take, settle: () => fails("none") },
    { signal: stop.signal, waitMs: 9_000 },
    host,
  );
  expect(await failure(taking)).toMatchObject({ outcome });
});
