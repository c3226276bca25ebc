/** Judges what a write demands against the accounts of its prefixes, and reserves it. */
import type { CarillonError } from "../../../core/errors.ts";
import type { GroupId, Millis } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { errorFrom } from "../../../core/reasons.ts";
import type { CallOptions } from "../../api.ts";
import { optional } from "../../machines/kv/entries.ts";
import type { Footprint } from "../../machines/kv/footprint.ts";
import { plainName } from "../../machines/log/command.ts";
import { binaryText } from "../../memory/text.ts";
import type { Context } from "../context.ts";
import { ifBlocked } from "../reads/blocked.ts";
import { waitingOf } from "../memory/new_keys.ts";
import { type Account, type Resource, resources } from "./account.ts";
import { type Amounts, regionOfUsage } from "./measure.ts";
import { abandonedMs } from "./quotas.ts";
import { askSiblings, refreshMs, staleMs } from "./siblings.ts";

/** How a write changes one key or log. A negative amount is freed. */
export interface Demand extends Partial<Readonly<Amounts>> {
  readonly group: GroupId;
  readonly name: string;
  /** These may exceed a limit, so that a full queue or state machine can be drained; see `allowed`. */
  readonly purpose?: "lease" | "back-off" | "postponement" | "completion" | "result" | "snapshot" | undefined;
  /** For a key: what it takes after the write. */
  readonly after?: Footprint;
  /** It stands for the deletion of the keys from `name` to this one, until `withErasedKeys` has listed them. */
  readonly erasesTo?: string | null;
  /** Another node checks and reserves it. Here it only counts towards the balance. */
  readonly isElsewhere?: true;
}

/** Ends a reservation. */
export type Release = () => void;

/** `pending`: it fits, unless the writes in flight are applied. */
interface Excess {
  readonly kind: "full" | "pending";
  readonly account: Account;
  readonly resource: Resource;
  readonly demand: Demand;
  readonly needed: number;
}

export type Obstacle = Excess | { readonly kind: "unknown"; readonly known: Promise<unknown> };

export interface Check {
  readonly demands: () => readonly Demand[];
  /** Brings the replicas up to date. Another node may have acknowledged a deletion, or an earlier attempt. */
  readonly catchUp: (options: CallOptions) => Promise<unknown>;
  readonly what: () => string;
  readonly options: CallOptions | undefined;
}

export const nothingReserved: Release = () => {};
/** How long a write waits for the outcome of those in flight. */
export const pendingMsMax: Millis = 2_000;
const pollMs: Millis = 5;

/** A dead letter can be made again and again from one record, so even these have a bound. */
export function allowed(limit: number, resource: Resource, purpose: Demand["purpose"]): number {
  if (purpose === undefined || purpose === "postponement") return limit;
  if (purpose === "lease") return limit + (64 << 10);
  return 2 * limit + (resource === "logs" ? 8 : resource === "bytes" ? 4 << 20 : 128 << 10);
}

/** What is freed counts for this write only, and for others once it has been applied. */
export function tryReserve(context: Context, given: readonly Demand[]): Release | Obstacle {
  const { credits } = context.quotas;
  const demands = credits.afterOthers(given) ?? given;
  if (!demands.some(grows)) return nothingReserved;
  const charges = chargesOf(context, demands).filter(({ added }) => grows(added));
  const unknown = charges.flatMap(({ account }) =>
    account.counting ?? askSiblings(context, account, staleMs) ?? []
  );
  if (unknown.length > 0) return { kind: "unknown", known: Promise.all(unknown) };
  let obstacle: Excess | undefined;
  for (const { account, added, net, demand } of charges) {
    void askSiblings(context, account, refreshMs);
    for (const resource of resources) {
      const limit = account.limits[resource];
      if (limit === undefined || added[resource] === 0) continue;
      const needed = net[resource];
      if (needed <= 0 && acceptsCredit(context, account, resource, limit, needed)) continue;
      const room = allowed(limit, resource, demand.purpose) - account.usage(resource) - needed;
      // The write that has counted the same keys may yet fail.
      if (room < 0) {
        return { kind: demands === given ? "full" : "pending", account, resource, demand, needed };
      }
      if (account.pending[resource] > room) context.quotas.ledgerOf(account.group)?.sweep();
      if (room < account.pending[resource]) obstacle = { kind: "pending", account, resource, demand, needed };
    }
  }
  if (obstacle !== undefined) return obstacle;
  const reserve = (sign: 1 | -1): void => {
    for (const { account, added: { keys, bytes, keyMemory, logs } } of charges) {
      account.reserve(sign * keys, sign * bytes, sign * keyMemory, sign * logs);
    }
  };
  reserve(1);
  const endCredit = credits.spend(given);
  return () => (reserve(-1), endCredit?.());
}

/** Concurrent writes through several nodes can count one deletion twice, so this has the margin of dead letters. */
function acceptsCredit(
  context: Context,
  account: Account,
  resource: Resource,
  limit: number,
  net: number,
): boolean {
  const region = regionOfUsage(context.orderer.topology, account.group);
  const rise = context.quotas.credits.rise(region, account.prefix, resource, limit, account.usage(resource));
  // Dead letters take no keys.
  return rise + net <= (resource === "keys" ? limit + 8 : allowed(limit, resource, "completion") - limit);
}

/**
 * Reserves once `turn` has resolved and the obstacles are gone, or rejects. Nothing is refused on stale figures. `first`: what
 * `tryReserve` has found.
 */
