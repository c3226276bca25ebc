/** An intent describes a call before it runs. Authorization and admission see nothing else of it. */
import type { Key, WatchRange } from "../../services/api.ts";
import { type KeyRange, parseBound, parseRange } from "../../services/machines/keys.ts";
import { type Operation, optionsIn } from "../../services/operations/operation.ts";
import { rangeOf, type Step } from "../../services/txn/steps.ts";
import type { LogRight, Need } from "./needs.ts";

export interface Intent {
  readonly needs: readonly Need[];
  readonly kind: CallKind;
  /** The call may wait for a long time without doing work, so it counts towards the limit of streams. */
  readonly waits?: boolean;
}

/**
 * - `monitor`: exempt from admission control, so that operators can inspect an overloaded node.
 * - `write`: refused while the node is draining.
 * - `cleanup`: a write that stores nothing, and is left out of the samples of writes.
 */
export type CallKind = "monitor" | "read" | "write" | "cleanup";

/** The services enforce the length of keys. */
const anyLength = { keyBytesMax: Infinity };

export function isWrite(kind: CallKind): boolean {
  return kind === "write" || kind === "cleanup";
}

/** The intent of a data operation. `log`: the log whose method is called, if any. */
export function intentOf(operation: Operation, log: string, args: readonly unknown[]): Intent {
  const { effect, deletes, options } = operation;
  const storesNothing = operation.scope === "steps" ? !(args[0] as Step[]).some(stores) : deletes;
  return {
    needs: needsOf(operation, log, args),
    kind: effect === "read" ? "read" : storesNothing ? "cleanup" : "write",
    waits: "waitMs" in options &&
      (effect === "ongoing" || Boolean(optionsIn<{ waitMs?: number }>(operation, args)?.waitMs)),
  };
}

export function needsOf(operation: Operation, log: string, args: readonly unknown[]): readonly Need[] {
  const { scope, right } = operation;
  const onKeys = right as "read" | "write";
  switch (scope) {
    case "key":
      return onKey(args[0] as Key, onKeys);
    case "prefix":
      return onRange({ prefix: args[0] as Key }, onKeys);
    case "log":
      if (right !== "consume") return onLogs([log], right as LogRight);
      if (!("failures" in operation.options)) return onQueue(log);
      return onQueue(log, optionsIn<{ failures?: string }>(operation, args)?.failures);
    case "logs":
      return onLogs(args[0] as string[], right as LogRight);
    case "catalog":
      return [{ resource: "catalog", right: "read" }];
    case "groups":
      return onGroups(args[0] as string[], right as "send" | "listen");
    case "steps":
      return (args[0] as Step[]).map(stepNeed);
    default:
      return onRange(scope(...args), onKeys);
  }
}

export function onKey(key: Key, right: "read" | "write"): Need[] {
  const from = parseBound(key, Infinity);
  return [{ resource: "keys", right, from, to: `${from}\0` }];
}

/** The keys that match all given bounds; every key if there is none. */
export function onRange(bounds: WatchRange, right: "read" | "write"): Need[] {
  return [keysNeed(parseRange(bounds, anyLength), right === "write")];
}

export function onLogs(names: readonly string[], right: LogRight): Need[] {
  return names.map((name) => ({ resource: "log", right, name }));
}

/** `failures`: a dead-letter log that the caller names. The default one is covered by `consume`. */
export function onQueue(log: string, failures?: string): Need[] {
  return [...onLogs([log], "consume"), ...onLogs(failures === undefined ? [] : [failures], "append")];
}

export function onGroups(names: readonly string[], right: "send" | "listen"): Need[] {
  return names.map((name) => ({ resource: "group", right, name }));
}

export const toObserve: Intent = { needs: [{ resource: "cluster", right: "observe" }], kind: "monitor" };

export const toAdminister: Intent = { needs: [{ resource: "cluster", right: "admin" }], kind: "write" };

/** Any authenticated caller may learn what it is. */
export const toIdentify: Intent = { needs: [], kind: "monitor" };

export const toInspectAccess: Intent = { ...toAdminister, kind: "read" };

/** A caller that overloads the node must not be able to delay its own revocation. */
export const toRevoke: Intent = { ...toAdminister, kind: "monitor" };

export const toBackUp: Intent = { ...toAdminister, kind: "read" };

/** Commands show the keys and logs of all callers. */
export const toReadCommands: Intent = { ...toAdminister, kind: "read" };

export function toReadRanges(ranges: readonly KeyRange[]): Intent {
  return { needs: ranges.map((range) => keysNeed(range, false)), kind: "read" };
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

function stores({ kind }: Step): boolean {
  return kind === "put" || kind === "add" || kind === "number" || kind === "append";
}
