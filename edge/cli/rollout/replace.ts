/**
 * Gives a node another machine, or its wiped one. It keeps its name, so its unit, certificate and scrape target follow. A node
 * of the configuration file also keeps its key and roles, and fetches its data like any node that has lost its disk. An
 * added node created its key on the old machine, so the cluster removes it and invites it again.
 */
import { errorFrom } from "../../../core/reasons.ts";
import type { DeployNode } from "../deploy/platform.ts";
import { checkRelease } from "./levels.ts";
import { allOf } from "./lock.ts";
import {
  deadRegions,
  refuseEmptied,
  refuseLostQuorum,
  regionOf,
  restoreLine,
  unrestoredRegions,
} from "./loss.ts";
import { lagOf } from "./policies.ts";
import { dependingOn, obstacleToEmptying } from "./quorum.ts";
import { rolesToKeep } from "./roles.ts";
import { type Rollout, rolloutLine } from "./rollout.ts";
import { isUnreachable, troubleOf, witnessOf } from "./survey.ts";
import { up } from "./up.ts";

/**
 * Takes the node off its old machine, after which `up` installs it. `moved` is the node on another host. Without one, a node that
 * responds stays as it is, because it may be the result of an earlier run. With `markInvited`, a node of the configuration file
 * is replaced like an added one.
 */
export async function vacate(
  rollout: Rollout,
  node: DeployNode,
  moved: DeployNode | null,
  markInvited?: () => Promise<void>,
): Promise<void> {
  const { name, isInvited = markInvited !== undefined } = node;
  const moves = moved !== null;
  // A mistyped host must not cost the old node.
  if (moves) await rollout.driver.stateOf(moved);
  const first = await rollout.lookAlone((found) => moves || deadRegions(found).length > 0 ? [] : [node]);
  await rollout.ledger.review(rollout, first, { isQuiet: true });
  const found = await rollout.untilNoTwin(first, () => [node]);
  await checkRelease(rollout, found);
  const { config, seen } = found;
  const restore = (...regions: string[]): string => restoreLine(rollout.records, regions);
  if ([...seen.values()].every((one) => one.kind === "absent")) {
    refuse(name, "no machine has a node", restore());
  }
  if (config === null) {
    const [other] = [...seen].filter(([other]) => other !== name);
    refuse(
      name,
      `no node reports the cluster's members${other ? `; ${other[0]} ${troubleOf(other[1])}` : ""}`,
    );
  }
  const { state, keys = [] } = config.nodes.find((one) => one.name === name) ?? {};
  if (state === undefined && unrestoredRegions(config).includes(regionOf(node))) {
    refuse(name, `the cluster has given up ${regionOf(node)}`, restore(regionOf(node)));
  }
  await refuseLostQuorum(rollout, found, [node]);
  const old = seen.get(name)!;
  if (!moves && old.kind === "failed") throw old.error;
  await refuseEmptied(rollout, found, [node]);
  if (!isInvited && (state === undefined || state === "leaving")) {
    refuse(
      name,
      "the cluster has removed it. Take it out of the directory, and add the machine again with --add",
      rolloutLine(rollout.records, `up --remove ${name}`),
    );
  }
  if (!moves && old.kind === "responds" && state !== undefined) {
    return rollout.say(`${name} responds, so it keeps its data; to empty it, stop it first`);
  }
  if (!isInvited && !(await rollout.records.keysOf(name)).some((key) => keys.includes(key))) {
    refuse(
      name,
      `secrets/${name}.key is missing, or is not the key that the cluster lists. Copy the node's node.key there`,
    );
  }
  const needing = dependingOn(name, config);
  // A group that is down to two acceptors during a removal still completes it.
  if (needing.length > 0 && state !== "leaving") {
    refuse(name, `${needing.join(", ")} cannot continue without its data`, "carillon recover");
  }
  if (!rollout.begins(`retiring the old ${name}`, `retire the old ${name}, and set its data aside`)) return;
  // An added node can be checked only with its next invitation, so a running one checks the shared files.
  if (isInvited) await rollout.driver.check?.([found.responding[0]!]);
  else await rollout.driver.check?.([moved ?? node], { isEmpty: true });
  await rollout.untilSpared(node, undefined, obstacleToEmptying);
  await markInvited?.();
  await retire(rollout, node, isUnreachable(old));
  // On a disk from an earlier time, the node would have forgotten its later votes.
  if (moves && await rollout.driver.stateOf(moved) !== "absent") {
    rollout.say(`retiring an earlier ${name} on the new machine`);
    await rollout.driver.retire(moved);
  }
  if (!isInvited) return;
  if (state !== undefined && state !== "invited") {
    await rollout.records.saveRoles?.(
      await rolesToKeep(rollout.records, config, { lost: [name], joining: [name] }),
    );
    rollout.say(`removing the old ${name} from the cluster`);
    await rollout.command(["nodes", "remove", name]);
  }
  await rollout.records.saveInvitation(name, null);
}

/** The names of the other nodes that run on the directory's present files. */
export async function currentBeside(rollout: Rollout, node: DeployNode): Promise<string[]> {
  const { responding, config } = await rollout.look();
  const others = responding.filter(({ name }) => name !== node.name);
  const lags = await allOf(others.map((other) => lagOf(rollout, other, Boolean(config?.version))));
  return others.filter((_, index) => lags[index] !== "files").map(({ name }) => name);
}

/**
 * Tells the other nodes the new address of a node of the configuration file, which is running there. `current`: the nodes
 * whose file differs in nothing else. If an interruption has lost that knowledge, the next `up` restarts them.
 */
export async function announceMove(
  rollout: Rollout,
  node: DeployNode,
  current: readonly string[],
): Promise<void> {
  const { driver, records, say } = rollout;
  if ((await rollout.lookAlone()).config?.version === 0) {
    say(
      "the cluster does not store its configuration yet, so the other nodes read the new address only when they start",
    );
    return await up(rollout);
  }
  await rollout.until(`the cluster has the new address of ${node.name}`, async () => {
    const link = (await rollout.look()).config?.nodes.find(({ name }) => name === node.name)?.link;
    return link === node.link ? null : `it lists ${link ?? "none"}`;
  }, node);
  if (driver.amend !== undefined) {
    const others = records.nodes.filter(({ name }) => current.includes(name));
    await allOf(others.map((other) => driver.amend!(other)));
    await rollout.ledger.record(rollout, others);
  }
  say(`the cluster has the new address of ${node.name}`);
}

async function retire(rollout: Rollout, node: DeployNode, isLost: boolean): Promise<void> {
  if (!isLost) return await rollout.driver.retire(node);
  const { name } = node;
  // Two processes must never run as one node.
  await rollout.until(`the old ${name} is gone`, async () => {
    const witness = witnessOf(name, await rollout.look());
    return witness === undefined ? null : `its machine cannot be reached, but ${witness} is connected to it`;
  });
  rollout.say(`the old machine of ${name} cannot be reached; never start it again with its disk`);
}

function refuse(name: string, reason: string, next?: string): never {
  throw errorFrom("check-failed", {
    action: `replace ${name}`,
    text: reason,
    remark: ". Nothing was changed",
    next,
  });
}
