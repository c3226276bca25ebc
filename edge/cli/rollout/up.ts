/**
 * Brings the nodes to what the directory describes. Each step follows from what the nodes and the cluster report, and
 * none from a record of earlier runs, so a repetition continues an interrupted run.
 */
import { CarillonError } from "../../../core/errors.ts";
import { errorFrom, extended, partsOf } from "../../../core/reasons.ts";
import { policyFlags } from "../../cluster/regions/flags.ts";
import { defaultPolicy } from "../../cluster/document/policy.ts";
import { addedFile } from "../deploy/files.ts";
import type { DeployNode } from "../deploy/platform.ts";
import { tryBackups } from "./backup_check.ts";
import { serveCertificates } from "./certificates.ts";
import { adoptClusterId, refuseAllEmpty, shareClusterId } from "./cluster_id.ts";
import { firstPrefixOf } from "../layout/layout.ts";
import { announceRelease, checkRelease, hold, reportHold } from "./levels.ts";
import { allOf } from "./lock.ts";
import {
  deadRegions,
  refuseEmptied,
  refuseLastCopies,
  refuseLostQuorum,
  regionOf,
  restoreLine,
  unrestored,
  unrestoredRegions,
} from "./loss.ts";
import { applyEdits, applyFirstEdits, checkEdits, deferEdits, lagOf } from "./policies.ts";
import { dependingOn, obstacleTo } from "./quorum.ts";
import { setSavedRoles } from "./roles.ts";
import type { Previous, Rollout } from "./rollout.ts";
import { restartOrRevert, reverted, start } from "./start.ts";
import { isDown, isUnreachable, reaches, sight, type Survey, troubleOf } from "./survey.ts";

export interface UpOptions {
  /** Default: all that the directory lists. */
  readonly nodes?: readonly DeployNode[];
  /** Succeed if they have started, but wait for nodes that were not chosen, as in a first installation node by node. */
  readonly mayWait?: boolean;
  /** Keep the command level, so that the upgrade can be rolled back. */
  readonly holds?: boolean;
  /** Give the cluster the policies that were edited since the last rollout. */
  readonly appliesEdits?: boolean;
  /** Another rollout follows in the same command, and reports the result. */
  readonly isInterim?: boolean;
  /** Also restart nodes that are current. */
  readonly restartsAll?: boolean;
  /** A region that must get its group, and whose nodes are invited even if the cluster has removed them all. */
  readonly region?: string;
  /** It is a step of a restore, so closed data needs no warning. */
  readonly isRestoring?: boolean;
}

/** Longer than any election. A cluster in which no node becomes ready in this time is not serving. */
const stalledMs = 20_000;
/** How often a wait for readiness asks whether the data is lost. */
const lossCheckMs = 5_000;

export async function up(rollout: Rollout, options: UpOptions = {}): Promise<void> {
  await new Up(rollout, options).run();
}

class Up {
  readonly #rollout: Rollout;
  readonly #options: UpOptions;
  readonly #chosen: readonly DeployNode[];
  /** The nodes that this run has started or restarted. */
  readonly #started = new Set<DeployNode>();
  readonly #checked = new Set<DeployNode>();
  /** The earlier files of the nodes that were started together. */
  readonly #previous = new Map<DeployNode, Previous | null>();
  /** The nodes start from the stored configuration. */
  #isStored = false;

  constructor(rollout: Rollout, options: UpOptions) {
    this.#rollout = rollout;
    this.#options = options;
    this.#chosen = options.nodes ?? rollout.records.nodes;
  }

