/** Calls on one queue, for the workloads that list jobs. */
import type { CallOptions, Queue } from "../../../services/api.ts";
import type { Expected } from "../check/errors.ts";
import type { Client, Reply } from "../client.ts";

export type QueueCall<T> = (queue: Queue, options: CallOptions) => Promise<T>;

export function askQueue<T>(
  client: Client,
  log: string,
  call: QueueCall<T>,
  expects?: Expected,
): Promise<Reply<T>> {
  return client.ask((api) => call(api.log(log) as Queue, { timeoutMs: client.timeoutMs }), expects);
}

/** Repeats the call until it succeeds. */
export async function insistOn<T>(client: Client, log: string, call: QueueCall<T>): Promise<T> {
  for (;; await client.pause(20)) {
    const reply = await askQueue(client, log, call);
    if (reply.ok) return reply.value;
  }
}
