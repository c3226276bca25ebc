/** carillon rollout …: applies a directory that `carillon deploy` has generated. The steps are in `rollout/`. */
import { CarillonError } from "../../core/errors.ts";
import { errorFrom, partsOf, reworded } from "../../core/reasons.ts";
import { shardingOf } from "../cluster/regions/flags.ts";
import { onStopSignals } from "../runtime/program.ts";
import { isAlive } from "../runtime/subprocess.ts";
import { hostName, isThere, processId } from "../runtime/system.ts";
import { describeSystemError } from "../runtime/system_errors.ts";
import { servedFacts } from "../runtime/x509.ts";
import { type Call, exits } from "./command.ts";
import { regionFlags } from "./commands/deploy.ts";
import { urlsOf } from "./connect.ts";
import { addedFile, configFile } from "./deploy/files.ts";
import { type DeployNode, hostOf, machineOf, type Plan } from "./deploy/platform.ts";
import { nodesNamed } from "./deploy/resizing.ts";
import { noNodeRuns } from "./no_response.ts";
import { word } from "./failure.ts";
import { renew as renewCertificates } from "./rollout/certificates.ts";
import { adoptClusterId, checkTornDown, haveStartedEmpty, refuseLeftData } from "./rollout/cluster_id.ts";
import { Directory, onlyDeployment, platformIn } from "./rollout/directory.ts";
import type { Driver } from "./rollout/driver.ts";
import { drivers } from "./rollout/drivers.ts";
import { fetchFiles } from "./rollout/fetch.ts";
import { DirectoryLedger } from "./rollout/ledger.ts";
import { finish as finishUpgrade } from "./rollout/levels.ts";
import { checkLocation, checkRemoved, checkStorage, isElsewhere, type Purpose } from "./rollout/location.ts";
import { gapsIn, prepareClone, regenerate, seed } from "./rollout/lost_directory.ts";
import { isBlank, restoreLine } from "./rollout/loss.ts";
import { announceMove, currentBeside, vacate } from "./rollout/replace.ts";
import { latestBackup } from "./rollout/restore/destinations.ts";
import { type Records, Rollout } from "./rollout/rollout.ts";
import { sight, survey } from "./rollout/survey.ts";
import { SystemdDriver } from "./rollout/systemd.ts";
import { namesOf, up as bringUp, type UpOptions } from "./rollout/up.ts";
import { quote, Workspace } from "./rollout/workspace.ts";

/** A node replays its journal before it is ready, which can take minutes. */
const usualLimitMs = 600_000;
const fetchesMax = 4;

export function upOptions(call: Call): UpOptions {
  return { appliesEdits: true, holds: call.on("hold"), restartsAll: call.on("restart") };
}

/** Rolls out the directory as it is. */
export async function upWithFiles(call: Call): Promise<number> {
  const before = await Directory.of(call);
  await before.checkBackups();
  const { directory, isNew } = await beforeUp(call, before);
  const nodes = [...new Set(call.operands.flatMap((name) => nodesCalled(call, directory, name)))];
  const options = {
    ...upOptions(call),
    ...nodes.length > 0 && { nodes, mayWait: true },
    // Nodes that have started empty still wait for the old cluster.
    ...isNew && { restartsAll: true },
  };
  if (!call.on("here")) {
    // A dry run has kept the old id.
    return await running(call, directory, (rollout) => bringUp(rollout, options), {
      purpose: isNew ? null : "change",
    });
  }
  if (directory.platform !== "systemd" || new Set(nodes.map(machineOf)).size !== 1) {
    call.fail("--here takes the nodes of one machine of a systemd deployment");
  }
  // This machine need not have ssh access to the others. Their nodes are asked over HTTP, like members that no file lists.
  const driver = driverOf(call, directory);
  // An invitation has been copied here with the other files.
  const here = nodes.map(({ isInvited: _, ...node }) => node);
  const records: Records = {
    label: directory.label,
    path: directory.path,
    nodes: here,
    regions: [],
    hasInvitation: (name) => directory.hasInvitation(name),
    saveInvitation: (name, invitation) => directory.saveInvitation(name, invitation),
    releaseOf: (ask) => directory.releaseOf(ask),
    clusterId: () => directory.clusterId(),
    setClusterId: (id) => directory.setClusterId(id),
    keysOf: (name) => directory.keysOf(name),
    serialOf: (name) => directory.serialOf(name),
    // Prometheus does not read this copy of the directory.
    setScraped: () => Promise.resolve(),
  };
  return await running(call, directory, (rollout) => bringUp(rollout, { ...options, nodes: here }), {
    driver,
    records,
  });
}

