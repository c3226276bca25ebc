/** An intent describes a call before it runs. Authorization and admission see nothing else of it. */
import type { EraseOptions, Key } from "../../services/api.ts";
import { parseErasureId } from "../../services/erasure/id.ts";
import { type KeyRange, parseBound, parseRange } from "../../services/machines/keys.ts";
import { kvOperations } from "../../services/operations/kv.ts";
import { logOperations } from "../../services/operations/log.ts";
import { type KeyRight, type Operation, optionsIn } from "../../services/operations/operation.ts";
import { tenantOperations } from "../../services/operations/tenants.ts";
import { rangeOf, type Step, stores } from "../../services/txn/steps.ts";
import type { LogRight, Need } from "./needs.ts";

export interface Intent {
  readonly needs: readonly Need[];
  readonly kind: CallKind;
  /** The call may wait for a long time without doing work, so it counts towards the limit of streams. */
  readonly waits?: boolean;
  readonly isWatch?: boolean;
  /** See `Operation.isRenewal`. */
  readonly isRenewal?: boolean;
}

/**
 * - `monitor`: exempt from admission control, so that operators can inspect an overloaded node.
 * - `write`: refused while the node is draining.
 * - `cleanup`: a write that stores nothing, which the sample of keys counts as a deletion.
 */
export type CallKind = "monitor" | "read" | "write" | "cleanup";

/** The services enforce the length of keys. */
const anyLength = { keyBytesMax: Infinity };

export function isWrite(kind: CallKind): boolean {
  return kind === "write" || kind === "cleanup";
}

/** The intent of a data operation. `log`: the log whose method is called, if any. */
export function intentOf(operation: Operation, args: readonly unknown[], log: string): Intent {
  const { effect, deletes, options } = operation;
  const storesNothing = operation.scope === "steps" ? !stores(args[0] as Step[]) : deletes;
  return {
    needs: needsOf(operation, args, log),
    kind: effect === "read" ? "read" : storesNothing ? "cleanup" : "write",
    waits: operation.waits === true || "waitMs" in options &&
        (effect === "ongoing" || Boolean(optionsIn<{ waitMs?: number }>(operation, args)?.waitMs)),
    isWatch: operation === kvOperations.watch,
    isRenewal: operation.isRenewal === true,
  };
}

/** `args` may lack the values, which a route has not read yet. */
export function needsOf(operation: Operation, args: readonly unknown[], log = ""): readonly Need[] {
  const { scope, right } = operation;
  const [first] = args;
  switch (scope) {
    case "key": {
      const from = parseBound(first as Key, Infinity);
      return [{ resource: "keys", right: right as "read" | "write", from, to: `${from}\0` }];
    }
    case "prefix":
      return [keysNeed(parseRange({ prefix: first as Key }, anyLength), right === "write")];
    case "log": {
      // The default dead-letter log is covered by `consume`.
      const failures = failuresIn(operation, args);
      const own = logNeed(log, right as LogRight);
      if (operation === logOperations.schedule || operation === logOperations.restoreJobs) {
        return [own, logNeed(log, "append")];
      }
      return failures === undefined ? [own] : [own, logNeed(failures, "append")];
    }
    case "logs":
      return (first as string[]).map((name) => logNeed(name, right as LogRight));
    case "catalog":
      return [{ resource: "catalog", right: "read" }];
    case "groups":
      return (first as string[]).map((name) => ({
        resource: "group",
        right: right as "send" | "listen",
        name,
      }));
    case "steps":
      return (first as Step[]).flatMap(stepNeed);
    case "erasure": {
      const { from, to } = parseErasureId(first as string);
      return [{ resource: "keys", right: right as KeyRight, from, to }];
    }
    default: {
      const { from, to } = parseRange(scope(...args), anyLength);
      const own: Need = { resource: "keys", right: right as KeyRight, from, to };
      const unplaces = operation === tenantOperations.erase &&
        optionsIn<EraseOptions>(operation, args)?.unplace;
      return unplaces ? [own, { ...own, right: "place" }] : [own];
    }
  }
}

/** The dead-letter log that the caller names, if any. */
export function failuresIn(operation: Operation, args: readonly unknown[]): string | undefined {
  return "failures" in operation.options
    ? optionsIn<{ readonly failures?: string }>(operation, args)?.failures
    : undefined;
}

export const toObserve: Intent = { needs: [{ resource: "cluster", right: "observe" }], kind: "monitor" };

export const toAdminister: Intent = { needs: [{ resource: "cluster", right: "admin" }], kind: "write" };

/** Any authenticated caller may learn what it is. */
export const toIdentify: Intent = { needs: [], kind: "monitor" };

export const toInspectAccess: Intent = { ...toAdminister, kind: "read" };

/** A caller that overloads the node must not be able to delay its own revocation. */
export const toRevoke: Intent = { ...toAdminister, kind: "monitor" };

export const toBackUp: Intent = { ...toAdminister, kind: "read" };

/** `log`: only this one. Its backup takes as many resources as its group's, so a reader of the log may not make one. */
export function toSave(log: string | undefined): Intent {
  return log === undefined
    ? toBackUp
    : { needs: [logNeed(log, "read"), logNeed(log, "manage")], kind: "read" };
}

/** Commands show the keys and logs of all callers. */
export const toReadCommands: Intent = { ...toAdminister, kind: "read" };

export function toReadRanges(ranges: readonly KeyRange[]): Intent {
  return { needs: ranges.map((range) => keysNeed(range, false)), kind: "read" };
}

function stepNeed(step: Step): Need | Need[] {
  const { kind, key } = step;
  switch (kind) {
    case "check":
    case "value":
    case "get":
    case "list":
    case "unchanged":
      return keysNeed(rangeOf(step), false);
    case "etcd":
      return keysNeed(rangeOf(step), step.action.name !== "compare");
    case "put":
    case "delete":
    case "number":
    case "update":
    case "add":
    case "erase":
      return keysNeed(rangeOf(step), true);
    case "append":
    case "enqueue":
    case "cancel":
      return logNeed(key, "append");
    case "done":
      return logNeed(key, "consume");
    case "multicast":
      return step.groups.map((name) => ({ resource: "group", right: "send", name }));
  }
}

function keysNeed({ from, to }: KeyRange, writes: boolean): Need {
  return { resource: "keys", right: writes ? "write" : "read", from, to };
}

function logNeed(name: string, right: LogRight): Need {
  return { resource: "log", right, name };
}
