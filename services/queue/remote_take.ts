/**
 * A take across a network that can be cancelled at no cost (docs/design/services.md#workers). An abort can cross a response, whose
 * records would lose an attempt. So a request that leases is short and never aborted, and the long one only waits.
 *
 * A request that cancels the poll would have to reach the same node, which a load balancer prevents. Short polls alone would be
 * several commands a second for each idle worker.
 */
import { CarillonError } from "../../core/errors.ts";
import type { Consumer, Taken, TakeOptions } from "../api.ts";
import { Effects } from "../call/effects.ts";
import type { WorkerHost } from "./consume.ts";

/** A busy queue has a record within this time, and so needs one request for each take. */
const leasingWaitMs = 250;
/** How long a cancelled take waits for its response. A later one is released in the background. */
const responseMs = 2_000;

type Requests = Pick<Consumer, "take" | "settle">;
type Host = Omit<WorkerHost, "isClosed">;

export async function takeRemotely(requests: Requests, options: TakeOptions, host: Host): Promise<Taken> {
  const { signal, waitOnly } = options;
  if (signal?.aborted !== false || waitOnly) return await requests.take(options);
  // A take counts unless it was refused. Even an empty one may create the consumer, or dead-letter records.
  const effects = new Effects();
  const take: Requests["take"] = (one) => {
    effects.add();
    return requests.take(one).catch((error: unknown) => {
      if (error instanceof CarillonError && error.outcome === "none") effects.remove();
      throw error;
    });
  };
  try {
    return await poll({ take, settle: (one) => requests.settle(one) }, options, host);
  } catch (error) {
    throw effects.correct(error);
  }
}

async function poll(requests: Requests, options: TakeOptions, host: Host): Promise<Taken> {
  const { waitMs = 0 } = options;
  const until = host.mono() + waitMs;
  for (let leftMs = waitMs;;) {
    const taken = await lease(requests, { ...options, waitMs: Math.min(leftMs, leasingWaitMs) }, host);
    if (taken.jobs.length > 0 || leftMs <= leasingWaitMs) return taken;
    const { generation } = taken;
    options = { ...options, mustExist: true, ...generation !== undefined && { generation } };
    const waited = await requests.take({
      ...options,
      waitMs: Math.max(1, until - host.mono()),
      waitOnly: true,
    });
    leftMs = until - host.mono();
    if (leftMs <= 0) return waited;
  }
}

function lease(requests: Requests, { signal, ...options }: TakeOptions, host: Host): Promise<Taken> {
  const cancelled = (): Error =>
    new CarillonError("cancelled", "Cannot take records: it was cancelled", { cause: signal!.reason });
  if (signal!.aborted) return Promise.reject(cancelled());
  return new Promise((resolve, reject) => {
    const ends: (() => void)[] = [() => signal!.removeEventListener("abort", onAbort)];
    const onAbort = (): void => {
      ends.push(
        host.platform.clock.after(responseMs, () => reject(cancelled())),
        host.activities.add(() => over),
      );
    };
    signal!.addEventListener("abort", onAbort);
    const over: Promise<void> = (async () => {
      try {
        const taken = await requests.take(options);
        if (!signal!.aborted) return resolve(taken);
        if (taken.jobs.length > 0) await requests.settle({ release: taken.jobs.map(({ id }) => id) });
        reject(cancelled());
      } catch (error) {
        reject(signal!.aborted ? cancelled() : error);
      } finally {
        for (const end of ends) end();
      }
    })();
  });
}
