/** What the restores of a region and of a cluster are given, and the checks that they share. */
import { errorFrom } from "../../../../core/reasons.ts";
import { baseLevel } from "../../../../services/call/levels/command_levels.ts";
import type { DeployNode } from "../../deploy/platform.ts";
import type { Directory } from "../directory.ts";
import { releaseOf } from "../levels.ts";
import { allOf } from "../lock.ts";
import { type Rollout, rolloutLine } from "../rollout.ts";
import { sight, type Survey } from "../survey.ts";
import type { Backups } from "./backups.ts";
import type { Machines } from "./machines.ts";

export interface Request {
  readonly directory: Directory;
  readonly backups: Backups;
  readonly machines: Machines;
  /** The operator accepts the loss of what the machines still hold. */
  readonly discards: boolean;
  /** Throws unless the operator agrees. False in a dry run. */
  confirm(rollout: Rollout, plan: readonly string[]): Promise<boolean>;
  /** This command with more words. */
  again(more: string): string;
}

/** The steps that follow once the directory has been rewritten and read again. */
export type Rest = (rollout: Rollout) => Promise<void>;

export function refuse(reason: string, next: string): never {
  throw errorFrom("check-failed", { action: "restore", text: reason, remark: ". Nothing was changed", next });
}

/** The new nodes must be able to start before the old ones are taken away. `node`: where an image can be tried. */
export async function checkRelease(
  rollout: Rollout,
  { again }: Request,
  node: DeployNode,
): Promise<void> {
  const release = await releaseOf(rollout, node);
  if (release !== null && release.level < baseLevel) {
    refuse(
      `${release.name} is too old. Replace it with 0.5.0 or later`,
      again("").trim(),
    );
  }
}

/** A copy on a machine is newer than any backup. */
export async function refuseHolders(
  rollout: Rollout,
  request: Request,
  found: Survey,
  nodes: readonly DeployNode[],
): Promise<void> {
  const holders = request.discards ? [] : await request.machines.holding(rollout, found, nodes);
  if (holders.length === 0) return;
  const names = holders.map(({ name }) => name);
  refuse(
    `${
      names.join(", ")
    } may still have data, which would be newer than any backup. Start what can be started. ` +
      `Only if that data is lost or worthless, run "${request.again("--discard")}"`,
    rolloutLine(request.directory, `up ${names.join(" ")}`),
  );
}

/**
 * Must come just before the first change. Verifying a backup and confirming a plan can take hours, in which machines may
 * return or a colleague may restore them: where no node runs, there is no lock.
 */
export async function refuseReturned(
  rollout: Rollout,
  request: Request,
  found: Survey,
  nodes: readonly DeployNode[],
): Promise<void> {
  const away = nodes.filter(({ name }) => found.seen.get(name)!.kind !== "responds");
  const now = await allOf(away.map(async (node) => [node.name, await sight(rollout.driver, node)] as const));
  const [name] = now.find(([, { kind }]) => kind === "responds") ?? [];
  if (name !== undefined) refuse(`${name} has come up since the plan was made`, request.again("").trim());
  await request.machines.check(rollout, nodes);
  await refuseHolders(rollout, request, { ...found, seen: new Map([...found.seen, ...now]) }, nodes);
}

/** Waits until no node refuses calls for these groups, or for the cluster. */
export function untilOpen(rollout: Rollout, groups: readonly string[] = []): Promise<void> {
  return rollout.until("the data is open", async () => {
    const { seen, responding } = await rollout.look();
    const closed = [...seen].find(([, one]) =>
      one.kind === "responds" && one.status.restoring !== undefined &&
      (one.status.restoring.groups?.some((name) => groups.includes(name)) ?? true)
    );
    return responding.length === 0
      ? "no node responds"
      : closed === undefined
      ? null
      : `it is closed at ${closed[0]}`;
  });
}
