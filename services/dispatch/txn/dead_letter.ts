/** Dead-letters a job whose dead-letter log is in another group than its queue. */
import type { CallOptions, Version } from "../../api.ts";
import type { Failure } from "../../call/anywhere.ts";
import type { Context } from "../../call/context.ts";
import { partitionsOf } from "../../call/partitions.ts";
import { peerCall } from "../../call/peers/operations.ts";
import { followingRedirects } from "../../call/peers/redirects.ts";
import { find } from "../../log/find.ts";
import type { Step } from "../../txn/steps.ts";
import { Transaction } from "./txn.ts";

/** See `Anywhere.deadLetter`. The check of the job makes it safe to repeat. */
export function deadLetter(
  context: Context,
  failure: Failure,
  options: CallOptions | undefined,
): Promise<Version | null> {
  const what = failing(failure);
  return followingRedirects(context, what, options, async () => {
    const { home } = await find(context, failure.log, options);
    return await context.peers.call(deadLetterCall, [home], failure, { what, options, effect: "repeatable" });
  });
}

const deadLetterCall = peerCall(
  "queue.fail",
  async (context, failure: Failure, options): Promise<Version | null> => {
    const { log, consumer, job, failures, records } = failure;
    const steps: Step[] = [
      { kind: "done", number: 0, key: log, consumer, job, failures },
      ...records.map((content, number): Step => ({
        kind: "append",
        number,
        key: failures,
        content,
        isLetter: true,
      })),
    ];
    const txn = new Transaction(context, partitionsOf(context.orderer.topology), failing(failure));
    const { ok, position } = await txn.run(steps, options);
    return ok ? position : null;
  },
);

function failing({ log }: Failure): () => string {
  return () => `dead-letter a record of log "${log}"`;
}
