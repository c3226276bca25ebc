/**
 * Deletes a log: first in its group, ordered with its appends, and then in the catalog. If that is
 * interrupted, the log already appears deleted, and the next `create` finishes the cleanup.
 */
import { comparePositions, formatPosition, start } from "../../../core/position.ts";
import type { DropOptions, IdempotentOptions, LogDeleted } from "../../api.ts";
import type { Context } from "../../call/context.ts";
import { forLaterSteps } from "../../call/deadline.ts";
import { parseScopedKey, replayed } from "../../call/idempotency/idempotency.ts";
import { order } from "../../call/order.ts";
import { ready } from "../../call/ready.ts";
import { catalogService } from "../../machines/command.ts";
import type { BadRequest, Reply } from "../../machines/machine.ts";
import { encodeWhich, type Moved, type WhichResult } from "../../machines/log/catalog.ts";
import {
  catalogPosition,
  hasLeftFirstGroup,
  orderInCatalog,
  readCatalog,
  removeFromCatalog,
} from "../../log/catalog_calls.ts";
import { encodeDeleteLog, type Homed, storedName } from "../../machines/log/command.ts";
import { findToRead, isLost, knownLog, orderIn, withoutConsistency } from "../../log/find.ts";
import type { LogResult } from "../../machines/log/outcome.ts";
import { checkDrop } from "../../queue/unfinished.ts";
import { relocated } from "./relocation.ts";

export interface DeletionOptions extends IdempotentOptions, DropOptions {
  /** Leaves a log of any other generation, such as one that was created after the caller had listed it. It implies `insist`. */
  readonly onlyGeneration?: number;
}

export async function deleteLog(
  context: Context,
  name: string,
  options: DeletionOptions | undefined,
): Promise<LogDeleted> {
  const what = () => `delete log "${name}"`;
  const rest = withoutConsistency(options);
  const isChecked = !options?.insist && options?.onlyGeneration === undefined;
  const unchecked = isChecked ? await checkJobs(context, name, options, what) : undefined;
  const { log, wasReplayed } = await which(context, name, options, what);
  if (unchecked !== undefined && unchecked.name === log?.name) checkDrop(context, unchecked, "all", what);
  const isOther = options?.onlyGeneration !== undefined &&
    log?.name !== storedName(name, options.onlyGeneration);
  if (log === undefined || isOther || isLost(context, log, what)) {
    return { existed: false, position: formatPosition(catalogPosition(context, start)), ...wasReplayed };
  }
  // The group that `which` names may be outdated.
  let listed = knownLog(context, name);
  let reply: Reply<LogResult> | undefined;
  while (listed?.name === log.name) {
    reply = await orderIn(context, listed, { encode: encodeDeleteLog, trims: "all", what, options: rest });
    if (reply.result.kind !== "moved") break;
    listed = await relocated(context, listed, rest);
  }
  const { result, position = start } = reply ?? {};
  const removed = await removeFromCatalog(context, log, what, forLaterSteps(rest));
  return {
    // A replayed deletion reports the result of the original.
    existed: "replayed" in wasReplayed || result?.kind === "deleted" && result.existed,
    position: formatPosition(comparePositions(removed, position) > 0 ? removed : position),
    ...wasReplayed,
  };
}

/**
 * It precedes `which`, so that a refusal leaves the idempotency key unused. A used key may be for an earlier log of this name, so the log is
 * then returned unchecked.
 */
async function checkJobs(
  context: Context,
  name: string,
  options: IdempotentOptions | undefined,
  what: () => string,
): Promise<Homed | undefined> {
  const rest = withoutConsistency(options);
  const log = await findToRead(context, name, rest, what).catch((error) =>
    error?.code === "not-found" ? undefined : Promise.reject(error)
  );
  if (log === undefined) return;
  const key = options?.idempotencyKey;
  const { idempotency } = context.replicas.catalog().replica;
  if (key !== undefined && idempotency.ofHome.find(parseScopedKey(key), start) !== undefined) return log;
  checkDrop(context, log, "all", what);
}

/** Resolves the log to delete. With an idempotency key, every retry resolves to the same generation. */
async function which(
  context: Context,
  name: string,
  options: IdempotentOptions | undefined,
  what: () => string,
): Promise<{ readonly log: Homed | undefined; readonly wasReplayed: { readonly replayed?: true } }> {
  if (options?.idempotencyKey === undefined) {
    return {
      log: (await readCatalog(context, withoutConsistency(options), what)).find(name),
      wasReplayed: {},
    };
  }
  const reply = await whichBeforeMove(context, name, options, what) ??
    await orderInCatalog<WhichResult>(context, { bytes: encodeWhich(name), what, options });
  const { result } = reply;
  const log = result.kind === "absent"
    ? undefined
    : { name: storedName(name, result.generation), home: result.home };
  return { log, wasReplayed: replayed(reply) };
}

/** Returns the first group's reply, if it recorded the idempotency key. A catalog that moved before 0.3.0 lacks those. */
async function whichBeforeMove(
  context: Context,
  name: string,
  options: IdempotentOptions,
  what: () => string,
): Promise<Reply<Exclude<WhichResult, BadRequest>> | null> {
  if (!hasLeftFirstGroup(context) || !context.peers.has(context.replicas.firstGroup!)) return null;
  const { replica, machine } = context.replicas.firstCatalog();
  // A replica that has applied the seal has all such keys, so the group need not be up.
  if (!machine.hasMoved) await ready(context, replica, withoutConsistency(options), what);
  // At the first position no key has expired, so this only reads.
  if (replica.idempotency.ofHome.find(parseScopedKey(options.idempotencyKey), start) === undefined) {
    return null;
  }
  const command = { service: catalogService, group: replica.home, bytes: encodeWhich(name), what, options };
  const { result, ...reply } = await order<WhichResult | Moved>(context, command);
  return result.kind === "moved" ? null : { ...reply, result };
}
