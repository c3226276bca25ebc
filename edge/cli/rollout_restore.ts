/** carillon rollout restore: rebuilds a lost region or cluster. The steps are in `rollout/restore/`. */
import { type Call, exits } from "./command.ts";
import { type DeployNode, hostOf } from "./deploy/platform.ts";
import { agrees } from "./io/confirm.ts";
import { commandLine, driverOf, hostIn, nodesCalled, running } from "./rollout.ts";
import { Directory } from "./rollout/directory.ts";
import { regionOf } from "./rollout/loss.ts";
import { Backups } from "./rollout/restore/backups.ts";
import { restoreCluster } from "./rollout/restore/cluster.ts";
import { openDestinations } from "./rollout/restore/destinations.ts";
import { Machines } from "./rollout/restore/machines.ts";
import { restoreRegions } from "./rollout/restore/region.ts";
import { refuse, type Request, type Rest } from "./rollout/restore/request.ts";

export async function restore(call: Call): Promise<number> {
  const directory = await Directory.of(call);
  const regions = regionsOf(call, directory);
  const layout = call.choice("layout", ["exact", "restore"]);
  const machines = new Machines(
    directory.platform,
    await movedNodes(call, directory),
    () => Directory.of(call),
  );
  const targets = directory.nodes.map((node) => machines.target(node));
  const backups = new Backups(
    call,
    directory,
    () => openDestinations(call, directory, driverOf(call, directory), targets),
  );
  if (regions.length > 0 && layout !== undefined) {
    call.fail("--layout is for the whole cluster, not for --region");
  }
  if (call.on("empty") && (regions.length === 0 || backups.isChosen)) {
    call.fail("--empty needs --region, and takes no backup");
  }
  const line = commandLine(call, directory);
  const request: Request = {
    directory,
    backups,
    machines,
    discards: call.on("discard"),
    // Other flags give another plan, which the operator has yet to see.
    again: (more) => `${line.replace(/ --yes\b/, "")} ${more}`,
    async confirm(rollout, plan) {
      rollout.say(
        `plan for ${regions.length > 0 ? `${regions.join(", ")} of ` : ""}cluster "${directory.cluster}":`,
      );
      for (const step of plan) rollout.say(`  ${step}`);
      if (rollout.isDryRun) rollout.say("dry run; nothing was changed");
      else if (!call.on("yes") && !await rollout.during(agrees(call))) {
        refuse("the plan was not confirmed", `${line} --yes`);
      }
      return !rollout.isDryRun;
    },
  };
  try {
    let rest = null as Rest | null;
    await running(call, directory, async (rollout) => {
      rest = regions.length > 0
        ? await restoreRegions(rollout, request, regions, call.on("empty"))
        : await restoreCluster(rollout, request, layout ?? "exact");
    }, { purpose: "restore" });
    return rest === null ? exits.fine : await running(call, await Directory.of(call), rest);
  } finally {
    await backups.close();
  }
}

function regionsOf(call: Call, { nodes }: Directory): string[] {
  const regions = [...new Set(call.all("region").flatMap((text) => text.split(",")))];
  const known = new Set(nodes.map(regionOf));
  const unknown = regions.find((region) => !known.has(region));
  if (unknown !== undefined) {
    call.fail(`there is no region "${unknown}"; the directory has ${[...known].join(", ")}`);
  }
  return regions;
}

async function movedNodes(call: Call, directory: Directory): Promise<DeployNode[]> {
  const moved: DeployNode[] = [];
  for (const text of call.all("host").flatMap((text) => text.split(","))) {
    const [, name, given] = /^([^=]+)=(.+)$/.exec(text) ?? call.fail(`--host takes NODE=HOST, not "${text}"`);
    const host = hostIn(call, directory, given!);
    for (const before of nodesCalled(call, directory, name!, host).filter((one) => hostOf(one) !== host)) {
      const { node } = await directory.moving(before, host);
      if (moved.some((other) => other.name === node.name || other.link === node.link)) {
        call.fail(`--host ${text} repeats a node or an address`);
      }
      moved.push(node);
    }
  }
  return moved;
}
