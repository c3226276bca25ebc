/**
 * Keeps messages away from a group that is being removed, even if their sender and the coordinators have an old
 * configuration. The other groups log the fence, since they would later need that group's commit vote
 * (docs/design/ordering.md#messages-to-a-group-that-is-being-removed).
 */
import { CarillonError } from "../../core/errors.ts";
import type { GroupId } from "../../core/ids.ts";
import { mark } from "../../core/mark.ts";
import { errorFrom } from "../../core/reasons.ts";
import { groupName, isOpen } from "../../core/topology.ts";
import type { CallOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { orderAt } from "../call/ordering/order_at.ts";
import { type Configuration, rankOf } from "../log/fences.ts";
import { parkingService } from "../machines/command.ts";
import { encodeResolve } from "../machines/parking/command.ts";
import type { Fence } from "../machines/parking/commits.ts";

/** Afterwards, a message to `group` and others needs a sender with a configuration later than `closedIn`. */
export async function fenceMessages(
  context: Context,
  group: GroupId,
  closedIn: Configuration,
): Promise<void> {
  const { orderer } = context;
  // A group that is new or closed may have no quorum, and gets no messages.
  const others = closedIn.groups.filter(({ id, spans, isNew, closed }) =>
    id !== group && spans.length === 0 && (!isNew && closed === undefined || orderer.coordinatorOf(id) !== 0)
  );
  const fence = { group, rank: rankOf(closedIn), isClosed: true };
  const what = "close a group to messages";
  await Promise.all(others.map(({ id }) => orderFence(context, id, fence, what)));
}

/** Sends a message to several groups. It lifts the fence of a group that has opened again, and throws `joining` for any other. */
export async function pastFences<T>(
  context: Context,
  what: () => string,
  options: CallOptions | undefined,
  send: () => Promise<T>,
): Promise<T> {
  for (;;) {
    try {
      return await send();
    } catch (error) {
      if (!(error instanceof CarillonError) || error.facts["fenced"] === undefined) throw error;
      const { fenced: group, by, rank } = error.facts as Readonly<Record<"fenced" | "by" | "rank", number>>;
      const { topology } = context.orderer;
      if (rank >= rankOf(topology) || !isOpen(topology, group)) {
        const text = `group "${groupName(topology, group)}" is being removed`;
        throw errorFrom("joining", { action: what(), text, remark: "; nothing was written" }, {
          retryable: true,
        });
      }
      MARK: mark?.("group removal: the fence for messages is lifted", true, group);
      const { signal, timeoutMs } = options ?? {};
      const limits = { ...signal && { signal }, ...timeoutMs !== undefined && { timeoutMs } };
      await orderFence(context, by, { group, rank: rankOf(topology), isClosed: false }, what(), limits);
    }
  }
}

async function orderFence(
  context: Context,
  group: GroupId,
  fence: Fence,
  what: string,
  options?: CallOptions,
): Promise<void> {
  const bytes = encodeResolve({ decisions: [], progress: [], fence });
  await orderAt(context, { group, service: parkingService, bytes, isAdmitted: true, what }, true, options);
}
