/** What `--group` and `--prefix` select. The rest of the backup would bring back what has been deleted elsewhere since. */
import { normalized, overlapsAny, rangeAt } from "../../../core/key_ranges.ts";
import { errorFrom } from "../../../core/reasons.ts";
import type { KeyRange } from "../../../core/topology.ts";
import type { Missing, MissingKeys } from "../../../services/backup/missing.ts";
import { lacksSeparator, refuseNeighbours } from "../../../services/call/arguments/neighbours.ts";
import { RangeSet } from "../../../services/machines/sorted_ranges.ts";
import { binaryString } from "../../../services/memory/bytes.ts";
import type { CarillonWithAdmin, ClusterConfig } from "../../admin/api.ts";
import type { SavedLog } from "../../backups/file/content.ts";
import type { Joined } from "../../backups/restore/parts.ts";
import { some } from "../../backups/restore/plan.ts";
import type { Selection } from "../../backups/restore/restore.ts";
import { shardsOfLogs } from "../../backups/restore/shards.ts";
import { prefixRange } from "../../cluster/document/prefixes.ts";
import { binaryRange } from "../../cluster/document/ranges.ts";
import { quoted } from "../../cluster/document/refusals.ts";
import { areSiblings, regionOfGroup } from "../../cluster/regions/owner.ts";
import { count } from "../../util/units.ts";
import type { Call } from "../command.ts";
import { timeoutOf } from "../connect.ts";

export interface Selected extends Selection {
  readonly ranges: readonly KeyRange[];
  /** What the backup lacks of it. */
  readonly missing: Missing | undefined;
  /** Why `hasLog` has rejected logs that need a restore, by name. */
  readonly problems: ReadonlyMap<string, string>;
}

/** A selection as JSON. A dry run tells it to the sender of a joined file. */
export interface Needed {
  readonly ranges: readonly KeyRange[];
  readonly logs: readonly string[];
}

export function neededOf({ ranges, hasLog }: Selected, { logs = [] }: Joined): Needed {
  return { ranges, logs: logs.filter(hasLog).map(({ name }) => name) };
}

export function selectionOf({ ranges, logs }: Needed): Selection {
  const names = new Set(logs);
  return { ...within(ranges), hasLog: ({ name }) => names.has(name) };
}

/** Undefined for the whole backup. */
export async function selection(
  call: Call,
  carillon: CarillonWithAdmin,
  backup: Joined,
): Promise<Selected | undefined> {
  const [group, prefix] = [call.text("group"), call.text("prefix")];
  if (group !== undefined) return await ofGroup(call, carillon, backup, group);
  if (prefix === undefined) return undefined;
  if (
    !call.on("insist") && lacksSeparator(prefix) && await selectsData(backup, neighboursOf(prefix)) !== false
  ) {
    refuseNeighbours("restore these keys", { prefix }, undefined, "add --insist");
  }
  return {
    ...within([prefixRange(prefix)]),
    hasLog: ({ name }) => name.startsWith(prefix),
    missing: backup.head.missing,
    problems: new Map(),
  };
}

/** What continues the prefix's last name, as `tenant/42/` does for `tenant/4`. The name of one key or log may have none. */
function neighboursOf(prefix: string): Selection {
  const start = binaryRange(prefixRange(prefix)).from;
  const continues = (name: string): boolean =>
    name.startsWith(start) && /[^/:]/.test(name.charAt(start.length)) && name !== `${start}-failed`;
  return { hasKey: (key) => continues(binaryString(key)), hasLog: ({ name }) => continues(name) };
}

/** Undefined if only the restore itself can tell. */
export async function selectsData(backup: Joined, only: Selection | undefined): Promise<boolean | undefined> {
  if (only === undefined) return backup.head.keys + backup.head.logs > 0;
  if (backup.logs?.some(only.hasLog)) return true;
  if (backup.isReadOnce) return undefined;
  for await (const { kind, content } of backup.sections()) {
    if (kind === "keys" && content.some(({ key }) => only.hasKey(key))) return true;
  }
  return false;
}

/** A mistyped prefix, or a backup from after the loss, must not look like restored data. */
export function refuseNothing(call: Call): never {
  const [group, prefix] = [call.text("group"), call.text("prefix")];
  if (prefix !== undefined) {
    const hint = prefix.endsWith("*") ? ' (a prefix takes no "*")' : "";
    throw errorFrom("bad-request", {
      action: `restore the prefix ${JSON.stringify(prefix)}`,
      text: `the backup has no key or log with it${hint}`,
      remark: "; nothing was written",
    });
  }
  const what = group === undefined
    ? "this backup: it has no key or log"
    : `group ${group}: the backup has none of its keys or logs`;
  throw errorFrom("not-found", {
    text: `Cannot restore ${what}`,
    remark: "; nothing was written. If it was made after the loss, use an earlier file or --backup",
  }, { facts: { isEmpty: true } });
}

