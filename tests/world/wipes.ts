/**
 * An operator changes a region's policy. Then one, most or all of its nodes restart on empty disks with their original
 * file, at first perhaps cut off. No node may deny an acknowledged key before the operator has given up its group, and
 * the operator may be needed only if a quorum was wiped.
 */
import { CarillonError } from "../../core/errors.ts";
import type { Millis, NodeId } from "../../core/ids.ts";
import type { ClusterControl } from "../../edge/cluster/control.ts";
import { uncopiedGroups } from "../../edge/cluster/recovery.ts";
import { setRegion } from "../../edge/cluster/regions/changes.ts";
import type { RegionPolicy } from "../../edge/cluster/regions/policy.ts";
import type { Consistency } from "../../services/api/common.ts";
import { hasCatalog } from "../harness/catalog.ts";
import { demand } from "../sim/oracle/violation.ts";
import type { Incarnation } from "./machine.ts";
import type { World } from "./world.ts";

export interface Wipe {
  /** Its group has the same name. */
  readonly region: string;
  readonly policy: Partial<Pick<RegionPolicy, "survive" | "replicas">>;
  /** A key of that group which no client writes. */
  readonly key: string;
  readonly nodes: readonly NodeId[];
  readonly downMs: Millis;
  /** For this long after their start, the wiped nodes reach only each other. */
  readonly cutMs: Millis;
  /** They lose power again this long after their start; null if they do not. */
  readonly restartMs: Millis | null;
}

const pollMs: Millis = 100;
const callMs: Millis = 500;
/** How long the operator leaves the nodes to themselves once they are connected. */
const unattendedMs: Millis = 1_500;

export class Wipes {
  readonly counts = {
    policyChanges: 0,
    wipedDisks: 0,
    rejoinedUnaided: 0,
    forcedAfterWipe: 0,
    givenUpAfterWipe: 0,
  };
  readonly #world: World;
  readonly #plan: Wipe;
  /** What the run waits for; null at its end. */
  #stage: string | null = "the start";
  #keepsQuorums = true;
  #keepsCopy = true;
  #isGivenUp = false;

  constructor(world: World, plan: Wipe) {
    this.#world = world;
    this.#plan = plan;
  }

  /** Runs the cluster until it has lost the disks and recovered. */
  async complete(withinMs: Millis): Promise<void> {
    const { loop } = this.#world;
    loop.queue.after(0, () => this.#run().catch((error) => loop.fail(error)));
    await loop.run(loop.queue.now + withinMs, () => this.#stage === null);
    demand(this.#stage === null, "recovery", () => `still waiting for ${this.#stage}`);
  }

  async #run(): Promise<void> {
    const { loop, machines } = this.#world;
    const { region, policy, key, nodes, downMs, cutMs } = this.#plan;
    const all = [...machines.keys()];
    const survivor = all.find((node) => !nodes.includes(node))!;
    await this.#until("the first write", () => this.#at(survivor).services!.kv.put(key, "kept"));
    await this.#until("the policy", () => this.#control(survivor).change(setRegion(region, policy), false));
    if (Object.keys(policy).length > 0) this.counts.policyChanges++;
    await this.#until("the policy to hold", () => all.every((node) => this.#isSettled(node)));
    // The first group can be given up only once the catalog has left it.
    await this.#until("the catalog", () => {
      const services = this.#at(survivor).services!;
      return hasCatalog(services) && services.logMover.list({ prefix: "" });
    });
    for (const node of all) await this.#until(`a read at n${node}`, () => this.#read(node, "linearizable"));
    this.#strike(survivor);
    for (const node of nodes) this.#keepReading(node).catch((error) => loop.fail(error));
    await loop.sleep(downMs + cutMs + unattendedMs);
    await this.#until("the recovery", async () => {
      await this.#recover(survivor);
      return all.every((node) => this.#isSettled(node));
    });
    if (!this.#world.faults.dataLoss.mayLoseWrites) this.counts.rejoinedUnaided++;
    for (const node of all) {
      await this.#until(`a last read at n${node}`, () => this.#read(node, "linearizable"));
    }
    this.#stage = null;
  }

