/** The life of a replica: it starts from its cursor or a snapshot, and again from a snapshot whenever it falls behind the log. */
import { CarillonError } from "../../core/errors.ts";
import { mark } from "../../core/mark.ts";
import { hasCode } from "../util/errors.ts";
import type { Machine, Replica } from "./api.ts";
import { type Context, postNotice } from "./context.ts";
import { Execution } from "./execution.ts";
import { ensureLogs, parseCursor, start } from "./start.ts";

export interface ReplicaOptions {
  readonly snapshotEvery: number | undefined;
  readonly signal: AbortSignal | undefined;
}

export async function startReplica(
  shared: Omit<Context, "signal">,
  machine: Machine,
  { snapshotEvery, signal }: ReplicaOptions,
): Promise<Replica> {
  const { partition } = shared;
  const own = machine.cursor === undefined || machine.cursor === null
    ? null
    : parseCursor(partition, machine.cursor);
  const stopping = new AbortController();
  const context: Context = { ...shared, signal: stopping.signal };
  const stop = (): void =>
    stopping.abort(
      new CarillonError("cancelled", `Cannot continue the replica of "${partition}": it was stopped`),
    );
  const release = (): void => signal?.removeEventListener("abort", stop);
  signal?.addEventListener("abort", stop);
  if (signal?.aborted) stop();

  let execution: Execution;
  try {
    // It is not retried, so that a wrong URL or token is an error of `serve`.
    await ensureLogs(context);
    execution = new Execution(context, machine, await start(context, machine, own), snapshotEvery);
  } catch (error) {
    release();
    if (error instanceof CarillonError && "reason" in error.facts) await tellCallers(context, error);
    throw error;
  }
  /** Resolves to the execution that runs next. */
  let current = Promise.resolve(execution);

  async function run(): Promise<void> {
    for (;;) {
      try {
        return await execution.run();
      } catch (error) {
        if (!hasCode(error, "trimmed")) throw error;
      }
      MARK: mark?.("state machine: a replica has fallen behind the log");
      current = start(context, machine, null).then((from) =>
        new Execution(context, machine, from, snapshotEvery)
      );
      execution = await current;
    }
  }
  let isOver = false;
  const ended = run().then(
    () => null,
    async (error: unknown) => {
      if (error === stopping.signal.reason || hasCode(error, "closed")) return null;
      if (error instanceof CarillonError) await tellCallers(context, error);
      return { error };
    },
  ).finally(() => {
    isOver = true;
    release();
  });
  const stopAndWait = async (): Promise<void> => {
    stop();
    await ended;
  };
  return {
    partition,
    get offset() {
      return execution.offset;
    },
    // Only the user handles this promise, so a failure that they ignore is an unhandled rejection.
    done: ended.then((failure) => failure === null ? undefined : Promise.reject(failure.error)),
    async snapshot() {
      const { offset } = execution;
      try {
        await (await current).snapshotter.request(offset);
      } catch (error) {
        // The replica has fallen behind the log, which is trimmed only behind a later snapshot.
        if (hasCode(error, "trimmed")) return;
        if (!isOver && !stopping.signal.aborted) throw error;
        throw new CarillonError(
          "closed",
          `Cannot take a snapshot of "${partition}": the replica has stopped`,
          { cause: error },
        );
      }
    },
    stop: stopAndWait,
    [Symbol.asyncDispose]: stopAndWait,
  };
}

/** Callers look for a notice about the first command without a result, and a replay may fail long before that one. */
async function tellCallers(context: Context, { facts: { offset }, message }: CarillonError): Promise<void> {
  const results = await context.logs.results.info({ timeoutMs: 2_000 }).catch(() => null);
  const at = results?.next ?? offset;
  if (typeof at === "number") await postNotice(context, { offset: at, message });
}