export async function finish(call: Call): Promise<number> {
  const directory = await Directory.of(call);
  const lost = call.text("lost")?.split(",").map((name) => name.trim()) ?? [];
  return await running(call, directory, (rollout) => finishUpgrade(rollout, lost));
}

export async function renew(call: Call): Promise<number> {
  const directory = await Directory.of(call);
  await directory.checkAuthority();
  return await running(call, directory, (rollout) => renewCertificates(rollout, () => directory.issue()));
}

export async function replace(call: Call): Promise<number> {
  const [name] = call.operands as [string];
  const before = await Directory.of(call);
  const given = call.text("host");
  const host = given === undefined ? undefined : hostIn(call, before, given);
  for (const node of nodesCalled(call, before, name, host)) await replaceNode(call, node.name, host);
  // The first nodes on the new machine have started with too large a share of its memory.
  const after = await Directory.of(call);
  const nodes = after.nodes.filter((node) => node.host !== undefined && hostOf(node) === host);
  if (nodes.length < 2 || call.on("dry-run")) return exits.fine;
  return await running(call, after, (rollout) => bringUp(rollout, { nodes }));
}

async function replaceNode(call: Call, name: string, host: string | undefined): Promise<void> {
  const before = await Directory.of(call);
  const node = nodeNamed(call, before, name);
  // An empty node accepts only the peers of its file. If all of those were replaced by others, it needs an invitation.
  const isLastOfFile = before.nodes.length > 1 &&
    before.nodes.every((one) => (one === node) === !one.isInvited);
  const move = host === undefined || host === hostOf(node) ? null : await before.moving(node, host);
  let current: readonly string[] = [];
  await running(call, before, async (rollout) => {
    await vacate(
      rollout,
      node,
      move?.node ?? null,
      isLastOfFile ? () => before.setRebuilt([...before.rebuilt, name]) : undefined,
    );
    if (move !== null) current = await currentBeside(rollout, node);
    const change = `the address of ${node.name} to ${host}`;
    if (move !== null && rollout.begins(`changing ${change}`, `change ${change}`)) await move.apply();
    if (rollout.isDryRun) rollout.say(`would install and start ${node.name}`);
  });
  if (call.on("dry-run")) return;
  const after = await Directory.of(call);
  const moved = nodeNamed(call, after, node.name);
  await running(call, after, async (rollout) => {
    await bringUp(rollout, { nodes: [moved] });
    // An added node is in no file that nodes read.
    if (host !== undefined && (!node.isInvited || node.isRebuilt)) {
      await announceMove(rollout, moved, current);
    }
  });
}

export async function addRegion(call: Call): Promise<number> {
  const [region] = call.operands as [string];
  const before = await Directory.of(call);
  const given = new Map(regionFlags.flatMap(({ name }) => {
    const value = call.text(name);
    return value === undefined ? [] : [[name, value] as const];
  }));
  if (call.on("dry-run") && !before.nodes.some((node) => node.region === region)) {
    await call.output.line(
      `would add ${region} to ${before.path}, then invite, install and start its nodes, and add the region`,
    );
    return exits.fine;
  }
  if (!call.on("dry-run")) await before.addRegion(region, given, () => policiesIn(call, before));
  const directory = await Directory.of(call);
  const nodes = directory.nodes.filter((node) => node.region === region);
  return await running(call, directory, (rollout) => bringUp(rollout, { nodes, region }));
}

