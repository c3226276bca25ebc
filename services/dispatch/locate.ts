/** Finds where a call runs, from the scope in its operation's record. */
import { CarillonError } from "../../core/errors.ts";
import type { GroupId } from "../../core/ids.ts";
import { groupsReaching, hasGroup, isOpen, spanningGroup } from "../../core/topology.ts";
import type { Key, LogSettings, ReadOptions } from "../api.ts";
import type { Context } from "../call/context.ts";
import { parseGroup, parseGroups } from "../call/group_names.ts";
import { partitionsOf } from "../call/partitions.ts";
import { routeAdd } from "../kv/added.ts";
import { catalogGroup } from "../log/catalog_calls.ts";
import { find, knownLog, withoutConsistency } from "../log/find.ts";
import { defaultGroup } from "../log/placement.ts";
import { parseKey } from "../machines/keys.ts";
import { positionDigits } from "../machines/txn/ranges.ts";
import { logOperations } from "../operations/log.ts";
import { optionsIn } from "../operations/operation.ts";
import { partsOf } from "../txn/ranges.ts";
import { isOnLog } from "../machines/txn/kinds.ts";
import { rangeOf, type Step, stores } from "../txn/steps.ts";
import type { Call } from "./subject.ts";
import { hasCatalog } from "./logs/catalog.ts";
import { checkNames } from "./logs/append.ts";

/** The groups that the serving node must replicate. None if any node can serve the call, or report its error. */
type Groups = readonly GroupId[];

const anywhere: Groups = [];

/**
 * Returns the groups whose replicas serve the call, or null if this node does. `redirect`: the error of the previous
 * attempt, which found that the data is elsewhere.
 */
export function locate(
  context: Context,
  call: Call,
  redirect: CarillonError | null,
): Groups | null | Promise<Groups | null> {
  const named = redirect &&
    context.orderer.topology.groups.find(({ name }) => name === redirect.facts["group"]);
  const groups = groupsOf(context, call, named?.id);
  const unlessServed = (groups: Groups): Groups | null => isServed(context, call, groups) ? null : groups;
  return groups instanceof Promise ? groups.then(unlessServed) : unlessServed(groups);
}

function isServed({ peers, orderer }: Context, call: Call, groups: Groups): boolean {
  if (groups.every((group) => peers.serves(group))) return true;
  if (!groups.every((group) => peers.has(group))) return false;
  const { operation, args } = call;
  // A local read does not wait for the replica, so it does not matter whether that lags.
  if (operation.effect === "read") return optionsIn<ReadOptions>(operation, args)?.consistency === "local";
  // A node with a full disk refuses these itself, whether or not it still follows the group.
  return groups.some((group) => orderer.isLeftBehind(group)) && needsSpace(call);
}

/** Retention deletes only what consumers have finished, so their writes count as freeing space. */
function needsSpace({ operation, args }: Call): boolean {
  if (operation.scope !== "steps") return !operation.deletes && operation.right !== "consume";
  return stores(args[0] as Step[]);
}

/** `named`: where another node has found the data. It may know of a move that this one does not. */
function groupsOf(context: Context, call: Call, named: GroupId | undefined): Groups | Promise<Groups> {
  const { orderer: { topology }, limits: { keyBytesMax, logsMax } } = context;
  const { subject, operation: { scope }, args: [first] } = call;
  switch (scope) {
    case "key":
      return [named ?? partitionsOf(topology).groupOf(parseKey(first as Key, keyBytesMax))];
    case "prefix": {
      const key = parseKey(first as Key, keyBytesMax - positionDigits);
      return [named ?? routeAdd(context, partitionsOf(topology), { key }).group];
    }
    case "log":
      return named === undefined
        ? ofLog(context, call, (subject as { readonly log: string }).log)
        : groupsReaching(topology, named);
    case "catalog":
      return ofCatalog(context, named);
    case "logs":
      checkNames(first as string[], logsMax);
      return hasCatalog(context) ? ofAppend(context, call, first as string[]) : ofCatalog(context, named);
    case "groups": {
      const carrier = spanningGroup(topology, parseGroups(context, first as string[]).map(({ id }) => id));
      return carrier === null ? anywhere : [carrier.id];
    }
    case "steps": {
      const steps = first as Step[];
      const needsCatalog = steps.some(isOnLog);
      if (needsCatalog && !hasCatalog(context)) return ofCatalog(context, named);
      // Only an attempt shows on which side of a boundary an add belongs.
      const isFound = named !== undefined && !needsCatalog && steps.some(({ kind }) => kind === "add");
      return isFound ? [named] : ofSteps(context, call, steps);
    }
    default:
      return anywhere;
  }
}

