/** Checks a command against the quotas before it is proposed, and keeps its room until the replica has applied it. */
import type { CarillonError } from "../../../core/errors.ts";
import type { GroupId, Millis } from "../../../core/ids.ts";
import { comparePositions, type Position } from "../../../core/position.ts";
import { reasonOf } from "../../../core/reasons.ts";
import { metaId } from "../../../core/topology.ts";
import { prefixEnd } from "../../machines/keys.ts";
import {
  boundBytes,
  fingerprintBytes,
  headerBytes,
  keyedBit,
  kvService,
  readKey,
  txnService,
} from "../../machines/command.ts";
import { ifAtVersion, opPut, opPutFor } from "../../machines/kv/command.ts";
import type { Reply } from "../../machines/machine.ts";
import { type Claim, keysOf, logOf, logsClaim, rangeClaim } from "../../machines/parking/claims.ts";
import type { MultiGroupId } from "../../machines/parking/parking.ts";
import { binaryString, positionBytes, Reader } from "../../memory/bytes.ts";
import type { Replica } from "../../replica/replica.ts";
import { executed } from "../reads/blocked.ts";
import type { Context } from "../context.ts";
import { isRetry } from "../memory/new_keys.ts";
import type { Command } from "../order.ts";
import { ready } from "../ready.ts";
import { demandsOf, withErasedKeys } from "./demands.ts";
import {
  type Check,
  type Demand,
  nothingReserved,
  type Obstacle,
  type Release,
  releaseFailed,
  reserveLater,
  tryReserve,
} from "./verdict.ts";

export type Send<T> = (context: Context, command: Command, parts: number) => Promise<T>;

/** A replica usually passes a multi-group command within this time, without being asked to. */
const passedMs: Millis = 50;

/** Calls `send` unless a quota refuses the command. Delegates check the groups that this node lacks. */
export function sendWithinQuotas<T>(
  context: Context,
  command: Command,
  parts: number,
  send: Send<T>,
): Promise<T> {
  const isAlone = context.quotas.lines.size === 0;
  if (isAlone && reservePut(context, command)) return send(context, command, parts);
  const verdict = tryReserve(context, demandsIn(context, command));
  const ahead = isAlone ? null : linesAhead(context, command);
  if (typeof verdict !== "function") return sendLater(context, command, parts, send, verdict, ahead);
  if (ahead === null) return holding(context, command, verdict, send(context, command, parts));
  verdict();
  return sendLater(context, command, parts, send, null, ahead);
}

/** For one group's part of another node's command, which is to be ordered at `position`. See `DelegateOptions`. */
export function refusalOfQuota(
  context: Context,
  replica: Replica,
  part: Uint8Array,
  { position, origin }: Pick<MultiGroupId, "position" | "origin">,
  elsewhere: unknown,
): Promise<CarillonError | undefined> | null {
  if (!context.quotas.isActive) return null;
  const command = commandOfPart(
    replica.home,
    part[0]!,
    part.slice(),
    Array.isArray(elsewhere) ? elsewhere : undefined,
  );
  // The header names the request. Its earlier attempt has failed, and two delegates could take turns waiting for those.
  const [{ parts }, id] = [context.quotas, `${origin} ${replica.home} ${binaryString(part, 0, headerBytes)}`];
  parts.get(id)?.();
  const verdict = tryReserve(context, demandsIn(context, command));
  if (verdict === nothingReserved) return null;
  if (typeof verdict === "function") {
    const release = (): void => {
      if (parts.get(id) !== release) return;
      parts.delete(id);
      verdict();
    };
    parts.set(id, release);
    releaseAt(context, command, position, release);
    return null;
  }
  return reserveLater(context, checkOf(context, command), verdict, null).then(
    (release) => void release(),
    // Another delegate may be able to catch up.
    (error: CarillonError) =>
      "quota" in error.facts || reasonOf(error)?.kind === "blocked" ? error : undefined,
  );
}

export function commandOfPart(
  group: GroupId,
  service: number,
  bytes: Uint8Array,
  elsewhere: readonly Demand[] | undefined,
): Command {
  const what = (): string => "write to several groups";
  return {
    service,
    group,
    bytes,
    what,
    options: undefined,
    elsewhere: elsewhere && new Map([[group, elsewhere]]),
  };
}

/** The common case needs no lookup of the key: a put with one quota, which has room even if the key is new. */
function reservePut({ quotas }: Context, { service, group, bytes }: Command): boolean {
  if (service !== kvService && service !== kvService + keyedBit) return false;
  let at = headerBytes;
  if (service >= keyedBit) {
    at += fingerprintBytes + (bytes[at + fingerprintBytes] === 0 ? boundBytes : 0);
    at += 1 + bytes[at]!;
  }
  if (bytes[at] !== opPut && bytes[at] !== opPutFor) return false;
  at += bytes[at + 1] === ifAtVersion ? 4 + positionBytes : 4;
  const length = bytes[at - 2]! | bytes[at - 1]! << 8;
  return quotas.ledgerOf(group)?.reserveKey(bytes, at, length, bytes.length - at) ?? false;
}

