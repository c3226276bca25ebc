/**
 * Reads and changes the catalog in whichever group holds it, including during its move; see catalog_move.ts.
 */
import { CarillonError } from "../../core/errors.ts";
import type { GroupId } from "../../core/ids.ts";
import { comparePositions, type Position } from "../../core/position.ts";
import { errorFrom } from "../../core/reasons.ts";
import { metaId } from "../../core/topology.ts";
import type { CallOptions, IdempotentOptions, ReadOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { order } from "../call/order.ts";
import { ready } from "../call/ready.ts";
import { catalogService } from "../machines/command.ts";
import type { BadRequest, Reply } from "../machines/machine.ts";
import { checkStrict, passedByAll } from "../call/ordering/strict.ts";
import { type Catalog, encodeRemove, type Moved, type RemoveResult } from "../machines/log/catalog.ts";
import { copyCatalog } from "./catalog_move.ts";
import { generationOf, type Homed, plainName } from "../machines/log/command.ts";
import { beginSync, withOldAcceptors } from "../call/ordering/synced.ts";

/**
 * Whether this node knows that the first group's catalog is sealed. From then on, each log's group stores its
 * retention policy.
 */
export function hasLeftFirstGroup({ replicas }: Context): boolean {
  return replicas.catalog().machine.hasMoved;
}

/** Until the catalog has moved to the configuration group, only the replicas of the first group can look up logs. */
export function catalogGroup({ replicas: { catalogs, firstGroup } }: Context): GroupId | undefined {
  return catalogs.get(metaId)?.machine.hasMoved ? undefined : firstGroup;
}

/** A log that a call may use without `readCatalog`. An entry may be stale, but must not be from another history. */
export function trustedEntry({ replicas }: Context, name: string): Homed | undefined {
  const { replica, machine } = replicas.catalog();
  return replica.trust === "invalid" ? undefined : machine.find(name);
}

/** Returns the catalog once it may serve a read of this consistency. */
export async function readCatalog(
  context: Context,
  options: ReadOptions | undefined,
  what: () => string,
): Promise<Catalog> {
  const { replicas } = context;
  if (!hasLeftFirstGroup(context)) await ready(context, replicas.catalog().replica, options, what);
  if (hasLeftFirstGroup(context)) {
    // A caller's position refers to the user groups, and implies nothing about the configuration group.
    const hasPosition = options?.consistency === "session" && options.after !== undefined ||
      options?.session !== undefined;
    const needsQuorum = hasPosition || replicas.ownCatalog().replica.trust !== "valid";
    const own = needsQuorum ? { ...options, consistency: "linearizable" as const } : options;
    await ready(context, replicas.ownCatalog().replica, own, what);
  }
  return replicas.catalog().machine;
}

export interface CatalogCommand {
  readonly bytes: Uint8Array;
  readonly what: () => string;
  readonly options: IdempotentOptions | undefined;
  /** See `Command`. */
  readonly isNew?: boolean;
  /** Called right before each proposal; may throw. */
  readonly check?: () => void;
}

/** Orders a catalog command. The reply's position always refers to a user group. */
export async function orderInCatalog<R extends { readonly kind: string }>(
  context: Context,
  { bytes, what, options, isNew = false, check }: CatalogCommand,
): Promise<Reply<Exclude<R, BadRequest | Moved>>> {
  type Done = Reply<Exclude<R, BadRequest | Moved>>;
  const command = { service: catalogService, bytes, what, isNew };
  if (!hasLeftFirstGroup(context)) {
    check?.();
    const reply = await order<R>(context, { ...command, group: context.replicas.firstGroup!, options });
    if (reply.result.kind !== "moved") return reply as Done;
  }
  checkStrict(context, options);
  if (!context.replicas.ownCatalog().machine.hasMoved) await finishMove(context, what, options);
  check?.();
  // Copied because the header is rewritten, and the first proposal may still refer to the bytes.
  const own = { ...command, bytes: bytes.slice(), group: metaId, options: { ...options, strict: false } };
  const reply = await order<R>(context, own);
  const position = context.replicas.position();
  await passedByAll(context, position, "applied", what, options);
  return { ...reply, position } as Done;
}

/** Removes a log that its group has deleted from the catalog. */
export async function removeFromCatalog(
  context: Context,
  { name, home }: Homed,
  what: () => string,
  options: IdempotentOptions | undefined,
): Promise<Position> {
  // Another client may have deleted it, and not yet have asked for the sync.
  await beginSync(context, withOldAcceptors(context, [home]), options);
  const bytes = encodeRemove(plainName(name), generationOf(name));
  return (await orderInCatalog<RemoveResult>(context, { bytes, what, options })).position;
}

/** Returns a position at which a session read sees both this node's current catalog and `other`. */
export function catalogPosition(context: Context, other: Position): Position {
  const { replicas } = context;
  const own = hasLeftFirstGroup(context) ? replicas.position() : replicas.catalog().replica.applied;
  return comparePositions(own, other) > 0 ? own : other;
}

async function finishMove(
  context: Context,
  what: () => string,
  { signal, timeoutMs }: CallOptions = {},
): Promise<void> {
  try {
    await copyCatalog(context, { ...signal && { signal }, ...timeoutMs !== undefined && { timeoutMs } });
  } catch (error) {
    // The outcome of the copy is not that of the caller's command, which has changed nothing so far.
    if (!(error instanceof CarillonError) || error.outcome === "none") throw error;
    const why = "the list of logs is moving to the configuration group, which did not respond";
    throw errorFrom(error.code, { action: what(), text: why, remark: "; nothing was written" }, {
      retryable: true,
      cause: error,
    });
  }
}
