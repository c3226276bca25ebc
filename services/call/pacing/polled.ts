/** Waits for a change of the topology or of a replica that has no notification of its own. */
import type { CallOptions } from "../../api.ts";
import type { Context } from "../context.ts";

const pollMs = 10;

/** Resolves when `isMet` holds. Throws `timeout`, whose outcome is unknown if `isWrite`. */
export async function polled(
  { requests, after }: Context,
  what: () => string,
  options: CallOptions | undefined,
  isMet: () => boolean,
  isWrite = false,
): Promise<void> {
  await requests.ask<void>({ what, options, write: isWrite, phase: "conflict" }, (request) => {
    const poll = (): void => {
      if (!requests.has(request)) return;
      if (isMet()) requests.settle(request, undefined);
      else after(pollMs, poll);
    };
    poll();
  });
}
