/**
 * The methods that act on one key or one log, and so on one group. Each runs here first. If that fails because this node
 * lacks the group, the same method is called at one of the group's replicas. So it is while this node's replica lags.
 */
import type { CarillonError } from "../../core/errors.ts";
import type { GroupId } from "../../core/ids.ts";
import { groupsReaching } from "../../core/topology.ts";
import type { CallOptions, Consumer, Key, Kv, Log, ReadOptions, Value, WriteOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { partitionsOf } from "../call/partitions.ts";
import { peerCall } from "../call/peers/operations.ts";
import type { Effect } from "../call/peers/peers.ts";
import { followingRedirects } from "../call/peers/redirects.ts";
import { trailOf } from "../call/peers/trail.ts";
import { parseValue } from "../call/values.ts";
import { KvStore } from "../kv/kv.ts";
import { OneLog } from "../log.ts";
import { hasLeftFirstGroup } from "../log/catalog_calls.ts";
import { knownLog } from "../log/find.ts";
import { Logs } from "../log/logs.ts";
import { parseKey } from "../machines/keys.ts";
import { Transaction } from "../txn/txn.ts";

export interface Route {
  /** The indexes of the options, and of a value or a list of values. */
  readonly options: number;
  readonly value?: number;
  readonly effect: Effect;
}

/** Null for a method that consists of others, or gathers from several groups. A new method must be listed. */
export type Routes<T> = {
  readonly [Name in keyof T as T[Name] extends (...args: never[]) => unknown ? Name : never]: Route | null;
};

export const kvRoutes: Routes<Kv> = {
  get: { options: 1, effect: "read" },
  read: { options: 1, effect: "read" },
  put: { options: 2, value: 1, effect: "write" },
  insert: { options: 2, value: 1, effect: "write" },
  update: { options: 2, value: 1, effect: "write" },
  add: { options: 2, value: 1, effect: "write" },
  increment: { options: 2, effect: "write" },
  renew: { options: 3, effect: "repeatable" },
  delete: { options: 1, effect: "write" },
  getMany: null,
  deleteRange: null,
  lock: null,
  scan: null,
  count: null,
  list: null,
  watch: null,
};

export const logRoutes: Routes<Log> = {
  create: { options: 0, effect: "write" },
  retain: { options: 1, effect: "write" },
  delete: { options: 0, effect: "write" },
  info: { options: 0, effect: "read" },
  appendAll: { options: 1, value: 0, effect: "write" },
  read: { options: 0, effect: "read" },
  trim: { options: 1, effect: "write" },
  delay: { options: 1, effect: "write" },
  consumers: { options: 0, effect: "read" },
  append: null,
  tail: null,
  consume: null,
  consumer: null,
};

export const consumerRoutes: Routes<Consumer> = {
  // Jobs whose response is lost are redelivered.
  take: { options: 0, effect: "repeatable" },
  settle: { options: 0, effect: "repeatable" },
  info: { options: 0, effect: "read" },
  seek: { options: 1, effect: "write" },
  forget: { options: 0, effect: "write" },
};

/** Whose method is called: the store's, a log's, a consumer's, or that of the list of logs. */
export type Subject = "kv" | "logs" | { readonly log: string; readonly consumer?: string };

type Methods = Record<string, (...args: unknown[]) => Promise<unknown>>;

/** The options are the last argument. */
const methodCall = peerCall(
  "method",
  (context, { subject, method, args }: { subject: Subject; method: string; args: unknown[] }, options) =>
    (objectOf(context, subject) as Methods)[method]!(...args.with(-1, { ...args.at(-1)!, ...options })),
);

/** These objects do not route, so a call is never passed on by the node that it was sent to. */
function objectOf(context: Context, subject: Subject): object {
  if (subject === "logs") return new Logs(context);
  if (subject === "kv") {
    const partitions = partitionsOf(context.orderer.topology);
    return new KvStore(context, partitions, (what) => new Transaction(context, partitions, what));
  }
  const log = new OneLog(new Logs(context), subject.log);
  return subject.consumer === undefined ? log : log.consumer(subject.consumer);
}

export interface RoutedCall {
  readonly subject: Subject;
  readonly method: string;
  readonly route: Route;
  readonly args: readonly unknown[];
}

/** `here` runs the call on this node, and so also validates its arguments. */
export function routed<T>(context: Context, call: RoutedCall, here: () => Promise<T>): Promise<T> {
  const { subject, method, route, args } = call;
  const given = args[route.options] as Options | undefined;
  const what = (): string => describe(subject, route.effect);
  return followingRedirects(context, what, given, async (redirect) => {
    const groups = redirect === null ? laggingGroups(context, call) : groupsOf(context, subject, redirect);
    if (groups === null) return await here();
    const effect = route.effect === "write" && given?.idempotencyKey !== undefined
      ? "repeatable"
      : route.effect;
    return await context.peers.call(
      methodCall,
      groups,
      { subject, method, args: portable(context, route, args) },
      {
        what,
        options: given ?? undefined,
        effect,
        waitMs: given?.waitMs,
        avoidsLag: true,
        trail: trailOf(given),
      },
    ) as T;
  });
}

type Options = CallOptions & WriteOptions & { readonly waitMs?: number };

/** Null unless this node lags in the groups of the call, and the call would have to wait for it. */
function laggingGroups(context: Context, { subject, route, args }: RoutedCall): GroupId[] | null {
  const { peers, limits, orderer: { topology } } = context;
  if (!peers.lagsAnywhere) return null;
  if ((args[route.options] as ReadOptions | undefined)?.consistency === "local") return null;
  if (subject === "kv") {
    // Only the prefix of `add` may be empty.
    const key = args[0] === "" ? "" : parseKey(args[0] as Key, limits.keyBytesMax);
    const parts = partitionsOf(topology).within(key, `${key}\0`, false);
    return parts.some(({ group }) => peers.lags(group)) ? [parts[0]!.group] : null;
  }
  const catalog = hasLeftFirstGroup(context) ? undefined : context.replicas.firstGroup;
  const home = subject === "logs" ? catalog : knownLog(context, subject.log)?.home ?? catalog;
  return home !== undefined && peers.lags(home) ? groupsReaching(topology, home) : null;
}

/** Null if this node does not know the group yet, or any more. */
function groupsOf({ orderer }: Context, subject: Subject, { facts }: CarillonError): GroupId[] | null {
  const group = orderer.topology.groups.find(({ name }) => name === facts["group"]);
  if (group === undefined) return null;
  return typeof subject === "string" ? [group.id] : groupsReaching(orderer.topology, group.id);
}

/** The arguments as plain data. */
function portable({ cbor, limits }: Context, route: Route, args: readonly unknown[]): unknown[] {
  const content = (value: Value): unknown => parseValue(value, cbor, limits);
  const { signal: _, ifEntry, ...options } = args[route.options] as Options | undefined ?? {};
  return [
    ...Array.from({ length: route.options }, (_, index) => {
      const arg = args[index];
      return index !== route.value ? arg : Array.isArray(arg) ? arg.map(content) : content(arg as Value);
    }),
    { ...options, ...ifEntry !== undefined && { ifEntry: ifEntry && { version: ifEntry.version } } },
  ];
}

function describe(subject: Subject, effect: Effect): string {
  const verb = effect === "read" ? "read" : "write";
  return subject === "logs"
    ? "list logs"
    : subject === "kv"
    ? `${verb} this key`
    : `${verb} log "${subject.log}"`;
}
