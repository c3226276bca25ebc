/** carillon rollout up, with its flags that change the machines. Each updates the directory, and an ordinary rollout follows. */
import { errorFrom } from "../../core/reasons.ts";
import { type Call, exits } from "./command.ts";
import { platforms } from "./deploy.ts";
import { withHosts } from "./deploy/added.ts";
import { perMachineMax } from "./deploy/machines.ts";
import { type DeployNode, hostOf } from "./deploy/platform.ts";
import { nodesForMachines, nodesNamed, nodesPerMachine, type Resizing } from "./deploy/resizing.ts";
import { driverOf, hostIn, nodesCalled, running, upOptions, upWithFiles } from "./rollout.ts";
import { adoptClusterId } from "./rollout/cluster_id.ts";
import { Directory } from "./rollout/directory.ts";
import { checkRelease } from "./rollout/levels.ts";
import { checkStorage, isElsewhere } from "./rollout/location.ts";
import { regionOf } from "./rollout/loss.ts";
import { checkEdits } from "./rollout/policies.ts";
import { removeNodes, type Serving } from "./rollout/removal.ts";
import { deleteSecrets, resizedFiles } from "./rollout/resized_files.ts";
import { type Rollout, rolloutLine } from "./rollout/rollout.ts";
import { troubleOf } from "./rollout/survey.ts";
import { namesOf, up as bringUp, type UpOptions } from "./rollout/up.ts";

export async function up(call: Call): Promise<number> {
  const [adds, removes] = [namesIn(call, "add"), namesIn(call, "remove")];
  const count = call.number("nodes-per-machine", { min: 1, max: perMachineMax });
  const grows = adds.length > 0 || count !== undefined;
  if (call.text("zone") !== undefined && adds.length === 0) call.fail("--zone needs --add");
  if (call.text("region") !== undefined && !grows) call.fail("--region needs --add or --nodes-per-machine");
  if (!grows && removes.length === 0) return await upWithFiles(call);
  if (call.on("new-cluster")) call.fail("begin the new cluster and change its machines in separate commands");
  if (call.on("here")) call.fail("--here cannot change the machines, because that needs ssh");

  const first = await Directory.of(call);
  await first.checkBackups();
  const { added, removed } = resizingOf(call, first, { adds, removes, count });
  const driver = driverOf(call, first);
  if (!await isElsewhere(driver, first)) await checkStorage(driver, first);
  // Both halves must be possible before one begins.
  await resizedFiles(first, { added, removed });
  const isLeaving = ({ name }: DeployNode): boolean => removed.some((one) => one.name === name);
  const named = call.operands.flatMap((name) => nodesCalled(call, first, name)).map(hostOf);
  const chosenIn = ({ nodes }: Directory): readonly DeployNode[] =>
    nodes.filter((node) =>
      !isLeaving(node) &&
      (named.length === 0 || named.includes(hostOf(node)) ||
        adds.some((name) => nodesNamed(nodes, name).includes(node)))
    );
  const step = async (steps: (rollout: Rollout, directory: Directory) => Promise<void>): Promise<void> => {
    const directory = await Directory.of(call);
    await running(call, directory, (rollout) => steps(rollout, directory));
  };
  const rollOut = (more: UpOptions = {}): Promise<void> =>
    step((rollout, directory) =>
      bringUp(rollout, { ...upOptions(call), ...more, nodes: chosenIn(directory) })
    );

  if (added.length > 0) {
    await step(async (rollout, directory) =>
      await list(rollout, directory, await serving(rollout, chosenIn(directory), []), added)
    );
  }
  if (removed.length > 0) {
    // New machines come first, so that they take the replicas.
    if (!call.on("dry-run") && adds.length + added.length > 0) {
      await rollOut({ isInterim: true, restartsAll: false });
    }
    await step(async (rollout, directory) => {
      const nodes = directory.nodes.filter(isLeaving);
      if (rollout.isDryRun && added.length > 0) return rollout.say(`would then remove ${namesOf(nodes)}`);
      const write = await resizedFiles(directory, { added: [], removed });
      await removeNodes(rollout, await serving(rollout, chosenIn(directory), nodes), nodes);
      if (!rollout.isDryRun) await write(rollout);
    });
  }
  if (call.on("dry-run")) {
    await step((rollout) => Promise.resolve(announceRestarts(rollout, first, { added, removed })));
  }
  await rollOut();
  if (!call.on("dry-run")) await cleanUp(call, await Directory.of(call));
  return exits.fine;
}

function resizingOf(
  call: Call,
  directory: Directory,
  { adds, removes, count }: {
    readonly adds: readonly string[];
    readonly removes: readonly string[];
    readonly count: number | undefined;
  },
): Resizing {
  const { source, nodes } = directory;
  const platform = platforms[directory.platform]!;
  const [region, zone] = [call.text("region"), call.text("zone")];
  if (count !== undefined && platform.insteadOfPerMachine !== undefined) {
    call.fail(`--nodes-per-machine is only for systemd; on ${directory.platform}, add nodes with --add`);
  }
  if (zone !== undefined && platform.dataOf === undefined) {
    call.fail(`--zone is for systemd and docker; on ${directory.platform}, the platform chooses the machine`);
  }
  const both = adds.find((name) => removes.includes(name));
  if (both !== undefined) {
    call.fail(`to give ${both} a new disk or machine, use "carillon rollout replace ${both}"`);
  }
  // A repeated command finds them among the removed nodes.
  const leaving = removes.flatMap((name) => {
    const known = nodesNamed(withHosts(source.listed ?? nodes), name);
    return known.length === 0 ? nodesCalled(call, directory, name) : known;
  });
  const removed = nodes.filter(({ name }) => leaving.some((one) => one.name === name));
  if (adds.length > 0) {
    const names = platform.dataOf === undefined
      ? adds
      : adds.map((name) => hostIn(call, directory, name, "add"));
    return { added: nodesForMachines(source, platform, { names, region, zone, count }), removed };
  }
  if (removed.length === nodes.length) call.fail("that would remove all nodes");
  if (count === undefined) return { added: [], removed };
  if (removes.length > 0) call.fail("change the nodes per machine and remove machines in separate commands");
  const chosen =
    (call.operands.length === 0 ? nodes : call.operands.flatMap((name) => nodesCalled(call, directory, name)))
      .filter((node) => (region ?? regionOf(node)) === regionOf(node));
  if (chosen.length === 0) call.fail(`no such machine is in the region "${region}"`);
  return nodesPerMachine(source, chosen, count);
}