  #strike(survivor: NodeId): void {
    const world = this.#world;
    const { loop: { queue }, machines, network, faults } = world;
    const { nodes, downMs, cutMs, restartMs } = this.#plan;
    const { groups, meta } = this.#at(survivor).node!.orderer.topology;
    const left = (some: readonly NodeId[]): NodeId[] => some.filter((node) => !nodes.includes(node));
    this.#keepsQuorums = [...groups, meta!].every(({ acceptors, q1 }) => left(acceptors).length >= q1);
    this.#keepsCopy = groups.every(({ learners }) => left(learners).length > 0);
    for (const node of nodes) {
      const machine = machines.get(node)!;
      const restart = (): void => {
        if (machine.incarnation !== null) world.crash(machine, "power");
        world.start(machine);
      };
      faults.dataLoss.wipe(machine, downMs);
      this.counts.wipedDisks++;
      queue.after(downMs, restart);
      if (restartMs !== null) queue.after(downMs + restartMs, restart);
      for (const other of left([...machines.keys()])) {
        for (const [from, to] of [[node, other], [other, node]] as const) {
          network.cut(from, to);
          queue.after(downMs + cutMs, () => network.mend(from, to));
        }
      }
    }
  }

  async #keepReading(node: NodeId): Promise<void> {
    const { loop } = this.#world;
    while (this.#stage !== null) {
      for (const consistency of ["local", "linearizable"] as const) {
        attempt(() => this.#read(node, consistency)).catch((error) => loop.fail(error));
      }
      await loop.sleep(2 * pollMs);
    }
  }

  async #read(node: NodeId, consistency: Consistency): Promise<void> {
    const { key, restartMs } = this.#plan;
    const entry = await this.#at(node).services!.kv.get(key, { consistency, timeoutMs: callMs });
    // After a restart, a local read may show the part of the log that the node had fetched until then.
    const mayBeStale = consistency === "local" && restartMs !== null && this.#keepsCopy;
    demand(
      entry !== null || this.#isGivenUp || mayBeStale,
      "recovery",
      () => `a ${consistency} read at n${node} denies the acknowledged key "${key}"`,
    );
  }

  /** The steps of the command that `carillon recover` prints. */
  async #recover(node: NodeId): Promise<void> {
    const { loop, faults: { dataLoss }, samples } = this.#world;
    const control = this.#control(node);
    await control.surveyLosses();
    const emptied = control.emptied();
    const lost = emptied.nodes;
    const giveUp = uncopiedGroups(control.config(), lost, emptied).map(({ label }) => label);
    const forced = control.losses().filter(({ missing }) => missing.some((name) => lost.includes(name)));
    if (forced.length + giveUp.length === 0 || control.silent().length > 0) return;
    demand(!this.#keepsQuorums, "recovery", () => `${lost} count as lost, although every group has a quorum`);
    demand(
      giveUp.length === 0 || !this.#keepsCopy,
      "recovery",
      () => `${giveUp} has a copy, but is to be given up`,
    );
    this.#world.say(() => `an operator recovers without the data of ${lost}, and gives up [${giveUp}]`);
    dataLoss.mayLoseWrites = true;
    samples.forgetStates();
    do {
      for (const by of new Set(control.losses().map(({ by }) => by))) {
        this.counts.forcedAfterWipe +=
          (await this.#control(Number(by.slice(1))).recover(lost, giveUp)).length;
      }
      await loop.sleep(3 * pollMs);
    } while (control.losses().length > 0);
    this.#isGivenUp ||= giveUp.length > 0;
    await this.#until(
      "the recovery",
      () => giveUp.length > 0 ? control.giveUp(lost, giveUp) : control.removeLost(lost),
    );
    this.counts.givenUpAfterWipe += giveUp.length;
  }

  /** Whether the node has the newest configuration, and votes wherever that wants it to. */
  #isSettled(id: NodeId): boolean {
    const { version, pending } = this.#control(id).config();
    const { wholeView, standing, orderer: { topology } } = this.#at(id).node!;
    return pending.length === 0 && standing !== "unconfirmed" &&
      topology.nodes.every((node) => this.#control(node.id).config().version === version) &&
      wholeView().groups.every(({ group, acceptors, voting, coordinator }) =>
        coordinator !== 0 && (voting || !acceptors.includes(id)) &&
        acceptors.join() ===
          (topology.groups.find((one) => one.id === group) ?? topology.meta!).acceptors.join()
      );
  }

  /** Repeats `act` while it fails or returns false. */
  async #until(stage: string, act: () => unknown): Promise<void> {
    this.#stage = stage;
    const onError = ({ message }: Error): void => this.#world.say(() => `an operator is told: ${message}`);
    while (!await attempt(act, onError)) await this.#world.loop.sleep(pollMs);
  }

  #control(node: NodeId): ClusterControl {
    return this.#at(node).member!.control;
  }

  #at(node: NodeId): Incarnation {
    const { incarnation } = this.#world.machines.get(node)!;
    if (incarnation?.up && incarnation.member !== null) return incarnation;
    throw new CarillonError("unreachable", `Cannot reach n${node}: it is down`);
  }
}

async function attempt(act: () => unknown, onError: (error: Error) => void = () => {}): Promise<boolean> {
  try {
    return await act() !== false;
  } catch (error) {
    if (!(error instanceof CarillonError)) throw error;
    onError(error);
    return false;
  }
}