export async function fetchDirectory(call: Call): Promise<number> {
  const [platform, via, isDryRun] = [call.text("platform"), call.text("via"), call.on("dry-run")];
  if ((platform === undefined) !== (via === undefined)) {
    call.fail("a lost directory needs both --platform and --via");
  }
  if (platform !== undefined && !Object.hasOwn(drivers, platform)) {
    call.fail(`--platform must be one of ${Object.keys(drivers).join(", ")}`);
  }
  if (platform !== undefined && isDryRun) call.fail("--dry-run needs a directory, and excludes --platform");
  if (!/^[\w:][\w.:-]*$/.test(call.text("host") ?? "none")) {
    call.fail("--host must be a host name or an IP address");
  }
  const path = call.text("dir") ??
    (platform !== undefined
      ? `deploy/${platform}`
      : await isThere("up.sh")
      ? "."
      : await onlyDeployment(call));
  const present = await platformIn(path);
  if (platform === undefined && present === null) {
    call.fail(`${path} has no deployment; to rebuild a lost one, add --platform and --via`);
  }
  if (platform !== undefined && (present ?? platform) !== platform) {
    call.fail(`${path} is a deployment for ${present}`);
  }
  if (platform !== undefined) await seed(call, path, platform, via!);
  else if (!isDryRun) await prepareClone(path);
  // Fetched files may list further nodes, which may have later files.
  for (let [round, isDone] = [1, false]; !isDone; round++) {
    if (round > fetchesMax) {
      call.fail("the nodes disagree about their files; fetch into a new directory with --platform and --via");
    }
    const directory = await Directory.of(call, path);
    const workspace = new Workspace(path, directory.plan);
    await running(call, directory, async (rollout) => {
      const changed = await fetchFiles(rollout, workspace, call.on("overwrite"));
      isDone = isDryRun || !changed.includes(configFile) && !changed.includes(addedFile);
      if (isDryRun) return rollout.say("dry run; nothing was changed");
      if (!isDone) return await regenerate(call, path, directory.platform);
      const found = await rollout.look();
      await adoptClusterId(rollout, found);
      for (const gap of await gapsIn(workspace, directory.platform, found)) {
        rollout.say(`warning: ${gap}`);
      }
      rollout.say(`${path} is up to date with the nodes`);
    }, { purpose: "fetch" });
  }
  return exits.fine;
}

/** Runs a command beside a node, because a platform's network is often closed to the operator's machine. */
export async function run(call: Call): Promise<number> {
  const directory = await Directory.of(call);
  const driver = driverOf(call, directory);
  const via = call.text("via") ?? (call.environment.VIA || undefined);
  const node = via === undefined ? await firstRunning(driver, directory) : nodeNamed(call, directory, via);
  if (await directory.clusterId() !== undefined) {
    const seen = new Map([[node.name, await sight(driver, node)]]);
    await checkLocation(driver, directory, { seen, config: null, responding: [] });
  }
  const script = `exec carillon ${call.operands.map(quote).join(" ")}`;
  const { code, stderr } = await driver.exec(node, script, { isAttached: true });
  if (stderr !== "") await call.output.note(stderr);
  return code;
}

export async function served(call: Call): Promise<number> {
  const url = urlsOf(call)[0]!;
  if (!url.startsWith("https:")) {
    throw new CarillonError("unreachable", `Cannot get a certificate from ${url}: it has no TLS`);
  }
  const { serial, expiresAtMs } = await servedFacts(url).catch((cause: unknown): never => {
    throw new CarillonError("unreachable", `Cannot reach ${url}: ${describeSystemError(cause)}`, { cause });
  });
  const expires = new Date(expiresAtMs).toISOString();
  if (call.output.format === "text") await call.output.table(["SERIAL", "EXPIRES"], [[serial, expires]]);
  else await call.output.json({ serial, expires });
  return exits.fine;
}

