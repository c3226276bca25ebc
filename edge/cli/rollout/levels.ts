/** The command level in a rollout: refuses a release that is too old for it, holds it during an upgrade, and lets it rise. */
import { CarillonError } from "../../../core/errors.ts";
import { errorFrom } from "../../../core/reasons.ts";
import { baseLevel, currentLevel } from "../../../services/call/levels/command_levels.ts";
import { holdMarker } from "../../node/disk/markers.ts";
import type { DeployNode } from "../deploy/platform.ts";
import { dataPath } from "../deploy/systemd.ts";
import { shareClusterId } from "./cluster_id.ts";
import { allOf } from "./lock.ts";
import { levelOfVersion, type Release } from "../deploy/release.ts";
import { type Rollout, rolloutLine } from "./rollout.ts";
import { isUnreachable, statusesIn, type Survey, troubleOf } from "./survey.ts";
import { complaintOf } from "./workspace.ts";

/** Throws if the directory's release could not run in this cluster. Returns null if the release is unknown. */
export async function checkRelease(rollout: Rollout, found: Survey): Promise<Release | null> {
  const [node] = [...found.responding, ...installed(rollout, found)];
  if (node === undefined) return null;
  const release = await releaseOf(rollout, node);
  if (release === null) return null;
  const stored = await storedLevels(rollout, found);
  const level = highest(stored, found);
  if (release.level > baseLevel && level <= baseLevel) refuseEarlierNodes(stored, found, release);
  if (release.level >= Math.max(level, baseLevel)) return release;
  throw errorFrom("config", {
    action: `install ${release.name}`,
    text: `it is too old. It supports command level ${release.level}, ` +
      `and this ${
        release.level < level ? `cluster needs level ${level}` : `rollout needs level ${baseLevel}`
      }`,
    remark: `. Nothing was changed. ${
      release.level < level
        ? "Put back the release that the nodes run, or a later one"
        : "Run this command with the executable of that release"
    }`,
  });
}

/** Names the releases before the first restart, and says whether there is a way back. */
export function announceRelease(
  rollout: Rollout,
  found: Survey,
  release: Release | null,
  holds: boolean,
): void {
  if (release === null) return;
  const statuses = statusesIn(found);
  const others = statuses.map(({ version }) => version).filter((version) =>
    release.version === undefined
      ? (levelOfVersion(version) ?? release.level) !== release.level
      : version !== release.version
  );
  if (others.length === 0) return;
  const target = release.version ?? `${release.name} (command level ${release.level})`;
  rollout.say(`release: ${[...new Set(others)].sort().join(" and ")} → ${target}`);
  if (others.every((version) => (levelOfVersion(version) ?? Infinity) >= release.level)) return;
  rollout.say(
    holds || statuses.some(({ heldLevel }) => heldLevel !== undefined)
      ? `this upgrade can be rolled back until you run: ${rolloutLine(rollout.records, "finish")}`
      : `this upgrade is final once the last node has restarted. To be able to roll back, run instead: ${
        rolloutLine(rollout.records, "up --hold")
      }`,
  );
}

/** A node whose directory is below the base level would refuse every node that is not upgraded yet. */
function refuseEarlierNodes(stored: StoredLevels, found: Survey, release: Release): void {
  const running = statusesIn(found).filter(({ version }) =>
    (levelOfVersion(version) ?? Infinity) <= baseLevel
  );
  const behind = new Set([
    ...running.filter(({ version }) => levelOfVersion(version)! < baseLevel).map(({ node }) => node),
    ...[...stored].filter(([, level]) => level < baseLevel).map(([name]) => name),
  ]);
  if (running.length === 0 || behind.size === 0) return;
  throw errorFrom("config", {
    action: `install ${release.name} node by node`,
    text: `the data of ${[...behind].sort().join(", ")} is below command level ${baseLevel}`,
    remark: ". Nothing was changed. Stop all nodes, and run this command again. To avoid the outage, " +
      "first upgrade all nodes with the executable of 0.5.0, and finish that upgrade",
  });
}

/** What the directory would install; null if that is unknown. `node`: where an image can be tried. */
export async function releaseOf({ records, driver }: Rollout, node: DeployNode): Promise<Release | null> {
  return await records.releaseOf?.(async (image) => await driver.versionOf?.(node, image) ?? null) ?? null;
}

/** Must precede the first start of the new release. Returns the level that is held; null if it would not rise anyway. */
export async function hold(rollout: Rollout, found: Survey, release: Release | null): Promise<number | null> {
  const nodes = installed(rollout, found);
  const level = await levelOf(rollout, found);
  if (nodes.length === 0 || level >= (release?.level ?? currentLevel)) {
    rollout.say(
      `nothing to hold: the cluster ${nodes.length === 0 ? "is new" : `already has command level ${level}`}`,
    );
    return null;
  }
  if (level < baseLevel) {
    throw cannotHold(
      level === 0
        ? "no node reports a command level; start the nodes with their present release first"
        : `the cluster has command level ${level}; first upgrade all nodes to 0.5.0, and finish that upgrade`,
    );
  }
  if (!rollout.begins(`holding command level ${level}`, `hold command level ${level}`)) return null;
  const file = holdMarker.file(level);
  const results = await allOf(
    nodes.map((node) =>
      rollout.driver.exec(
        node,
        `cd ${dataOf(node)} && umask 022 && set -C && { [ -f ${file} ] || : > ${file}; } && sync ${file} .`,
      )
    ),
  );
  const failed = results.findIndex(({ code }) => code !== 0);
  // One node is enough, but it reads the file only when it starts.
  const isSafe = statusesIn(found).some(({ node, heldLevel, version }) =>
    heldLevel === level ||
    levelOfVersion(version) === level && results[nodes.findIndex(({ name }) => name === node)]?.code === 0
  );
  if (failed < 0 || isSafe) return level;
  throw cannotHold(`${nodes[failed]!.name}: ${complaintOf(results[failed]!)}`);
}

