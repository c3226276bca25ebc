/** What the cluster tells a restore: which backup it needs, what it has lost, and whether it has been in use. */
import { CarillonError } from "../../../core/errors.ts";
import { formatPosition, parsePosition, start } from "../../../core/position.ts";
import { extended } from "../../../core/reasons.ts";
import type { ClusterStatus } from "../../../services/api.ts";
import { counterKey } from "../../../services/machines/kv/etcd_layout.ts";
import type { CarillonWithAdmin, ClusterConfig } from "../../admin/api.ts";
import type { Head } from "../../backups/file/content.ts";
import { retriesOn } from "../../backups/restore/retry.ts";
import type { Wanted } from "../../backups/stored/choice.ts";
import { parseName } from "../../backups/stored/layout.ts";
import { quoted } from "../../cluster/document/refusals.ts";
import { areSiblings, regionOfGroup } from "../../cluster/regions/owner.ts";
import type { Call } from "../command.ts";
import { timeoutOf } from "../connect.ts";

export interface Target {
  readonly status: ClusterStatus;
  /** Undefined if the token may not read it. */
  readonly config: ClusterConfig | undefined;
  /** The backup for which all that is restored is closed to applications. */
  readonly awaited: string | undefined;
  /** Those of the restored groups that are closed, or were given up and never restored. */
  readonly lost: readonly string[];
  /** All groups that were given up and never restored. */
  readonly givenUp: readonly string[];
}

const sampledKeys = 1_000;

export async function targetOf(call: Call, carillon: CarillonWithAdmin): Promise<Target> {
  const status = await carillon.status(timeoutOf(call));
  const config = await carillon.admin.config(timeoutOf(call)).catch(ifRefused);
  const { restoring } = config ?? status;
  const group = call.text("group");
  const givenUp =
    status.backup?.losses.filter(({ cause, isRestored }) => cause === "give-up" && !isRestored).map((
      { group },
    ) => group) ?? [];
  const lost = new Set([...restoring?.groups ?? [], ...givenUp]);
  return {
    status,
    config,
    givenUp,
    awaited: restoring?.groups
      ? config?.groups.find(({ name }) => name === group)?.restoring
      : restoring?.backup,
    lost: status.groups.map(({ name }) => name).filter((name) => lost.has(name) && name === (group ?? name)),
  };
}

export function wantedBy(call: Call, target: Target): Wanted {
  const { status, config, awaited } = target;
  const group = call.text("group");
  const { series, losses } = status.backup ?? {};
  const common = { cluster: status.cluster, ...awaited && parseName(awaited) && { awaited } };
  if (group === undefined) {
    return { ...common, targetSeries: series, mayBeCopy: series === undefined && !recordsLoss(target) };
  }
  return {
    ...common,
    series,
    restoredFrom: config?.restoredFrom,
    groups: [group],
    region: regionOfGroup(config, group)?.name,
    losses,
  };
}

export function recordsLoss({ awaited, lost, config }: Target): boolean {
  return awaited !== undefined || lost.length > 0 || config?.restoredFrom !== undefined;
}

/**
 * Whether the cluster has the name and the nodes of the one that made the backup. Unrelated clusters often share the default
 * name, and nodes such as n1, so that name counts only with nodes in several regions.
 */
export function hasIdentityOf({ config }: Target, { layout }: Head): boolean {
  if (config === undefined || layout?.cluster !== config.cluster) return false;
  const { cluster, nodes } = config;
  if (cluster === "carillon" && new Set(nodes.map(({ region }) => region)).size < 2) return false;
  return nodes.every(({ name, region }) =>
    layout.nodes.some((one) => one.name === name && one.region === region)
  );
}

/**
 * Whether the cluster had data when the backup was made. If not, its data may be only the writes of an application that
 * kept running, or half of a restore. False if in doubt.
 */
export async function predates(
  call: Call,
  { kv }: CarillonWithAdmin,
  { config }: Target,
  head: Head,
): Promise<boolean> {
  if (config !== undefined && config.version < (head.layout?.version ?? 0)) return false;
  const hadData = async (at?: string): Promise<boolean> => {
    const { entries, position } = await kv.scan({
      limit: sampledKeys,
      keysOnly: true,
      ...at && { at },
      ...timeoutOf(call),
    });
    return position >= head.position &&
      entries.some(({ key, version }) => key !== counterKey && version <= head.position);
  };
  const { major } = parsePosition(head.position) ?? start;
  try {
    return await hadData() || await hadData(formatPosition({ major, group: 0xffff, minor: 0xff }));
  } catch (error) {
    if (!(error instanceof CarillonError) || error.code === "cancelled") throw error;
    return false;
  }
}

/** Opens what was closed and is now restored, and records that lost groups are back. */
export async function finishRestore(
  call: Call,
  { admin }: CarillonWithAdmin,
  target: Target,
  head: Head,
): Promise<void> {
  const { config, lost, givenUp } = target;
  const { restoring } = config ?? target.status;
  const isWhole = restoring !== undefined && restoring.groups === undefined;
  if (call.text("prefix") !== undefined || isWhole && call.text("group") !== undefined) {
    if (restoring === undefined) return;
    return await call.output.note(
      "! The data stays closed to applications. When all of it is back, run: carillon backup open",
    );
  }
  const idIn = (layout: Head["layout"], group: string): number | undefined =>
    layout?.groups.find(({ name }) => name === group)?.id;
  const isClosed = (name: string): boolean => restoring?.groups?.includes(name) === true;
  const groups = lost.filter((name) => {
    const isNamed = name === call.text("group");
    if (head.missing?.groups.includes(name) || !isNamed && !head.groups.includes(name)) return false;
    // A backup of the group's successor does not undo the loss.
    return isNamed && isClosed(name) || !givenUp.includes(name) ||
      idIn(head.layout, name) !== idIn(config, name);
  });
  for (const name of lost.filter((name) => isClosed(name) && !groups.includes(name))) {
    await call.output.note(
      `! Group ${name} stays closed, because this backup lacks its data. Restore it with --group ${
        quoted(name)
      }`,
    );
  }
  const named = call.text("group");
  const waiting = [...new Set([...restoring?.groups ?? [], ...givenUp])]
    .filter((name) => named !== undefined && name !== named && areSiblings(config ?? {}, named, name));
  for (const name of waiting) {
    await call.output.note(
      `! Shard ${name} of this region was lost too. Restore it with --group ${quoted(name)}`,
    );
  }
  if (!isWhole && groups.length === 0) return;
  const [opened, isDry] = [groups.filter(isClosed), call.on("dry-run")];
  const finish = (): Promise<unknown> =>
    admin.finishRestore({ ...timeoutOf(call), ...!isWhole && { groups } });
  try {
    if (!isDry) await retriesOn(call.runtime)(finish);
  } catch (error) {
    if (!(error instanceof CarillonError)) throw error;
    const command = `carillon backup open${isWhole ? "" : ` --group ${quoted(groups.join())}`}`;
    if (!isWhole && opened.length === 0) {
      return await call.output.note(
        `! The cluster has not recorded the restore (${error.message}); try: ${command}`,
      );
    }
    throw extended(error, { remark: "; the backup is restored, but may still be closed", next: command }, {
      outcome: "applied",
    });
  }
  for (const what of isWhole ? ["the cluster"] : opened.map((name) => `group ${name}`)) {
    await call.output.note(`${isDry ? "would open" : "opened"} ${what} to applications`);
  }
}

function ifRefused(error: unknown): undefined {
  const isRefusal = error instanceof CarillonError &&
    ["bad-request", "forbidden", "config"].includes(error.code);
  if (!isRefusal) throw error;
}