export async function running(
  call: Call,
  directory: Directory,
  steps: (rollout: Rollout) => Promise<void>,
  { driver = driverOf(call, directory), records = directory, purpose = "change" }: {
    readonly driver?: Driver;
    readonly records?: Records;
    /** Null if the cluster's location does not matter. */
    readonly purpose?: Purpose | null;
  } = {},
): Promise<number> {
  const { output } = call;
  const here = `${hostName()}:`;
  const rollout = new Rollout({
    ledger: new DirectoryLedger(new Workspace(directory.path, directory.plan), {
      overwrites: call.on("overwrite"),
      isDisposable: call.on("here") || Boolean(call.environment.CI),
      driverIn: async (path) => driverOf(call, await Directory.of(call, path)),
    }),
    driver,
    records,
    owner: {
      name: `${here}${processId}`,
      hasEnded: (name) =>
        name === call.text("take-over") || name.startsWith(here) && !isAlive(Number(name.slice(here.length))),
    },
    ...purpose !== null && { verify: (found) => checkLocation(driver, records, found, purpose) },
    clock: call.clock,
    limitMs: call.duration("wait", { minMs: 1_000 }) ?? usualLimitMs,
    isDryRun: call.on("dry-run"),
    say: (line) =>
      void (output.format === "text" ? output.line(line) : output.line(JSON.stringify({ progress: line }))),
  });
  // The terminal or the pipe may close before the lock is released.
  call.system.onOutputLost(() => {});
  let stopping: Promise<never> | undefined;
  let off = (): void => {};
  const interrupted = new Promise<never>((_, reject) => {
    off = onStopSignals((signal) => {
      // A second Ctrl-C does not wait for a machine that hangs.
      if (stopping !== undefined && signal === "SIGINT") call.system.exit(exits.interrupted);
      (stopping ??= rollout.interrupt()).catch(reject);
    });
  });
  try {
    // Ctrl-C also ends the tool that a step runs, whose failure is then not the reason.
    await Promise.race([steps(rollout).finally(() => stopping), interrupted]);
    return exits.fine;
  } catch (error) {
    if (!(error instanceof CarillonError) || partsOf(error).next !== undefined) throw error;
    throw reworded(error, {
      next: commandLine(call, directory),
      note: "continues where this run has stopped",
    });
  } finally {
    await rollout.end().finally(off);
  }
}

/**
 * On empty machines, `up` starts an empty cluster, in which the nodes of the configuration file need no invitation.
 * `isNew`: it takes the place of one that had an id.
 */
async function beforeUp(
  call: Call,
  directory: Directory,
): Promise<{ readonly directory: Directory; readonly isNew: boolean }> {
  const clusterId = await directory.clusterId();
  const { nodes, listed = nodes } = directory.source;
  const hasChanged = directory.rebuilt.length > 0 || listed.length > nodes.length;
  const unchanged = { directory, isNew: false };
  const isAsked = call.on("new-cluster");
  if (call.on("here") || !isAsked && !directory.hasBackups && clusterId === undefined && !hasChanged) {
    return unchanged;
  }
  const driver = driverOf(call, directory);
  const named = call.operands.flatMap((name) => nodesCalled(call, directory, name));
  if (!isAsked) {
    // The rollout's first survey stops it, unless the cluster has moved. Even a look into a volume may create one.
    if (await isElsewhere(driver, directory)) return unchanged;
    await checkStorage(driver, directory, named);
  }
  if (!await isBlank(driver, directory.nodes) && !(isAsked && await haveStartedEmpty(driver, directory))) {
    if (!isAsked) return unchanged;
    // Without an id, this may repeat an interrupted run.
    if (clusterId !== undefined) await refuseLeftData(driver, directory);
    if (!await isElsewhere(driver, directory)) await checkStorage(driver, directory, named);
    await call.output.note(
      "warning: --new-cluster has no effect, because not all nodes are known to be empty",
    );
    return unchanged;
  }
  if (clusterId !== undefined && !isAsked) {
    await checkTornDown(driver, directory, clusterId);
    await checkRemoved(driver, directory, clusterId);
  }
  const backup = directory.hasBackups && !isAsked ? await latestBackup(call, directory, driver) : null;
  if (backup !== null) {
    throw errorFrom("check-failed", {
      action: "start the cluster",
      text: `no machine has data, but there is the backup ${backup}`,
      remark: "; nothing was changed. Restore it or, only to begin an empty cluster, add --new-cluster",
      next: restoreLine(directory, []),
    });
  }
  if (clusterId !== undefined) {
    await call.output.note(
      `warning: no machine has data of cluster ${clusterId}, so ${configFile} gets a new cluster.id`,
    );
    if (!call.on("dry-run")) await directory.setClusterId(undefined);
  }
  const isNew = isAsked || clusterId !== undefined;
  if (call.on("dry-run")) return { directory, isNew };
  await directory.setRebuilt([]);
  await directory.refound();
  return { directory: await Directory.of(call), isNew };
}