async function ofGroup(
  call: Call,
  carillon: CarillonWithAdmin,
  backup: Joined,
  group: string,
): Promise<Selected> {
  const config = await carillon.admin.config(timeoutOf(call));
  const { groups } = config;
  const owner = groups.find(({ name }) => name === group);
  if (owner === undefined) {
    const names = groups.map(({ name }) => name).join(", ");
    throw errorFrom("bad-request", {
      action: `restore group ${JSON.stringify(group)}`,
      text: `the groups are ${names}`,
      remark: "; nothing was written",
    });
  }
  const keys = normalized(owner.keys);
  // A local list does not fail while another group is down.
  const listed = await carillon.logs({ consistency: "local", ...timeoutOf(call) });
  const present = new Map(listed.map((log) => [log.name, log]));
  const savedKeys = new Map(backup.head.layout?.groups.map(({ name, keys }) => [name, normalized(keys)]));
  const covers = (ranges: readonly KeyRange[], name: string): boolean => rangeAt(ranges, name) !== undefined;
  const shardOf = shardsOfLogs(config);
  const region = regionOfGroup(config, group);
  /** For a log that the cluster lacks: whether the balancer has decided that it is this shard's. Undefined if it has not. */
  const isOfShard = (name: string, was: string): boolean | undefined => {
    if (
      region?.policy?.shards === undefined || regionOfGroup(backup.head.layout, was)?.name !== region.name
    ) return;
    const shard = shardOf(name, group) ?? "";
    if (shard !== group && awaitsRestore(config, shard)) return false;
    // Any shard may have received the logs of one that was removed.
    return shard === group || !areSiblings(config, group, was) || undefined;
  };
  const problems = new Map<string, string>();
  const hasLog: Selection["hasLog"] = ({ name, group: was, next = 0 }) => {
    const now = present.get(name);
    // The move of a prefix takes its logs along.
    if (now === undefined) {
      return isOfShard(name, was) ??
        (was === group || covers(keys, name) && covers(savedKeys.get(was) ?? [], name));
    }
    if (now.group === group) return true;
    // A log that has moved away has all its records. A shorter one was created after the loss.
    if (was !== group || !(now.next < next)) return false;
    if (groups.some(({ name, restoring }) => name === now.group && restoring)) return false;
    if (call.text("layout") === "keep") return true;
    problems.set(
      name,
      `Cannot restore log "${name}": it has been created again in group ${now.group}; delete it, and restore again`,
    );
    return false;
  };
  // The restore of another shard of the region brings these back.
  const isLeftFor = ({ name, group: was }: Pick<SavedLog, "name" | "group">): boolean => {
    const shard = shardOf(name, group) ?? was;
    return shard !== group && areSiblings(config, group, shard) && awaitsRestore(config, shard);
  };
  const others = backup.logs?.filter((log) => !hasLog(log) && !problems.has(log.name) && !isLeftFor(log)) ??
    [];
  const moved = others.filter((log) => log.group === group).map(({ name }) => name);
  if (moved.length > 0) {
    await call.output.note(
      `! Skipping ${count(moved.length, "log")} that other groups have now: ${some(moved)}`,
    );
  }
  const absent = others.map(({ name }) => name).filter((name) => !present.has(name));
  if (absent.length > 0) {
    await call.output.note(
      `! Skipping ${
        count(absent.length, "log")
      } that the backup has in other groups, and the cluster does not list: ` +
        `${some(absent)}. If one had moved to group ${group}, create it there and repeat the restore; ` +
        `try: carillon log create ${quoted(absent[0]!)} --group ${quoted(group)}`,
    );
  }
  const { missing } = backup.head;
  const isAffected = missing !== undefined &&
    (missing.groups.includes(group) || lacksSome(missing, keys, hasLog));
  return { ...within(keys), hasLog, missing: isAffected ? missing : undefined, problems };
}

export function isUnrestored({ lostGroups = [] }: ClusterConfig, group: string): boolean {
  const last = lostGroups.findLast(({ name }) => name === group);
  return last !== undefined && last.isRestored !== true;
}

export function awaitsRestore(config: ClusterConfig, group: string): boolean {
  return isUnrestored(config, group) || config.restoring?.groups?.includes(group) === true;
}

export function lacksSome(
  { keys, logs, undecided }: Missing,
  ranges: readonly KeyRange[],
  hasLog: Selection["hasLog"],
): boolean {
  // A bound that is not text counts as open.
  const touches = ({ start, end }: Omit<MissingKeys, "group">): boolean =>
    overlapsAny(ranges, { from: "key" in start ? start.key : "", to: end && "key" in end ? end.key : null });
  const single = undecided?.keys.map((start) => ({
    start,
    ..."key" in start && { end: { key: `${start.key}\0` } },
  }));
  return [...keys, ...undecided?.ranges ?? [], ...single ?? []].some(touches) ||
    [...logs, ...undecided?.logs ?? []].some(hasLog);
}

function within(ranges: readonly KeyRange[]): Pick<Selected, "ranges" | "hasKey"> {
  const binary = new RangeSet(ranges.map(binaryRange));
  return { ranges, hasKey: (key) => binary.has(binaryString(key)) };
}