/** Takes the lock, and makes the checks of a rollout before the directory or the cluster changes. */
async function serving(
  rollout: Rollout,
  needed: readonly DeployNode[],
  leaving: readonly DeployNode[],
): Promise<Serving> {
  const found = await rollout.lookAlone(({ config }) =>
    needed.filter(({ name }) => config?.nodes.some((one) => one.name === name))
  );
  await rollout.ledger.review(rollout, found, { isQuiet: true });
  const { config, responding, seen } = found;
  const via = responding.find((node) => !leaving.includes(node) && troubleOf(seen.get(node.name)) === null);
  if (config === null || via === undefined) {
    refuse("none of the nodes that stay is ready", rolloutLine(rollout.records, "up"));
  }
  await checkRelease(rollout, found);
  await adoptClusterId(rollout, found);
  checkEdits(rollout, found);
  return { ...found, config, via };
}

/** Writes the new nodes to the directory, from which `up` invites them. */
async function list(
  rollout: Rollout,
  directory: Directory,
  { config }: Serving,
  added: readonly DeployNode[],
): Promise<void> {
  const { driver, say } = rollout;
  const run = `${rolloutLine(directory, "run")} --`;
  const write = await resizedFiles(directory, { added, removed: [] });
  const stale: DeployNode[] = [];
  for (const node of added) {
    const { name, link } = node;
    const other = config.nodes.find((one) => one.name === name || one.link === link);
    if (other !== undefined) {
      refuse(
        `the cluster has ${other.name} at ${other.link}, which the directory does not list`,
        `${run} nodes ls`,
      );
    }
    const policy = config.regions?.find((one) => one.name === regionOf(node))?.policy;
    if (
      policy?.shards === undefined &&
      [...directory.nodes, ...added].some((one) => one !== node && hostOf(one) === hostOf(node))
    ) {
      refuse(
        `${regionOf(node)} has no shards, so all nodes of a machine would do the same work`,
        `${run} regions ${policy ? "set" : "add"} ${regionOf(node)} --shards auto`,
      );
    }
    // This also keeps a mistyped host out of the files.
    if (platforms[directory.platform]!.dataOf === undefined || await driver.stateOf(node) === "absent") {
      continue;
    }
    if (directory.source.listed?.some((one) => one.name === name && one.link === link)) stale.push(node);
    else if (await driver.mayHaveData(node)) {
      refuse(`${hostOf(node)} has the data of another ${name}. Stop that node, and move its data away`);
    }
  }
  for (const { name, http } of added) {
    rollout.begins(`adding ${name} at ${http}`, `add, invite and start ${name} at ${http}`);
  }
  const { memoryMb } = directory.plan;
  if (memoryMb !== undefined && added.some(({ host }) => host !== undefined)) {
    say(`warning: node.memoryMb is set, so each node of a machine counts on ${memoryMb} MiB`);
  }
  for (const node of stale) {
    if (rollout.begins(`retiring the removed ${node.name}`, `retire the removed ${node.name}`)) {
      await driver.retire(node);
    }
  }
  if (!rollout.isDryRun) await write(rollout);
}

/** A dry run leaves the files as they are, so its rollout does not find these. */
function announceRestarts(
  { say }: Rollout,
  { nodes, plan, platform }: Directory,
  { added, removed }: Resizing,
): void {
  const isAffected = (node: DeployNode): boolean =>
    [...added, ...removed].some((one) =>
      platform === "compose" || plan.memoryMb === undefined && hostOf(one) === hostOf(node)
    );
  const affected = nodes.filter((node) =>
    isAffected(node) && removed.every(({ name }) => name !== node.name)
  );
  if (affected.length > 0) say(`would restart ${namesOf(affected)}, one at a time`);
}

async function cleanUp(call: Call, directory: Directory): Promise<void> {
  const removed =
    directory.source.listed?.filter(({ name }) => directory.nodes.every((one) => one.name !== name)) ?? [];
  const driver = driverOf(call, directory);
  for (const node of namesIn(call, "remove").flatMap((name) => nodesNamed(removed, name))) {
    await driver.discard?.(node);
  }
  // A machine that was left out may still serve their certificates.
  if (call.operands.length === 0) await deleteSecrets(directory, removed);
}

function namesIn(call: Call, flag: string): string[] {
  const names = call.all(flag).flatMap((text) => text.split(",")).map((name) => name.trim());
  if (names.includes("")) call.fail(`--${flag} takes names of machines, separated by commas`);
  return names;
}

function refuse(text: string, next?: string): never {
  throw errorFrom("check-failed", {
    action: "change the machines",
    text,
    remark: ". Nothing was changed",
    next,
  });
}