/** The command that is running, with its directory. */
export function commandLine(call: Call, { path }: Directory): string {
  const flags = (call.command.flags ?? []).flatMap(({ name }) => {
    const values = [name === "dir" ? path : call.text(name) ?? call.all(name)].flat();
    return call.on(name) ? [`--${name}`] : values.flatMap((value) => [`--${name}`, word(value)]);
  });
  return ["carillon", ...call.command.words, ...call.operands.map(word), ...flags].join(" ");
}

export function hostIn(call: Call, { platform }: Directory, text: string, flag: string = "host"): string {
  const host = text.toLowerCase().replace(/^\[|\]$/g, "");
  if (!["systemd", "docker"].includes(platform)) {
    call.fail(`--host is for systemd and docker; on ${platform}, the platform chooses the machine`);
  }
  if (!/^(\w[\w.-]*|[\da-f]*:[\da-f]*:[\da-f:.]*)$/.test(host)) {
    call.fail(`--${flag} must be a host name or an IP address, without a user or a port, not "${host}"`);
  }
  return host;
}

export function driverOf(call: Call, { platform, path, plan }: Directory): Driver {
  if (call.on("here")) return new SystemdDriver(new Workspace(path, plan), true);
  return drivers[platform]?.(new Workspace(path, plan)) ?? call.fail(`there is no driver for ${platform}`);
}

export function nodeNamed(call: Call, { nodes }: Directory, name: string): DeployNode {
  return nodes.find((node) => node.name === name) ??
    call.fail(`there is no node ${name}; the directory lists ${namesOf(nodes)}`);
}

/** The node with this name, or else the nodes of this machine. `movedTo`: where an earlier run of the command may have put some of them. */
export function nodesCalled(
  call: Call,
  directory: Directory,
  name: string,
  movedTo?: string,
): readonly DeployNode[] {
  const own = directory.nodes.find((node) => node.name === name);
  if (own !== undefined) return [own];
  const named = nodesNamed(directory.nodes, name);
  // A move changes a node's host, but not the name that it has from its first machine.
  const isMoving = (node: DeployNode): boolean =>
    hostOf(node) === movedTo && node.name.replace(/-[a-z]$/, "") === name.replace(/^host:/, "");
  const nodes = directory.nodes.filter((node) =>
    named.includes(node) || movedTo !== undefined && isMoving(node)
  );
  return nodes.length === 0 ? [nodeNamed(call, directory, name)] : nodes;
}

/** Undefined if no node responds. */
async function policiesIn(call: Call, directory: Directory): Promise<Plan["regions"] | undefined> {
  const driver = driverOf(call, directory);
  const found = await survey(driver, directory.nodes, new Map());
  await checkLocation(driver, directory, found);
  return found.config?.regions?.flatMap(({ name, policy }) =>
    policy === null ? [] : [{ name, ...shardingOf(policy) }]
  );
}

async function firstRunning(driver: Driver, { nodes, path }: Directory): Promise<DeployNode> {
  let failure: unknown = null;
  for (const node of nodes) {
    const state = await driver.stateOf(node).catch((error: unknown) => void (failure ??= error));
    if (state === "running") return node;
  }
  throw noNodeRuns(failure, path);
}
