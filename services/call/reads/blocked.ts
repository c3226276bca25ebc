/** The effect of parked commands on requests: reads wait for them, and fail fast once they are blocked. */
import type { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { comparePositions, type Position } from "../../../core/position.ts";
import { errorFrom, reasonOf } from "../../../core/reasons.ts";
import { groupName } from "../../../core/topology.ts";
import type { Blocked, CallOptions, ReadOptions } from "../../api.ts";
import type { Context } from "../context.ts";
import { isRelaxed, parseWanted } from "./freshness.ts";
import { plainName } from "../../machines/log/command.ts";
import { binaryText } from "../../memory/text.ts";
import { parseAfter } from "../arguments/parse.ts";
import { isStrictRead } from "../arguments/strict_read.ts";
import { headerBytes, keyedBit, readKey, stamp } from "../../machines/command.ts";
import { Reader } from "../../memory/bytes.ts";
import { withOutcome } from "../effects.ts";
import type { Replica } from "../../replica/replica.ts";
import { type Claim, keysOf, logOf, overlaps } from "../../machines/parking/claims.ts";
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
  if (consistency !== "local" && options?.after !== undefined) {
    return executed(context, replica, claim, parseAfter(options.after), options, what);
  }
  // This read does not wait, but its caller may be polling.
  const writer = replica.parking.firstWriter(claim);
  if (writer !== undefined) context.replicas.parkingEvents.onAwaited?.(writer);
  return null;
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
  }, () => [claim]);
}

/** For `catch`: returns the error of a wait for blocked data, and throws any other. */
export function ifBlocked(error: CarillonError): CarillonError {
  if (reasonOf(error)?.kind !== "blocked") throw error;
  return error;
}

/** Waits until `next` finds no parked command. Returns null if it finds none now. `claims`: see `blockedError`. */
export function until(
  context: Context,
  options: CallOptions | undefined,
  what: () => string,
  next: () => Parked | undefined,
  claims: () => readonly Claim[] = () => [],
): Promise<void> | null {
  if (next() === undefined) return null;
  const { requests, orderer, replicas } = context;
  let parked: Parked | undefined;
  let poll = (): void => {};
  return requests.ask<void>({ what, options, write: false, phase: "conflict" }, (request) => {
    poll = () => {
      parked?.waiters.delete(poll);
      parked = next();
      if (parked === undefined) requests.settle(request, undefined);
      else if (parked.blockedBy !== null) {
        requests.fail(request, blockedError(orderer, parked, claims(), what()));
      } else {
        parked.waiters.add(poll);
        replicas.parkingEvents.onAwaited?.(parked);
      }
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
    if (replica === undefined || !replica.parking.hasStalls) continue;
    const { parking, applied } = replica;
    const claims = parking.claimsOf(service, applied, bytes, headerBytes);
    for (const parked of parking.conflicts(claims)) {
      if (parked.blockedBy !== null) throw blockedError(orderer, parked, claims, what());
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
  if (!parking.hasStalls) return null;
  const what = "order a command";
  const reader = new Reader().reset(part, headerBytes);
  const keyed = part[0]! >= keyedBit ? readKey(reader) : null;
  const holder = keyed === null ? undefined : parking.holderOf(keyed.key);
  const claims = parking.claimsOf(part[0]! % keyedBit, applied, part, reader.at);
  // That is an earlier attempt, which may yet commit.
  if (holder?.blockedBy) return withOutcome(blockedError(orderer, holder, claims, what), "unknown");
  let isCongested = false;
  for (const parked of parking.conflicts(claims)) {
    if (parked.blockedBy !== null) return blockedError(orderer, parked, claims, what);
    isCongested ||= parked.isCongested;
  }
  if (!isCongested) return null;
  return holder === undefined ? congestedError(what) : withOutcome(congestedError(what), "unknown");
}

/** What blocks a command that was ordered before that was known. `service` may have the bit for an idempotency key. */
export function blockerOf(
  { replicas, orderer }: Context,
  groups: readonly GroupId[],
  service: number,
  bytes: Uint8Array,
): string | undefined {
  const command = stamp(bytes.slice(), service, 0);
  for (const group of groups) {
    const replica = replicas.replicaOf(group, service % keyedBit);
    const reason = replica && reasonOf(refusalOfPart(orderer, replica, command));
    if (reason?.kind === "blocked") return reason.text;
  }
}

export function congestedError(what: string): CarillonError {
  return errorFrom("overloaded", {
    action: what,
    text: "multi-group commands on the same data arrive faster than their groups can exchange votes",
    remark: "; nothing was written, so try again later, send fewer at a time, or spread them over more keys",
  }, { retryable: true, retryAfterMs: 1_000 });
}

/** Names only one of the caller's `own` claims, since the blocked command may be another tenant's. */
export function blockedError(
  { topology, timekeeping }: Context["orderer"],
  { blockedBy, position, claims }: Pick<Parked, "blockedBy" | "position" | "claims">,
  own: readonly Claim[],
  what: string,
): CarillonError {
  const groups = blockedBy!.map((group) => groupName(topology, group));
  const who = groups.length === 1
    ? `group ${groups[0]}, which does`
    : `groups ${groups.join(", ")}, which do`;
  const [data, facts] = describeClaim(
    own.find((one) => claims.some((held) => (one.writes || held.writes) && overlaps(one, held))),
  );
  return errorFrom("no-quorum", {
    kind: "blocked",
    action: what,
    text: `an earlier command on ${data} waits for ${who} not respond`,
    remark: "; nothing was written, so try again later",
  }, {
    retryable: true,
    retryAfterMs: 1_000,
    facts: { ...facts, groups, sinceMs: unixMs(position.major, timekeeping.times()) },
  });
}

/** The key within a range is not named: a caller may be allowed to add or delete keys that it may not list. */
function describeClaim(claim: Claim | undefined): readonly [text: string, facts?: object] {
  if (claim === undefined) return ["the same data"];
  const [keys, log] = [keysOf(claim), logOf(claim)];
  if (log !== null && claim.to !== null) return ["a log with this prefix"];
  if (log !== null) return [`log "${plainName(log)}"`, { log: plainName(log) }];
  if (keys === null) return ["the group's messages", { messages: true }];
  if (claim.to !== null) return ["a key in this range"];
  const key = binaryText(keys.from);
  return key === null ? ["a binary key of this call"] : [`key ${JSON.stringify(key)}`, { key }];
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