/** Later commands on its prefixes wait behind it, because programs rely on the order of writes that they have not awaited. */
async function sendLater<T>(
  context: Context,
  command: Command,
  parts: number,
  send: Send<T>,
  obstacle: Obstacle | null,
  ahead: Promise<unknown> | null,
): Promise<T> {
  const { lines } = context.quotas;
  const prefixes = prefixesOf(context, command);
  let leave = (): void => {};
  const line: Promise<void> = Promise.all([ahead, new Promise<void>((resolve) => leave = resolve)]).then(
    () => {
      for (const prefix of prefixes) if (lines.get(prefix) === line) lines.delete(prefix);
    },
  );
  for (const prefix of prefixes) lines.set(prefix, line);
  try {
    const release = await reserveLater(context, checkOf(context, command), obstacle, ahead);
    return holding(context, command, release, send(context, command, parts));
  } finally {
    leave();
  }
}

function linesAhead(context: Context, command: Command): Promise<unknown> | null {
  const ahead = prefixesOf(context, command).flatMap((prefix) => context.quotas.lines.get(prefix) ?? []);
  return ahead.length === 0 ? null : Promise.all(ahead);
}

/** Only the longest of each name, so that a quota around all tenants does not put them in one line. */
function prefixesOf(context: Context, command: Command): string[] {
  const names = replicasOf(context, command).flatMap((replica) => claimsOf(replica, command))
    .map((claim) => keysOf(claim)?.from ?? logOf(claim) ?? "");
  return [...new Set(names.flatMap((name) => context.quotas.rules.matches(name).at(-1)?.prefix ?? []))];
}

export function checkOf(context: Context, command: Command): Check {
  const { what, options } = command;
  return {
    what,
    options,
    demands: () => demandsIn(context, command),
    catchUp: (options) =>
      Promise.all(
        replicasOf(context, command).map(async (replica) => {
          await ready(context, replica, options, what);
          if (replica.parking.isEmpty) return;
          // A parked command may have been acknowledged, and may free room.
          const { applied } = replica;
          for (const from of prefixesOf(context, command)) {
            for (const claim of [rangeClaim({ from, to: prefixEnd(from) }), logsClaim(from)]) {
              await executed(context, replica, claim, applied, options, what);
            }
          }
        }),
      ),
  };
}

function demandsIn(context: Context, command: Command): readonly Demand[] {
  const { service, group, bytes, isAdmitted, elsewhere } = command;
  const all: Demand[] = [];
  const replicas = replicasOf(context, command);
  for (const replica of replicas) {
    const reader = new Reader().reset(bytes, headerBytes);
    const keyed = service >= keyedBit ? readKey(reader) : null;
    const demands = demandsOf(context, replica.home, service % keyedBit, reader);
    if (demands.length > 0 && (keyed === null || !isRetry(replica, keyed, group))) all.push(...demands);
  }
  if (isAdmitted) return all.map((demand) => ({ ...demand, purpose: "completion" }));
  if (elsewhere !== undefined) {
    for (const demand of new Set(replicas.flatMap(({ home }) => elsewhere.get(home) ?? []))) {
      if (replicas.every(({ home }) => home !== demand.group)) all.push({ ...demand, isElsewhere: true });
    }
  }
  return service % keyedBit === txnService ? withErasedKeys(context, all) : all;
}

/** A replica that is far behind leaves its part of a multi-group command to a delegate. */
function replicasOf(
  { replicas, peers, orderer }: Context,
  { service, group, groups, awaited }: Command,
): Replica[] {
  const found: Replica[] = [];
  for (const id of awaited ?? groups ?? [group]) {
    const replica = replicas.replicaOf(id, service % keyedBit);
    if (replica === undefined || id === metaId || !peers.has(id)) continue;
    const isBehind = orderer.isLeftBehind(id) || orderer.laggingGroups()?.has(id) === true;
    if (!isBehind || (groups?.length ?? 1) === 1) found.push(replica);
  }
  return found;
}

function claimsOf(
  { parking, applied }: Replica,
  { service, bytes }: Command,
  position = applied,
): readonly Claim[] {
  const reader = new Reader().reset(bytes, headerBytes);
  if (service >= keyedBit) readKey(reader);
  return parking.claimsOf(service % keyedBit, position, bytes, reader.at);
}

function holding<T>(context: Context, command: Command, release: Release, replies: Promise<T>): Promise<T> {
  if (release === nothingReserved) return replies;
  replies.then((all) => {
    if (command.groups === undefined) return release();
    const reply: Reply<unknown> = all instanceof Map ? all.values().next().value : all;
    releaseAt(context, command, reply.position, release);
  }, (error: CarillonError) => releaseFailed(context, error, release));
  return replies;
}

/** A multi-group command is acknowledged before it is executed. */
function releaseAt(context: Context, command: Command, position: Position, release: Release): void {
  const again = (): void => releaseAt(context, command, position, release);
  for (const replica of replicasOf(context, command)) {
    const hasPassed = (): boolean => comparePositions(replica.applied, position) >= 0;
    if (!hasPassed()) {
      return context.quotas.after(
        passedMs,
        () => hasPassed() ? again() : replica.confirm([], again, position),
      );
    }
    if (replica.parking.isEmpty) continue;
    for (const claim of claimsOf(replica, command, position)) {
      const parked = replica.parking.firstWriter(claim);
      if (parked === undefined || comparePositions(parked.position, position) > 0) continue;
      const wake = (): void => {
        parked.waiters.delete(wake);
        again();
      };
      parked.waiters.add(wake);
      return replica.parking.events.onAwaited?.(parked);
    }
  }
  release();
}