  async run(): Promise<void> {
    const rollout = this.#rollout;
    const first = await this.#firstLook();
    await rollout.ledger.review(rollout, first);
    let found = await rollout.untilNoTwin(first, this.#members);
    // Until it stores its configuration, a cluster that lacks machines may just be in the middle of its installation.
    if (found.config?.version) await refuseLostQuorum(rollout, found, this.#members(found));
    await refuseEmptied(rollout, found, this.#members(found));
    const isNew = rollout.records.nodes.some(({ isInvited }) => !isInvited) &&
      rollout.records.nodes.every(({ name, isInvited }) =>
        isInvited || found.seen.get(name)!.kind === "absent"
      );
    const release = await checkRelease(rollout, found);
    announceRelease(rollout, found, release, this.#options.holds === true);
    await adoptClusterId(rollout, found);
    const { appliesEdits = false } = this.#options;
    if (appliesEdits) checkEdits(rollout, found);
    const hasChanged = appliesEdits && await applyFirstEdits(rollout, found);
    if (hasChanged) found = await rollout.look(this.#members);
    this.#isStored = hasChanged || Boolean(found.config?.version);
    if (!rollout.isDryRun) await this.#checkAll(found);
    const held = this.#options.holds ? await hold(rollout, found, release) : null;
    // A new cluster stores its configuration immediately, so a repetition could not tell that these are outdated.
    for (const { name, isInvited } of isNew && !rollout.isDryRun ? rollout.records.nodes : []) {
      if (isInvited) await rollout.records.saveInvitation(name, null);
    }
    if (!rollout.isDryRun) await rollout.driver.prepare?.(this.#members(found));
    found = await this.#startDown(found);
    // Only a node that runs can tell which of the added ones are members.
    if (found.config !== null && !rollout.isDryRun) found = await this.#startDown(found);
    const newcomers = await this.#newcomers(found, isNew);
    await this.#reportOthers(found, newcomers);

    const members = this.#members(found);
    await this.#restartOutdated(members, found);
    const isSettled = rollout.isDryRun || await this.#settle(members);
    await rollout.ledger.record(rollout, members);
    if (!isSettled) return;
    await serveCertificates(rollout, members.filter((node) => !this.#started.has(node)));
    await this.#admit(newcomers, found);
    await this.#recordOthers(found, newcomers);
    await this.#addRegions(found, newcomers);
    if (found.config !== null) await setSavedRoles(rollout);
    if (this.#options.isInterim) return void await applyEdits(rollout, found, () => {});
    const unapplied = await (appliesEdits ? applyEdits(rollout, found) : deferEdits(rollout));
    await shareClusterId(rollout, [...members, ...newcomers]);
    const unfinished = rollout.isDryRun ? null : await rollout.driver.finish?.();
    if (unfinished) rollout.say(`warning: ${unfinished}`);
    if (!rollout.isDryRun) await tryBackups(rollout);
    reportHold(rollout, this.#started.size === 0 ? found : await rollout.look(), held);
    for (const line of this.#options.isRestoring ? [] : unrestored(rollout.records, found.config)) {
      rollout.say(`warning: ${line}`);
    }
    for (const warning of await rollout.driver.warnings?.() ?? []) rollout.say(`warning: ${warning}`);
    if (rollout.isDryRun) rollout.say("dry run; nothing was changed");
    else if (unapplied.length > 0) {
      rollout.say(`the nodes are ready, but not in effect: ${unapplied.join(", ")}`);
    } else rollout.say(`up to date and ready: ${namesOf([...members, ...newcomers]) || "no node"}`);
  }

  /** The chosen nodes that belong to the cluster. Until it stores its configuration, the file decides. */
  readonly #members = ({ config, seen }: Survey): readonly DeployNode[] =>
    this.#chosen.filter(({ name, isInvited }) => {
      if (config === null) return !isInvited || !["absent", "failed"].includes(seen.get(name)!.kind);
      if (config.version === 0) return !isInvited;
      const state = config.nodes.find((node) => node.name === name)?.state;
      return state === "member" || state === "drained" || state === "invited" && !isInvited;
    });

  /** If machines cannot be reached, the error says how to continue without them. */
  async #firstLook(): Promise<Survey> {
    let others: readonly DeployNode[] = [];
    let dead: readonly string[] = [];
    let areAllAway = false;
    return await this.#rollout.lookAlone((found) => {
      areAllAway = [...found.seen.values()].every(isUnreachable);
      dead = deadRegions(found);
      const members = this.#members(found);
      others = members.filter(({ name }) => !isUnreachable(found.seen.get(name)));
      if (others.length === members.length) others = [];
      return members;
    }).catch((error: unknown) => {
      if (!(error instanceof CarillonError) || partsOf(error).next !== undefined) throw error;
      if (areAllAway) {
        const restore = restoreLine(this.#rollout.records, []);
        throw extended(error, {
          remark: `. No machine can be reached. Only if all disks are permanently lost, run "${restore}"`,
        });
      }
      if (others.length === 0) throw error;
      const names = others.map(({ name }) => name).join(" ");
      const restore = dead.length === 0
        ? ""
        : `. The machines of ${dead.join(", ")} need a restore only if their disks are permanently lost`;
      throw extended(error, {
        remark: `; to leave out a dead machine, give "rollout up" the other nodes: ${names}${restore}`,
        next: dead.length === 0 ? undefined : restoreLine(this.#rollout.records, dead),
      });
    });
  }

  /** The checks that precede the first change on any machine. */
  async #checkAll(found: Survey): Promise<void> {
    const members = this.#members(found);
    const down = members.filter(({ name }) => isDown(found.seen.get(name)));
    const outdated = await this.#outdated(members.filter((node) => !down.includes(node)));
    await this.#check([...down, ...outdated]);
    // Running nodes reload some files. If a chosen node is unwell, the quorums may need those files first.
    if (
      outdated.length > 0 && members.every(({ name }) => troubleOf(found.seen.get(name)) === null) &&
      await obstacleTo(outdated[0]!.name, found, this.#rollout.driver) !== null
    ) {
      await this.#rollout.untilSpared(outdated[0]!, this.#members);
    }
  }

  async #check(nodes: readonly DeployNode[]): Promise<void> {
    const due = nodes.filter((node) => !this.#checked.has(node));
    if (due.length > 0) await this.#rollout.driver.check?.(due);
    for (const node of due) this.#checked.add(node);
  }

  /** `amends`: those that need no restart get the edited policies, for the day that they start without data. */
  async #outdated(running: readonly DeployNode[], amends: boolean = false): Promise<DeployNode[]> {
    const rollout = this.#rollout;
    if (this.#options.restartsAll) return [...running];
    const lags = await allOf(running.map((node) => lagOf(rollout, node, this.#isStored)));
    if (amends && !rollout.isDryRun && rollout.driver.amend !== undefined) {
      const due = running.filter((_, index) => lags[index] === "policies");
      await this.#check(due);
      await allOf(due.map((node) => rollout.driver.amend!(node)));
    }
    return running.filter((_, index) => lags[index] === "files");
  }

  /** A copy of the directory that does not list the new nodes can learn of them only from the others. */
  async #recordOthers({ responding }: Survey, newcomers: readonly DeployNode[]): Promise<void> {
    if (this.#rollout.isDryRun) return;
    const others = responding.filter((node) => !this.#chosen.includes(node));
    const outdated = await this.#outdated(others).catch(() => others);
    await this.#rollout.ledger.record(this.#rollout, [
      ...newcomers,
      ...others.filter((node) => !outdated.includes(node)),
    ]);
  }

  /** Throws if a node that this run has started keeps exiting. */
  async #noticeCrashes(nodes: readonly DeployNode[], seen: Survey["seen"]): Promise<void> {
    for (const node of nodes.filter((one) => this.#started.has(one))) {
      await this.#rollout.noticeCrash(node, seen.get(node.name)).catch(async (error: unknown) => {
        throw await reverted(this.#rollout, error, this.#previous, false, node);
      });
    }
  }

  /** Starts them together, because they may need each other to become ready. Returns once the members are known. */
  async #startDown(before: Survey): Promise<Survey> {
    const rollout = this.#rollout;
    const down = this.#members(before).filter((node) =>
      isDown(before.seen.get(node.name)) && !this.#started.has(node)
    );
    await this.#start(down, down.filter(({ name }) => before.seen.get(name)!.kind === "stopped"));
    if (rollout.isDryRun || down.length === 0 && before.config !== null) return before;
    if (down.length === 0 && [...before.seen.values()].every(isDown)) {
      throw errorFrom("unreachable", {
        action: "invite a node",
        text: "the cluster is not running",
        next: "carillon rollout up",
      });
    }
    let found = before;
    await rollout.until("the nodes respond", async () => {
      found = await rollout.look(this.#members);
      const members = this.#members(found);
      // A node that the cluster has removed exits too.
      if (found.config !== null || [...found.seen.values()].every(isDown)) {
        await this.#noticeCrashes(members, found.seen);
      }
      const late = (found.config === null ? members : down).find((node) =>
        members.includes(node) && !found.responding.includes(node)
      );
      if (late === undefined) return found.config === null ? "no node reports the cluster's members" : null;
      return `${late.name} ${troubleOf(found.seen.get(late.name))}. Its log: ${rollout.driver.logOf(late)}`;
    });
    return before.responding.length === 0 ? await rollout.lookAlone(this.#members) : found;
  }

  /** `stopped`: those that may come back by themselves meanwhile. The others may then rely on them, so they wait for their turn. */
  async #start(nodes: readonly DeployNode[], stopped: readonly DeployNode[] = []): Promise<void> {
    const { driver } = this.#rollout;
    if (nodes.length === 0) return;
    for (const node of nodes) this.#started.add(node);
    if (!this.#rollout.begins(`installing ${namesOf(nodes)}`, `install and start ${namesOf(nodes)}`)) return;
    await this.#check(nodes);
    for (const node of nodes) {
      this.#previous.set(node, await this.#rollout.ledger.previousOf(this.#rollout, node));
    }
    await allOf(nodes.map((node) => driver.install(node)));
    await allOf(stopped.map(async (node) => {
      if (troubleOf(await sight(driver, node)) === null) this.#started.delete(node);
    }));
    const due = nodes.filter((node) => this.#started.has(node));
    if (due.length > 0) this.#rollout.say(`starting ${namesOf(due)}`);
    await allOf(due.map((node) => start(this.#rollout, node))).catch(async (error: unknown) => {
      throw await reverted(this.#rollout, error, this.#previous, false);
    });
  }

  /** The added nodes that have yet to join. One that has an invitation, and that the cluster does not list, was removed. */
  async #newcomers({ config }: Survey, isNew: boolean): Promise<readonly DeployNode[]> {
    const { records, isDryRun } = this.#rollout;
    const stateOf = ({ name }: DeployNode): string | undefined =>
      config?.nodes.find((node) => node.name === name)?.state;
    const { region } = this.#options;
    const isRegionGone = region !== undefined && config?.nodes.every((node) => node.region !== region);
    if (isRegionGone && unrestoredRegions(config).includes(region)) {
      await refuseLastCopies(this.#rollout, this.#chosen, `${restoreLine(records, [region])} --discard`);
    }
    const newcomers: DeployNode[] = [];
    for (const node of records.nodes.filter(({ isInvited }) => isInvited)) {
      // The invitation is from an earlier cluster, which these files also described.
      const isVoid = stateOf(node) === undefined &&
        (isNew || config?.version === 0 || isRegionGone === true && node.region === region);
      if (isVoid && !isDryRun) await records.saveInvitation(node.name, null);
      const isOutside = stateOf(node) === undefined && (isVoid || !await records.hasInvitation(node.name));
      if (this.#chosen.includes(node) && (isOutside || stateOf(node) === "invited")) newcomers.push(node);
    }
    return newcomers;
  }

  async #reportOthers(found: Survey, newcomers: readonly DeployNode[]): Promise<void> {
    const { records, say, isDryRun } = this.#rollout;
    if (found.config === null) return;
    const kept = [...this.#members(found), ...newcomers];
    for (const node of this.#chosen) {
      if (!kept.includes(node)) say(`skipping ${node.name}: the cluster has removed it`);
      if (!isDryRun) await records.setScraped(node.name, kept.includes(node));
    }
    if (this.#options.nodes !== undefined) return;
    for (const { name } of found.config.nodes) {
      if (records.nodes.some((node) => node.name === name)) continue;
      say(
        `skipping ${name}: it is a member, but the directory does not list it; see ${addedFile} in the manual`,
      );
    }
  }

  async #restartOutdated(members: readonly DeployNode[], found: Survey): Promise<void> {
    const rollout = this.#rollout;
    const { driver } = rollout;
    const outdated = await this.#outdated(members.filter((node) => !this.#started.has(node)), true);
    if (outdated.length > 0 && await this.#isStalled(found)) {
      rollout.say("no node is ready, so there is no quorum to keep");
      return await this.#start(outdated);
    }
    // A node that is not ready may need the change, and the others may need that node.
    const isWell = ({ name }: DeployNode): boolean => troubleOf(found.seen.get(name)) === null;
    const ordered = outdated.toSorted((one, other) => Number(isWell(one)) - Number(isWell(other)));
    for (const [index, node] of ordered.entries()) {
      this.#started.add(node);
      const { name } = node;
      const pausing = found.config === null ? [] : dependingOn(name, found.config);
      const pause = pausing.length === 0 ? "" : `; this pauses ${pausing.join(", ")}, which cannot spare it`;
      if (
        !rollout.begins(`installing ${name} (${index + 1} of ${ordered.length})`, `restart ${name}${pause}`)
      ) {
        continue;
      }
      // These files may be why another node is unwell. Once installed, they would also stop this one at its next reboot.
      if (index === 0 && !members.every(isWell)) await rollout.untilSpared(node, this.#members);
      await this.#check([node]);
      const previous = await rollout.ledger.previousOf(rollout, node);
      // Copying takes long, so it comes before the check.
      await driver.install(node);
      await rollout.untilSpared(node, this.#members);
      rollout.say(`restarting ${name}${pause}`);
      await restartOrRevert(rollout, node, { previous, wasReady: isWell(node) });
      await rollout.ledger.record(rollout, [node]);
    }
  }

  /** Only what the nodes say themselves counts: one that does not respond may be serving. */
  async #isStalled(first: Survey): Promise<boolean> {
    const rollout = this.#rollout;
    const isDead = ({ seen }: Survey): boolean =>
      [...seen.values()].every((one) => isDown(one) || one.kind === "responds" && troubleOf(one) !== null);
    if (rollout.isDryRun || !isDead(first)) return false;
    const end = rollout.clock.mono() + stalledMs;
    let isStalled = true;
    await rollout.until("a node is ready", async () => {
      isStalled = isDead(await rollout.look(this.#members));
      return isStalled && rollout.clock.mono() < end ? "none is" : null;
    });
    return isStalled;
  }

  /** Waits until the nodes are ready and connected. False if they have started, but need nodes that were not chosen. */
  async #settle(nodes: readonly DeployNode[]): Promise<boolean> {
    const rollout = this.#rollout;
    const end = rollout.clock.mono() + stalledMs;
    let lossCheckAt = rollout.clock.mono() + lossCheckMs;
    let missing: readonly string[] = [];
    await rollout.until("all nodes are ready", async () => {
      const found = await rollout.look(() => nodes);
      const { seen, config } = found;
      await this.#noticeCrashes(nodes, seen);
      const late = nodes.find(({ name }) => troubleOf(seen.get(name)) !== null);
      if (late === undefined) return unconnected(nodes, seen);
      if (rollout.clock.mono() >= lossCheckAt) {
        // A survivor waits for the other nodes of its region, even if they were not chosen.
        const needed = rollout.records.nodes.filter((node) =>
          node.region === late.region || nodes.includes(node)
        );
        if (config?.version) await refuseLostQuorum(rollout, found, needed);
        await refuseEmptied(rollout, found, needed);
        await refuseAllEmpty(rollout, found);
        lossCheckAt = rollout.clock.mono() + lossCheckMs;
      }
      const away = config?.nodes.map(({ name }) =>
        name
      ).filter((name) => seen.get(name)?.kind !== "responds" && !nodes.some((node) => node.name === name)) ??
        [];
      const isWaiting = this.#options.mayWait && seen.get(late.name)!.kind === "responds";
      // A new cluster has no ready node before the last one is installed.
      const isFounding = [...seen.values()].every((one) =>
        troubleOf(one) !== null
      );
      if (
        isWaiting && away.length > 0 && config?.version === 0 && (isFounding || rollout.clock.mono() >= end)
      ) {
        missing = away;
        return null;
      }
      return `${late.name} ${troubleOf(seen.get(late.name))}. Its log: ${rollout.driver.logOf(late)}`;
    });
    if (missing.length > 0) rollout.say(`started, but not ready yet: ${missing.join(", ")} must start too`);
    return missing.length === 0;
  }

  async #admit(nodes: readonly DeployNode[], { config }: Survey): Promise<void> {
    const rollout = this.#rollout;
    if (nodes.length === 0) return;
    if (!rollout.begins(`inviting ${namesOf(nodes)}`, `invite, install and start ${namesOf(nodes)}`)) return;
    // Change the cluster only if the machines can be reached.
    const states = await allOf(nodes.map((node) => rollout.driver.stateOf(node)));
    // A region that returns may have its old machines, whose data belongs to removed nodes.
    const { region } = this.#options;
    const isReturning = region !== undefined && config !== null && config.version > 0 &&
      config.nodes.every((node) => node.region !== region);
    for (const node of nodes.filter((_, index) => isReturning && states[index] !== "absent")) {
      rollout.say(`retiring the removed ${node.name}`);
      await rollout.driver.retire(node);
    }
    for (const node of nodes) {
      const { name, link, http } = node;
      const words = ["nodes", "invite", name, "--region", regionOf(node), "--link", link, "--http", http];
      const { invitation } = await rollout.command(words) as { invitation: string };
      await rollout.records.saveInvitation(name, invitation);
    }
    await rollout.driver.prepare?.(nodes);
    await this.#start(nodes);
    for (const node of nodes) await rollout.untilReady(node);
    await rollout.until("the cluster lists them as members", async () => {
      const { config, seen } = await rollout.look(() => nodes);
      const late = nodes.filter(({ name }) =>
        config?.nodes.find((node) => node.name === name)?.state !== "member"
      );
      return late.length === 0 ? unconnected(nodes, seen) : `${namesOf(late)} must still join`;
    });
  }

  /** A region whose policy an operator has removed keeps its nodes. It gets its group again only on request. */
  async #addRegions({ config }: Survey, newcomers: readonly DeployNode[]): Promise<void> {
    const rollout = this.#rollout;
    for (const region of rollout.records.regions) {
      const { name } = region;
      const own = rollout.records.nodes.filter((node) => node.region === name);
      if (!own.every(({ isInvited }) => isInvited)) continue;
      const known = config?.regions?.find((one) => one.name === name);
      const isWanted = name === this.#options.region;
      // Adding it again would undo `regions set`.
      if (known?.policy) {
        if (isWanted) rollout.say(`region ${name} has its group ${known.policy.group}`);
      } else if (isWanted || own.length > 0 && own.every((node) => newcomers.includes(node))) {
        if (rollout.begins(`adding region ${name}`, `add region ${name}`)) {
          const first = firstPrefixOf(region);
          const flags = [
            ...policyFlags({ ...defaultPolicy, ...region }),
            ...first ? ["--prefix", first] : [],
          ];
          await rollout.command(["regions", "add", name, ...flags]);
        }
      } else if (known !== undefined && this.#options.nodes === undefined) {
        rollout.say(`region ${name} has no group; to give it one: carillon rollout add-region ${name}`);
      }
    }
  }
}

function unconnected(nodes: readonly DeployNode[], seen: Survey["seen"]): string | null {
  for (const { name } of nodes) {
    const peer = nodes.find((other) => !reaches(seen.get(name), other.name));
    if (peer !== undefined) return `${name} has no connection to ${peer.name}`;
  }
  return null;
}

export function namesOf(nodes: readonly DeployNode[]): string {
  return nodes.map(({ name }) => name).join(", ");
}
