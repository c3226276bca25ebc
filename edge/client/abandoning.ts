/** Ends a call on time although the program's own code ignores its signal: a custom `send`, a wrapped `fetch`, a body's stream. */
import type { Send } from "../requests/send.ts";
import type { Timers } from "../util/timer.ts";

/** Code that obeys the signal gets this long to throw its own error, which may show that nothing was sent. */
const graceMs = 20;

export function abandoning(clock: Timers, send: Send): Send {
  return async (url, outgoing) => {
    const limited = <T>(work: Promise<T>): Promise<T> => untilAborted(clock, outgoing.signal, work);
    const sending = Promise.resolve(send(url, outgoing));
    const answer = await limited(sending).catch((error: unknown) => {
      sending.then((late) => late.discard()).catch(() => {});
      throw error;
    });
    return {
      status: answer.status,
      header: (name) => answer.header(name),
      bytes: () => limited(answer.bytes()),
      discard: () => answer.discard(),
      async *chunks() {
        const chunks = (async function* () {
          yield* answer.chunks();
        })();
        try {
          for (let next; !(next = await limited(chunks.next())).done;) yield next.value;
        } finally {
          await limited(chunks.return()).catch(() => {});
        }
      },
    };
  };
}

/** Settles like `work`, or rejects with the signal's reason. */
export function untilAborted<T>(clock: Timers, signal: AbortSignal, work: Promise<T>): Promise<T> {
  return new Promise((resolve, reject) => {
    let cancel: (() => void) | undefined;
    const onAbort = (): void => void (cancel = clock.after(graceMs, () => reject(signal.reason)));
    if (signal.aborted) onAbort();
    else signal.addEventListener("abort", onAbort);
    Promise.resolve(work).then(resolve, reject).then(() => {
      cancel?.();
      signal.removeEventListener("abort", onAbort);
    });
  });
}
