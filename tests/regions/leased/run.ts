/**
 * One seed with read leases: real cores and services, and the readers of tests/world/work/eager_reads.ts. Clocks drift as far
 * as is allowed, and jump. Nodes are frozen, cut off and restarted, while an operator moves keys and changes who holds leases.
 */
import type { GroupId, NodeId } from "../../../core/ids.ts";
import { advanceMove, endMove, startMove, switchKeys } from "../../../edge/cluster/changes/keys.ts";
import { demand } from "../../sim/oracle/violation.ts";
import { Prng } from "../../sim/prng.ts";
import { Loop } from "../../world/loop.ts";
import { EagerReads } from "../../world/work/eager_reads.ts";
import { pathsBetween } from "../cuts.ts";
import { Cluster, type Node, pathOf } from "./cluster.ts";

/** The first is always in g1 and the last in g2. The other moves. */
const areas = ["a/", "b/", "n/"];
/** The first leases are granted by then. */
const calmMs = 700;
const faultsMs = 1_500;
/** Time for the lease of the last fault's victim to end. */
const lapseMs = 2_000;

export class LeasedRun {
  readonly loop = new Loop();
  readonly #counts = {
    silences: 0,
    cuts: 0,
    pauses: 0,
    restarts: 0,
    handovers: 0,
    steps: 0,
    policies: 0,
    moves: 0,
  };
  readonly #prng: Prng;
  readonly #cluster: Cluster;
  readonly #ids: readonly NodeId[];
  readonly #readers: EagerReads;
  #isClosing = false;

  constructor(seed: number) {
    const prng = this.#prng = new Prng(seed).split("leased");
    const cluster = this.#cluster = new Cluster(this.loop, prng.split("cluster"));
    this.#ids = cluster.nodes.map(({ id }) => id);
    this.#readers = new EagerReads({
      loop: this.loop,
      areas,
      isClosing: () => this.#isClosing,
      nodes: () => this.#ids,
      ask: (node, call) => cluster.ask(node, call),
    }, prng.split("readers"));
  }

  get counts(): Readonly<Record<string, number>> {
    return { ...this.#readers.counts, ...this.#cluster.counts, ...this.#counts };
  }

  async run(): Promise<void> {
    let isOver = false;
    this.#play().then(() => isOver = true, (error) => this.loop.fail(error));
    await this.loop.run(60_000, () => isOver);
    demand(isOver, "liveness", () => "the run does not finish");
    this.#readers.check();
  }

  async #play(): Promise<void> {
    const [prng, cluster, { loop }] = [this.#prng, this.#cluster, this];
    for (const node of cluster.nodes) cluster.start(node);
    await loop.sleep(calmMs);
    const thinkMs = prng.pick([100, 250]);
    if (prng.chance(0.6)) {
      loop.queue.after(prng.range(0, faultsMs / 2), () => this.#silence(prng.pick(cluster.nodes)));
    }
    // These often fall into the wait for a silent holder.
    for (let faults = prng.pick([0, 1, 1, 2, 4]); faults > 0; faults--) {
      loop.queue.after(prng.range(0, faultsMs), () => this.#injectFault());
    }
    loop.queue.after(faultsMs + lapseMs, () => this.#isClosing = true);
    await Promise.all([
      this.#operate(prng.split("operator")),
      ...[1, 2, 3].map(() => this.#readers.write(thinkMs)),
    ]);
    await this.#readers.visit(prng.pick(this.#ids));
  }

  #injectFault(): void {
    const [prng, cluster, { queue }] = [this.#prng, this.#cluster, this.loop];
    const group = prng.pick([1, 1, 2]);
    const node = prng.chance(0.3) ? this.#coordinatorOf(group) : prng.pick(cluster.nodes);
    const others = this.#ids.filter((id) => id !== node.id);
    // Long enough for a lease to lapse, or for the holder to be removed, or for neither.
    const lastsMs = prng.pick([300, 900, 2_500, 2_500]) * prng.range(0.8, 1.2);
    if (prng.chance(0.5)) queue.after(prng.range(0, 1_000), () => this.#step(node));
    switch (prng.pick(["cut", "cut", "cut", "pause", "pause", "slow", "crash", "stop", "handover"])) {
      case "cut": {
        const far = prng.chance(0.7) ? others : prng.sample(others, prng.between(1, others.length - 1));
        const [out, back] = [pathsBetween([node.id], far), pathsBetween(far, [node.id])];
        this.#counts.cuts++;
        return void queue.after(lastsMs, cluster.cuts.add(prng.pick([out, back, [...out, ...back]])));
      }
      case "pause":
        this.#counts.pauses++;
        return node.machine.pause(lastsMs);
      case "slow": {
        const byMs = prng.pick([200, 700, 1_400]);
        for (const other of prng.sample(others, prng.between(1, others.length))) {
          const path = prng.chance(0.7) ? pathOf(other, node.id) : pathOf(node.id, other);
          cluster.slowPaths.set(path, byMs);
          queue.after(lastsMs, () => cluster.slowPaths.delete(path));
        }
        return;
      }
      case "crash":
        return this.#restart(node, prng.pick([1, 100, lastsMs]));
      case "stop":
        node.process?.host.submit({ kind: "stopping" });
        return void queue.after(prng.range(0, 400), () => this.#restart(node, 50));
      case "handover":
        this.#counts.handovers++;
        return this.#coordinatorOf(group).process?.orderer.handover(group, 0);
    }
  }

  /** The node hears nothing until its lease has ended, which one of its clocks may hide. */
  #silence(node: Node): void {
    const [prng, { queue }] = [this.#prng, this.loop];
    const lastsMs = prng.range(2_500, 3_000);
    if (prng.chance(0.6)) queue.after(prng.range(0, 500), () => node.machine.step(-2_000));
    this.#counts.silences++;
    if (prng.chance(node.machine.suspends ? 0.7 : 0.2)) return node.machine.pause(lastsMs);
    const out = prng.chance(0.7) ? pathsBetween([node.id], this.#ids) : [];
    queue.after(lastsMs, this.#cluster.cuts.add([...pathsBetween(this.#ids, [node.id]), ...out]));
  }

  #step({ machine }: Node): void {
    this.#counts.steps++;
    machine.step(this.#prng.range(-1, 0.5) * this.#prng.pick([300, 3_000, 3_000, 3_600_000]));
  }

  #restart(node: Node, downMs: number): void {
    if (node.process === null) return;
    this.#counts.restarts++;
    this.#cluster.crash(node);
    this.loop.queue.after(downMs, () => node.machine.run(() => this.#cluster.start(node)));
  }

  #coordinatorOf(group: GroupId): Node {
    const { nodes } = this.#cluster;
    return nodes.find(({ id, process }) => process?.orderer.coordinatorOf(group) === id) ?? nodes[0]!;
  }

  async #operate(prng: Prng): Promise<void> {
    for (let changes = prng.between(0, 2); changes > 0; changes--) {
      this.loop.queue.after(prng.range(0, faultsMs + lapseMs / 2), () => this.#changePolicy(prng));
    }
    for (let moves = prng.pick([0, 0, 1, 2]); moves > 0 && !this.#isClosing; moves--) {
      await this.loop.sleep(prng.range(0, faultsMs));
      await this.#move(prng);
    }
  }

  #changePolicy(prng: Prng): void {
    const [id, ids] = [prng.pick([1, 2]), this.#ids];
    const holders = prng.sample(ids, prng.pick([0, 1, 2, ids.length]));
    this.#counts.policies++;
    const former = this.#cluster.nodes.find((node) => !holders.includes(node.id));
    // It has acknowledged its removal by then, so writes no longer wait for it.
    if (former && prng.chance(0.3)) this.loop.queue.after(prng.range(50, 400), () => this.#silence(former));
    this.#cluster.change((document) => ({
      ...document,
      groups: document.groups.map((group) => {
        const { leaseHolders: _, ...rest } = group;
        return group.id !== id ? group : holders.length === 0 ? rest : { ...rest, leaseHolders: holders };
      }),
    }));
  }

  /** The stages of edge/cluster/controllers/move_driver.ts, with a configuration that needs no group. */
  async #move(prng: Prng): Promise<void> {
    const cluster = this.#cluster;
    cluster.change(startMove("b/", "b0", (cluster.document.moves ?? 0) % 2 === 0 ? "g2" : "g1"));
    const move = cluster.document.openMoves![0]!;
    const commit = (): Promise<boolean> => {
      cluster.change(advanceMove(move, "committed"));
      return Promise.resolve(true);
    };
    const task = () => ({
      ...move,
      attempt: prng.next() || 1,
      concurrent: { settled: move.number - 1, commit },
    });
    const { signal } = new AbortController();
    const insist = async (step: Parameters<Cluster["ask"]>[1]): Promise<void> => {
      while (
        await cluster.ask(prng.pick(this.#ids), (services) => step(services).then(() => true)) === null
      ) {
        await this.loop.sleep(200);
      }
    };
    await insist((services) => services.moveKeys(task(), signal));
    cluster.change(switchKeys(move));
    await insist((services) => services.clearKeys(move.source, task()));
    cluster.change(endMove(move));
    this.#counts.moves++;
  }
}
