/** An intent describes a call before it runs. Authorization, admission and routing see nothing else of it. */
import type { CallOptions, Key, ReadOptions, WatchRange } from "../../services/api.ts";
import { type KeyRange, parseBound, parseRange, prefixEnd } from "../../services/machines/keys.ts";
import { rangeOf, type Step } from "../../services/txn/steps.ts";
import type { LogRight, Need } from "./needs.ts";

export interface Intent {
  readonly needs: readonly Need[];
  readonly scope: Scope;
  readonly kind: CallKind;
  /** The call may wait for a long time without doing work, so it counts towards the limit of streams. */
  readonly waits?: boolean;
}

/**
 * - `monitor`: exempt from admission control, so that operators can inspect an overloaded node.
 * - `read`: served by another node if this one has fallen behind because its disk is full. `local-read` is not.
 * - `write`: refused while the node is draining.
 * - `cleanup`: a write that frees space, or lets retention do so. With a full disk it is routed like a read.
 */
export type CallKind = "monitor" | "read" | "local-read" | "write" | "cleanup";

/** The data that a call touches. Routing derives the groups from it. */
export type Scope =
  /** None: every node serves the call itself. */
  | { readonly kind: "node" }
  /** `wider`: earlier releases route by this range, and refuse a forwarded request unless they replicate all of it. */
  | { readonly kind: "keys"; readonly range: KeyRange; readonly wider?: KeyRange }
  /** `names`: null for all logs, or everything. In a cluster with older nodes, the serving node needs every group. */
  | { readonly kind: "logs"; readonly names: readonly string[] | null }
  | { readonly kind: "groups"; readonly names: readonly string[] }
  /** `options` limit the time for finding the groups of the logs. */
  | {
    readonly kind: "transaction";
    readonly ranges: readonly KeyRange[];
    readonly logs: readonly string[];
    readonly options: CallOptions | undefined;
  };

const thisNode: Scope = { kind: "node" };
const allLogs: Scope = { kind: "logs", names: null };
/** The services enforce the length of keys. */
const anyLength = { keyBytesMax: Infinity };

export function readKind(options?: ReadOptions): CallKind {
  return options?.consistency === "local" ? "local-read" : "read";
}

export function isWrite(kind: CallKind): boolean {
  return kind === "write" || kind === "cleanup";
}

export function onKey(key: Key, kind: CallKind): Intent {
  const range = oneKey(parseBound(key, Infinity));
  return { needs: [keysNeed(range, isWrite(kind))], scope: { kind: "keys", range }, kind };
}

/** Several keys that are written independently of each other, by one node. */
export function onKeys(keys: readonly Key[], kind: CallKind): Intent {
  const binaries = keys.map((key) => parseBound(key, Infinity));
  const [first = ""] = binaries;
  let length = first.length;
  for (const key of binaries) {
    let same = 0;
    while (same < length && key[same] === first[same]) same++;
    length = same;
  }
  return {
    needs: binaries.map((key) => keysNeed(oneKey(key), isWrite(kind))),
    scope: { kind: "keys", range: withPrefix(first.slice(0, length)) },
    kind,
  };
}

/** The keys that match all given bounds; every key if there is none. */
export function onRange(bounds: WatchRange, kind: CallKind): Intent {
  const range = parseRange(bounds, anyLength);
  const wider = bounds.key === undefined ? withPrefix(parseBound(bounds.prefix ?? "", Infinity)) : range;
  return { needs: [keysNeed(range, isWrite(kind))], scope: { kind: "keys", range, wider }, kind };
}

/** This node asks the groups of the ranges itself. */
export function toReadRanges(ranges: readonly KeyRange[]): Intent {
  return { needs: ranges.map((range) => keysNeed(range, false)), scope: thisNode, kind: "read" };
}

export function onLogs(names: readonly string[], right: LogRight, kind: CallKind): Intent {
  return {
    needs: names.map((name) => ({ resource: "log", right, name })),
    scope: { kind: "logs", names },
    kind,
  };
}

/** `failures`: a dead-letter log that the caller names. The default one is covered by `consume`. */
export function onQueue(log: string, failures?: string): Intent {
  const needs: Need[] = [{ resource: "log", right: "consume", name: log }];
  if (failures !== undefined) needs.push({ resource: "log", right: "append", name: failures });
  return { needs, scope: { kind: "logs", names: [log] }, kind: "cleanup" };
}

export function onCatalog(kind: CallKind): Intent {
  return { needs: [{ resource: "catalog", right: "read" }], scope: allLogs, kind };
}

export function onGroups(names: readonly string[], right: "send" | "listen"): Intent {
  return {
    needs: names.map((name) => ({ resource: "group", right, name })),
    scope: { kind: "groups", names },
    kind: right === "send" ? "write" : "read",
  };
}

export const toObserve: Intent = {
  needs: [{ resource: "cluster", right: "observe" }],
  scope: thisNode,
  kind: "monitor",
};

export const toAdminister: Intent = {
  needs: [{ resource: "cluster", right: "admin" }],
  scope: thisNode,
  kind: "write",
};

/** Any authenticated caller may learn what it is. */
export const toIdentify: Intent = { needs: [], scope: thisNode, kind: "monitor" };

export const toInspectAccess: Intent = { ...toAdminister, kind: "read" };

/** A caller that overloads the node must not be able to delay its own revocation. */
export const toRevoke: Intent = { ...toAdminister, kind: "monitor" };

export const toBackUp: Intent = { needs: toAdminister.needs, scope: allLogs, kind: "read" };

/** Commands show the keys and logs of all callers. */
export function toReadCommands(groups: readonly string[]): Intent {
  return { needs: toAdminister.needs, scope: { kind: "groups", names: groups }, kind: "read" };
}

export function toCommit(steps: readonly Step[], options?: CallOptions): Intent {
  const needs = steps.map(stepNeed);
  const ranges = needs.filter((need) => need.resource === "keys");
  const logs = [...new Set(needs.flatMap((need) => need.resource === "log" ? [need.name] : []))];
  const stores = steps.some(({ kind }) => ["put", "add", "number", "append"].includes(kind));
  return { needs, scope: { kind: "transaction", ranges, logs, options }, kind: stores ? "write" : "cleanup" };
}

function stepNeed(step: Step): Need {
  const { kind, key } = step;
  switch (kind) {
    case "check":
    case "value":
    case "get":
    case "list":
    case "unchanged":
      return keysNeed(rangeOf(step), false);
    case "put":
    case "delete":
    case "number":
    case "add":
    case "erase":
      return keysNeed(rangeOf(step), true);
    case "append":
      return { resource: "log", right: "append", name: key };
  }
}

function keysNeed({ from, to }: KeyRange, writes: boolean): Need {
  return { resource: "keys", right: writes ? "write" : "read", from, to };
}

function oneKey(binary: string): KeyRange {
  return { from: binary, to: `${binary}\0` };
}

function withPrefix(binary: string): KeyRange {
  return { from: binary, to: prefixEnd(binary) };
}
