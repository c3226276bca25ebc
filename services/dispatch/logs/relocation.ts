/** Follows a log that its group may have deleted or handed over, whether or not this node replicates that group. */
import { hasGroup, isOpen } from "../../../core/topology.ts";
import type { CallOptions } from "../../api.ts";
import type { Context } from "../../call/context.ts";
import { peerCall } from "../../call/peers/operations.ts";
import { ready } from "../../call/ready.ts";
import { type Homed, plainName } from "../../machines/log/command.ts";
import type { Refusal } from "../../machines/log/outcome.ts";
import {
  find,
  findAgain,
  finding,
  isListedAnew,
  listed,
  lookUp,
  moveEnded,
  notFound,
} from "../../log/find.ts";

/** See `Anywhere.relocated`. */
export async function relocated(
  context: Context,
  log: Homed,
  options: CallOptions | undefined,
): Promise<Homed | undefined> {
  const name = plainName(log.name);
  if (context.peers.has(log.home)) await moveEnded(context, log, options);
  else if (!isListedAnew(context, log) && await refusalAt(context, log, options) !== null) {
    return await lookUp(context, name, options);
  }
  return await listed(context, name, options);
}

/** See `Anywhere.checked`. */
export async function checked(
  context: Context,
  log: Homed,
  options: CallOptions | undefined,
): Promise<Homed> {
  const name = plainName(log.name);
  if (isListedAnew(context, log)) return await find(context, name, options);
  const isLocal = context.peers.has(log.home) || !context.peers.isReady;
  const refusal = isLocal
    ? context.replicas.log(log.home).machine.refusal(log.name)
    : await refusalAt(context, log, options);
  if (refusal === null) return log;
  if (refusal.kind === "gone") return await findAgain(context, log, options);
  return await (isLocal ? relocated(context, log, options) : lookUp(context, name, options)) ??
    notFound(name);
}

/** Like `checked`, but trusts no local replica. For a replay that lacks the result of some log, which may have moved. */
export async function confirmed(
  context: Context,
  log: Homed,
  options: CallOptions | undefined,
): Promise<Homed> {
  const name = plainName(log.name);
  const calling = { what: finding(name), options, avoidsLag: true };
  const refusal = await context.peers.call(refusalCall, [log.home], log, calling);
  if (refusal === null) return log;
  if (refusal.kind === "gone") return await findAgain(context, log, options);
  const { topology } = context.orderer;
  const { next } = refusal;
  if (next !== undefined && hasGroup(topology, next.home) && isOpen(topology, next.home)) return next;
  return await lookUp(context, name, options) ?? notFound(name);
}

/** `next`: where the catalog lists a log that has moved, since the caller's may lag too. */
type Relocation = Refusal & { readonly next?: Homed | undefined };

/** Waits for a move that is in its last steps. */
const refusalCall = peerCall(
  "log.refusal",
  async (context, log: Homed, options): Promise<Relocation | null> => {
    const { replica, machine } = context.replicas.log(log.home);
    await ready(context, replica, options, finding(plainName(log.name)));
    if (machine.isElsewhere(log.name)) await moveEnded(context, log, options);
    const refusal = machine.refusal(log.name);
    if (refusal?.kind !== "moved") return refusal;
    return { ...refusal, next: await lookUp(context, plainName(log.name), options) };
  },
);

function refusalAt(context: Context, log: Homed, options: CallOptions | undefined): Promise<Refusal | null> {
  return context.peers.call(refusalCall, [log.home], log, { what: finding(plainName(log.name)), options });
}