export function reserveLater(
  context: Context,
  { demands, catchUp, what, options }: Check,
  first: Obstacle | null,
  turn: Promise<unknown> | null,
): Promise<Release> {
  const { requests, replicas, after } = context;
  const waiting = waitingOf(options);
  let cancel = (): void => {};
  const run = async (request: number): Promise<void> => {
    // The writes of a line catch up together, or each would add a round trip for those behind it.
    const caughtUp = first && optional(catchUp(waiting));
    const beganMs = context.mono();
    const refreshed = new Set<Account>();
    // A blocked command may have freed room.
    let blocked: CarillonError | undefined;
    await turn;
    while (requests.has(request)) {
      const verdict = tryReserve(context, demands());
      if (typeof verdict === "function") return requests.settle(request, verdict);
      if (verdict.kind === "unknown") await verdict.known;
      else if (verdict.kind === "pending") {
        MARK: mark?.("quota: a write waits for those in flight");
        if (context.mono() - beganMs >= pendingMsMax) throw exceeded(what(), verdict);
        await new Promise<void>((resolve) => cancel = after(pollMs, resolve));
      } else if (refreshed.has(verdict.account)) throw blocked ?? exceeded(what(), verdict);
      else {
        refreshed.add(verdict.account);
        await (caughtUp ?? catchUp(waiting)).catch((error) => blocked = ifBlocked(error));
        await verdict.account.readTrimmed(replicas);
        await askSiblings(context, verdict.account, context.mono() - beganMs);
      }
    }
  };
  return requests.ask<Release>({ what, options: waiting, write: false }, (request) => {
    run(request).catch((error: CarillonError) => requests.fail(request, error));
  }).finally(() => cancel());
}

export function releaseFailed({ quotas }: Context, error: CarillonError, release: Release): void {
  if (error.outcome === "none") release();
  else quotas.after(abandonedMs, release);
}

/** The sum of the demands that have one account and purpose. */
interface Charge {
  readonly account: Account;
  readonly added: Amounts;
  /** In all groups of the region whose demands this node knows. */
  readonly net: Amounts;
  readonly demand: Demand;
}

function chargesOf({ quotas }: Context, demands: readonly Demand[]): Charge[] {
  const charges = new Map<string, Charge[]>();
  const zero = (): Amounts => ({ keys: 0, bytes: 0, keyMemory: 0, logs: 0 });
  quotas.evict();
  for (const demand of demands) {
    if (demand.isElsewhere) continue;
    for (const { prefix } of quotas.rules.matches(demand.name)) {
      const account = quotas.ledgerOf(demand.group)?.accountOf(prefix);
      if (account === undefined) continue;
      const id = demand.purpose === undefined ? prefix : prefix + demand.purpose;
      const known = charges.get(id) ?? [];
      let charge = known.find((one) => one.account === account);
      if (charge === undefined) {
        const net = known.find((one) => account.siblings?.has(one.account.group))?.net ?? zero();
        charges.set(id, [...known, charge = { account, added: zero(), net, demand }]);
      }
      for (const resource of resources) {
        charge.added[resource] += Math.max(0, demand[resource] ?? 0);
        charge.net[resource] += demand[resource] ?? 0;
      }
    }
  }
  for (const demand of demands) {
    if (!demand.isElsewhere) continue;
    for (const { prefix } of quotas.rules.matches(demand.name)) {
      const net = charges.get(prefix)?.find(({ account }) => account.siblings?.has(demand.group))?.net;
      if (net !== undefined) { for (const resource of resources) net[resource] += demand[resource] ?? 0; }
    }
  }
  return [...charges.values()].flat();
}

export function grows({ keys = 0, bytes = 0, keyMemory = 0, logs = 0 }: Partial<Amounts>): boolean {
  return keys > 0 || bytes > 0 || keyMemory > 0 || logs > 0;
}

const texts: Readonly<Record<Resource, { readonly unit: string; readonly remedy: string }>> = {
  keys: { unit: "keys", remedy: "Delete keys" },
  bytes: { unit: "bytes", remedy: "Delete keys, trim logs" },
  keyMemory: { unit: "bytes of key memory", remedy: "Delete keys, finish jobs" },
  logs: { unit: "logs", remedy: "Delete logs" },
};

/** Workers and the replicas of state machines keep trying after `overloaded`, and would stop after `too-large`. */
const awaitingRoom: readonly Demand["purpose"][] = ["lease", "back-off", "postponement", "result"];

function exceeded(action: string, { kind, account, resource, demand, needed }: Excess): CarillonError {
  const prefix = binaryText(account.prefix) ?? account.prefix;
  const [limit, usage, { unit, remedy }] = [
    account.limits[resource],
    account.usage(resource),
    texts[resource],
  ];
  const more = kind === "pending"
    ? ", and unfinished writes may take the rest"
    : needed > 0
    ? `, and this needs ${needed} more`
    : ", and has grown too far beyond it for a write that also adds something";
  const isTemporary = kind === "pending" || awaitingRoom.includes(demand.purpose);
  return errorFrom(isTemporary ? "overloaded" : "too-large", {
    kind: "quota",
    subject: prefix,
    action,
    text: `${JSON.stringify(prefix)} uses ${usage} of its quota of ${limit} ${unit}${more}`,
    remark: `; nothing was written${isTemporary ? ", so try again later" : `. ${remedy} or raise the quota`}`,
    next: /^\w[\w./-]*$/.test(prefix) ? `carillon usage ${prefix}` : "carillon quota ls",
  }, {
    facts: {
      prefix,
      quota: resource,
      limit,
      usage,
      ...demand.purpose === "completion" && { failures: plainName(demand.name) },
    },
    ...isTemporary && { retryable: true, retryAfterMs: 250 },
  });
}