/** `wanted`: what `hold` has returned. Throws if the level has risen nevertheless. */
export function reportHold(rollout: Rollout, found: Survey, wanted: number | null): void {
  const statuses = statusesIn(found);
  const risen = statuses.find(({ commandLevel = 0 }) => commandLevel > (wanted ?? Infinity));
  if (risen !== undefined) {
    throw errorFrom("internal", {
      action: "hold the upgrade",
      text: `${risen.node} already has command level ${risen.commandLevel}, so it cannot be rolled back`,
      next: `${rolloutLine(rollout.records, "run")} -- status`,
    });
  }
  const level = statuses.find(({ heldLevel }) => heldLevel !== undefined)?.heldLevel;
  if (level === undefined) return;
  rollout.say(
    `the upgrade is held at command level ${level}; roll back with the earlier release, or run: ${
      rolloutLine(rollout.records, "finish")
    }`,
  );
}

export async function finish(rollout: Rollout, lost: readonly string[]): Promise<void> {
  const members = ({ config }: Survey): readonly DeployNode[] =>
    rollout.records.nodes.filter(({ name }) =>
      !lost.includes(name) &&
      (config?.nodes.some((node) => node.name === name && node.state !== "invited") ?? true)
    );
  const found = await rollout.lookAlone(members);
  const older = statusesIn(found).filter(({ version }) =>
    (levelOfVersion(version) ?? Infinity) < currentLevel
  );
  if (older.length > 0) {
    const names = older.map(({ node }) => node).join(", ");
    throw errorFrom("config", {
      action: "finish the upgrade",
      text: `${names} must be upgraded first`,
      remark: ". Nothing was changed",
      next: rolloutLine(rollout.records, "up --hold"),
    });
  }
  if (!rollout.begins("raising the command level", "raise the command level, which cannot be undone")) return;
  const words = ["upgrade", "finish", ...lost.length > 0 ? ["--lost", lost.join()] : []];
  const { commandLevel } = await rollout.command(words) as { commandLevel: number };
  await rollout.until(`all nodes have command level ${commandLevel}`, async () => {
    const now = await rollout.look(members);
    const late = members(now).find(({ name }) =>
      !statusesIn(now).some((one) => one.node === name && one.commandLevel === commandLevel)
    );
    return late === undefined
      ? null
      : `${late.name} ${troubleOf(now.seen.get(late.name)) ?? "does not have it yet"}`;
  });
  await shareClusterId(rollout, members(found));
  rollout.say(`the upgrade is finished: all nodes have command level ${commandLevel}`);
}

/** By node. It omits those without a readable superblock. */
type StoredLevels = ReadonlyMap<string, number>;

async function storedLevels(rollout: Rollout, found: Survey): Promise<StoredLevels> {
  const stored = await allOf(
    installed(rollout, found).map(async (node) => {
      // The superblock's format is its level + 2. Of its four copies, two must agree.
      const script = `for at in 4 4100 8196 12292; do echo format $(od -An -tu1 -j$at -N1 ${
        dataOf(node)
      }/superblock); done`;
      const formats: string[] =
        (await rollout.driver.exec(node, script)).stdout.match(/(?<=^format )\d+/gm) ?? [];
      const agreed = formats.filter((one, index) => formats.indexOf(one) < index).map(Number);
      return agreed.length === 0 ? [] : [[node.name, Math.max(...agreed) - 2] as const];
    }),
  );
  return new Map(stored.flat());
}

/** The highest level that a node reports or has on its disk, or 0. One that has just started reports too little. */
export async function levelOf(rollout: Rollout, found: Survey): Promise<number> {
  return highest(await storedLevels(rollout, found), found);
}

function highest(stored: StoredLevels, found: Survey): number {
  return Math.max(0, ...stored.values(), ...statusesIn(found).map(({ commandLevel = 0 }) => commandLevel));
}

/** The members that may have a data directory, on machines that can be reached. */
function installed({ records }: Rollout, { seen, config }: Survey): readonly DeployNode[] {
  return records.nodes.filter(({ name }) =>
    seen.get(name)?.kind !== "absent" && !isUnreachable(seen.get(name)) &&
    (config?.nodes.some((node) => node.name === name) ?? true)
  );
}

/** For a script of `Driver.exec`. Every image sets the variable. */
function dataOf({ name }: DeployNode): string {
  return `"\${CARILLON_NODE_DATA:-${dataPath}/${name}}"`;
}

function cannotHold(why: string): CarillonError {
  return new CarillonError("config", `Cannot hold the upgrade: ${why}. No node was restarted`);
}
