/** The implementation of `multicast`. See call/ordering/route.ts for the groups that order a message. */
import type { CarillonError } from "../../core/errors.ts";
import type { GroupId } from "../../core/ids.ts";
import { formatPosition } from "../../core/position.ts";
import type { IdempotentOptions, Multicasted, Value } from "../api.ts";
import type { Context } from "../call/context.ts";
import { withOutcome } from "../call/effects.ts";
import type { Content } from "../memory/content.ts";
import { replayed } from "../call/idempotency/idempotency.ts";
import { orderParts } from "../call/order.ts";
import { executed } from "../call/reads/blocked.ts";
import { messagesClaim } from "../machines/parking/claims.ts";
import { parseGroups } from "../call/group_names.ts";
import { multicastService } from "../machines/command.ts";
import { parseValue } from "../call/arguments/values.ts";
import { encodeMessage } from "../machines/multicast/command.ts";
import type { Reply } from "../machines/machine.ts";
import type { MulticastResult } from "../machines/multicast/machine.ts";
import { routeTo } from "../call/ordering/route.ts";
import { untilBegun } from "../call/ordering/new_groups.ts";
import { pastFences } from "./fence.ts";

export async function multicast(
  context: Context,
  names: readonly string[],
  value: Value,
  options: IdempotentOptions | undefined,
): Promise<Multicasted> {
  const groups = parseGroups(context, names).map(({ id }) => id);
  const content = parseValue(value, context.cbor, context.limits);
  return await sendMessage(context, { names, groups, content }, options);
}

interface Addressed {
  readonly names: readonly string[];
  readonly groups: readonly GroupId[];
  readonly content: Content;
}

export async function sendMessage(
  context: Context,
  message: Addressed,
  options: IdempotentOptions | undefined,
): Promise<Multicasted> {
  const { names, groups, content } = message;
  const what = () => `multicast to ${names.join(", ")}`;
  const beginning = untilBegun(context, groups, what, options);
  if (beginning !== null) await beginning;
  const route = routeTo(context, groups, options);
  const local = route.groups.length === 1 ? context.replicas.messages(route.group) : null;
  const send = (): Promise<Map<GroupId, Reply<MulticastResult>>> => {
    const bytes = encodeMessage({ groups, ...content });
    return orderParts<MulticastResult>(
      context,
      { ...route, service: multicastService, bytes, what, implied: () => ({ kind: "sent" }) },
      route.groups,
    );
  };
  const replies = await (local === null ? pastFences(context, what, options, send) : send());
  // All groups return the same reply.
  const reply = replies.get(route.group)!;
  if (local !== null) {
    // Until earlier messages are in the logs of all their groups, a later message to those groups could
    // precede them.
    await executed(context, local.replica, messagesClaim, reply.position, options, what)?.catch(
      (error: CarillonError) => {
        throw withOutcome(error, "unknown");
      },
    );
  }
  return { position: formatPosition(reply.position), ...replayed(reply) };
}
