/** The effect of parked commands on requests: reads wait for them, and fail fast once they are blocked. */
import type { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { comparePositions, type Position } from "../../../core/position.ts";
import { errorFrom } from "../../../core/reasons.ts";
import { groupName } from "../../../core/topology.ts";
import type { Blocked, CallOptions, ReadOptions } from "../../api.ts";
import type { Context } from "../context.ts";
import { isRelaxed, parseWanted } from "./freshness.ts";
import { plainName } from "../../machines/log/command.ts";
import { binaryText } from "../../memory/text.ts";
import { parseAfter } from "../arguments/parse.ts";
import { isStrictRead } from "../arguments/strict_read.ts";
import { headerBytes, keyedBit, readKey } from "../../machines/command.ts";
import { Reader } from "../../memory/bytes.ts";
import { withOutcome } from "../effects.ts";
import type { Replica } from "../../replica/replica.ts";
import { type Claim, keysOf, logOf } from "../../machines/parking/claims.ts";
import type { Parked } from "../../machines/parking/parked.ts";
import { unixMs } from "../time.ts";

/**
 * Waits for parked writes to the claim. Await it after `ready` and before reading. Returns null if there are
 * none, and rejects with `no-quorum` if one is blocked.
 */
export function readable(
  context: Context,
  replica: Replica,
  claim: Claim,
  options: ReadOptions | undefined,
  what: () => string,
): Promise<void> | null {
  if (replica.parking.isEmpty) return null;
  if (isRelaxed(options)) {
    const needed = context.freshness.neededBy(replica, parseWanted(options));
    return executed(context, replica, claim, needed, options, what);
  }
  const consistency = options?.consistency ?? "linearizable";
  if (consistency === "linearizable" || consistency === "session" && isStrictRead(options)) {
    return executed(context, replica, claim, replica.applied, options, what);
  }
  if (consistency === "local" || options?.after === undefined) return null;
  return executed(context, replica, claim, parseAfter(options.after), options, what);
}

/** Like `readable`, for the commands up to a position that the replica has passed. */
export function executed(
  context: Context,
  replica: Replica,
  claim: Claim,
  upTo: Position,
  options: CallOptions | undefined,
  what: () => string,
): Promise<void> | null {
  return until(context, options, what, () => {
    const writer = replica.parking.firstWriter(claim);
    return writer !== undefined && comparePositions(writer.position, upTo) <= 0 ? writer : undefined;
  });
}

/** Waits until `next` finds no parked command. Returns null if it finds none now. */
export function until(
  context: Context,
  options: CallOptions | undefined,
  what: () => string,
  next: () => Parked | undefined,
): Promise<void> | null {
  if (next() === undefined) return null;
  const { requests, orderer } = context;
  let parked: Parked | undefined;
  let poll = (): void => {};
  return requests.ask<void>({ what, options, write: false, phase: "conflict" }, (request) => {
    poll = () => {
      parked?.waiters.delete(poll);
      parked = next();
      if (parked === undefined) requests.settle(request, undefined);
      else if (parked.blockedBy !== null) {
        requests.fail(request, blockedError(orderer, parked, what()));
      } else parked.waiters.add(poll);
    };
    poll();
  }).finally(() => parked?.waiters.delete(poll));
}

/**
 * Throws `no-quorum` if the command would queue behind a blocked one, and `overloaded` behind a congested one. `bytes`
 * must not include an idempotency key.
 */
export function refuseBlocked(
  { replicas, orderer }: Context,
  groups: readonly GroupId[],
  service: number,
  bytes: Uint8Array,
  what: () => string,
): void {
  let isCongested = false;
  for (const group of groups) {
    const replica = replicas.replicaOf(group, service);
    if (replica === undefined || replica.parking.isEmpty) continue;
    const { parking, applied } = replica;
    for (const parked of parking.conflicts(parking.claimsOf(service, applied, bytes, headerBytes))) {
      if (parked.blockedBy !== null) throw blockedError(orderer, parked, what());
      isCongested ||= parked.isCongested;
    }
  }
  if (isCongested) throw congestedError(what());
}

/** Like `refuseBlocked`, for one group's part of another node's command, which may have an idempotency key. */
export function refusalOfPart(
  orderer: Context["orderer"],
  { parking, applied }: Replica,
  part: Uint8Array,
): CarillonError | null {
  if (parking.isEmpty) return null;
  const what = "order a command";
  const reader = new Reader().reset(part, headerBytes);
  const keyed = part[0]! >= keyedBit ? readKey(reader) : null;
  const holder = keyed === null ? undefined : parking.holderOf(keyed.key);
  // That is an earlier attempt, which may yet commit.
  if (holder?.blockedBy) return withOutcome(blockedError(orderer, holder, what), "unknown");
  let isCongested = false;
  for (const parked of parking.conflicts(parking.claimsOf(part[0]! % keyedBit, applied, part, reader.at))) {
    if (parked.blockedBy !== null) return blockedError(orderer, parked, what);
    isCongested ||= parked.isCongested;
  }
  if (!isCongested) return null;
  return holder === undefined ? congestedError(what) : withOutcome(congestedError(what), "unknown");
}

function congestedError(what: string): CarillonError {
  return errorFrom("overloaded", {
    action: what,
    text: "multi-group commands on the same data arrive faster than their groups can exchange votes",
    remark: "; nothing was written, so try again later, send fewer at a time, or spread them over more keys",
  }, { retryable: true, retryAfterMs: 1_000 });
}

export function blockedError(
  { topology, timekeeping }: Context["orderer"],
  { blockedBy, position }: Pick<Parked, "blockedBy" | "position">,
  what: string,
): CarillonError {
  const groups = blockedBy!.map((group) => groupName(topology, group));
  const who = groups.length === 1
    ? `group ${groups[0]}, which does`
    : `groups ${groups.join(", ")}, which do`;
  return errorFrom("no-quorum", {
    kind: "blocked",
    action: what,
    text: `an earlier command on the same data waits for ${who} not respond`,
    remark: "; nothing was written, so try again later",
  }, {
    retryable: true,
    retryAfterMs: 1_000,
    facts: { groups, sinceMs: unixMs(position.major, timekeeping.times()) },
  });
}

/** The maximum number of keys, and of logs, in a report. */
const namesMax = 20;

/** Reports the blocked commands of each group on this node. */
export function blockedAt({ replicas, times, orderer: { topology } }: Context): readonly Blocked[] {
  const byGroup = new Map<GroupId, Parked[]>();
  for (const { home, parking } of replicas.all) {
    const blocked = [...parking.all].filter(({ blockedBy }) => blockedBy !== null);
    if (blocked.length > 0) byGroup.set(home, [...byGroup.get(home) ?? [], ...blocked]);
  }
  return Array.from(byGroup, ([group, blocked]): Blocked => {
    const claims = blocked.flatMap(({ claims }) => claims);
    const some = (names: readonly string[]): string[] => [...new Set(names)].slice(0, namesMax);
    const keys = claims.flatMap((claim) => {
      const from = keysOf(claim)?.from;
      return from === undefined ? [] : [(binaryText(from) ?? "(binary)") + (claim.to === null ? "" : "…")];
    });
    return {
      group: groupName(topology, group),
      by: [...new Set(blocked.flatMap(({ blockedBy }) => blockedBy!))].map((id) => groupName(topology, id)),
      sinceMs: unixMs(
        blocked.reduce((least, { position }) => Math.min(least, position.major), Infinity),
        times(),
      ),
      commands: blocked.length,
      keys: some(keys),
      logs: some(claims.flatMap((claim) => logOf(claim) ?? []).map(plainName)),
      messages: claims.some((claim) => keysOf(claim) === null && logOf(claim) === null),
    };
  });
}