function ofCatalog(context: Context, named?: GroupId): Groups {
  const group = named ?? catalogGroup(context);
  return group === undefined ? anywhere : groupsReaching(context.orderer.topology, group);
}

/** The replicas of a log merge the groups that span its own. */
function ofLog(context: Context, { operation, args }: Call, name: string): Groups | Promise<Groups> {
  const { topology } = context.orderer;
  if (!hasCatalog(context)) return ofCatalog(context);
  const known = knownLog(context, name)?.home;
  if (known !== undefined && hasGroup(topology, known) && isOpen(topology, known)) {
    return groupsReaching(topology, known);
  }
  // A lookup would wait until this node's catalog has caught up.
  const catalog = catalogGroup(context);
  if (catalog !== undefined && context.peers.lags(catalog)) return ofCatalog(context);
  const options = optionsIn<ReadOptions & LogSettings>(operation, args);
  if (operation === logOperations.create) {
    const home = options?.group === undefined
      ? defaultGroup(context, name)
      : parseGroup(context, options.group).id;
    return groupsReaching(topology, home);
  }
  return find(context, name, operation.effect === "read" ? options : withoutConsistency(options)).then(
    ({ home }) => groupsReaching(topology, home),
    (error: unknown) => {
      // What a missing log means depends on the operation.
      if (error instanceof CarillonError && error.code === "not-found") return anywhere;
      throw error;
    },
  );
}

/** Any node can order a command in several groups. One that a single group orders runs at its replicas, and is not parked. */
async function ofAppend(context: Context, call: Call, names: readonly string[]): Promise<Groups> {
  const { topology } = context.orderer;
  const homes = await homesOf(context, call, names);
  if (spanningGroup(topology, homes) === null) return anywhere;
  return [...new Set(homes.flatMap((home) => groupsReaching(topology, home)))];
}

function ofSteps(context: Context, call: Call, steps: readonly Step[]): Groups | Promise<Groups> {
  const partitions = partitionsOf(context.orderer.topology);
  const logs: string[] = [];
  const groups: GroupId[] = [];
  for (const step of steps) {
    if (isOnLog(step)) logs.push(step.key);
    else if (step.kind === "multicast") groups.push(...parseGroups(context, step.groups).map(({ id }) => id));
    else if (step.kind === "add") groups.push(routeAdd(context, partitions, step).group);
    else if (!("to" in step) && step.kind !== "list") groups.push(partitions.groupOf(step.key));
    else for (const { group } of partsOf(partitions, rangeOf(step))) groups.push(group);
  }
  const ifOne = (all: Groups): Groups => all.every((group) => group === all[0]) ? all.slice(0, 1) : anywhere;
  return logs.length === 0
    ? ifOne(groups)
    : homesOf(context, call, logs).then((homes) => ifOne([...groups, ...homes]));
}

/** Throws `not-found`. */
function homesOf(context: Context, { operation, args }: Call, names: readonly string[]): Promise<GroupId[]> {
  const options = withoutConsistency(optionsIn(operation, args));
  return Promise.all(names.map(async (name) => (await find(context, name, options)).home));
}
