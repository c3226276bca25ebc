/**
 * A cluster that changes at random under load: votes move, nodes join, leave, are drained, killed and replaced.
 * `bun tests/chaos/changes.ts --changes 200 [--seed 7]`. Everything that clients were told is checked afterwards.
 */
import { parseArgs } from "node:util";
import type { ClusterConfig } from "../../edge/cluster/control.ts";
import { Random } from "../fuzz/random.ts";
import { clusterConfig, newMachine } from "../harness/operator.ts";
import { builtCommand, RealCluster, type RealNode } from "../harness/real_cluster.ts";
import { elapse, until } from "../harness/until.ts";
import { checkNotes } from "./check.ts";
import type { Load } from "./load.ts";
import { request } from "./request.ts";
import { acknowledged, startLoad, writeGap } from "./scenarios.ts";
import { amount } from "./amount.ts";

export interface ChangesOptions {
  readonly changes: number;
  readonly seed: number;
  readonly command?: readonly string[];
  readonly log?: (line: string) => void;
}

export interface Changed {
  /** How often each kind of change was made. */
  readonly kinds: ReadonlyMap<string, number>;
  readonly writes: number;
}

/** The linearizability check searches whole histories, so a new load begins before they grow long. */
const changesPerLoad = 20;

/** Throws if an acknowledged write is lost, or if a history is not linearizable. */
export async function changeAtRandom(
  { changes, seed, command, log = () => {} }: ChangesOptions,
): Promise<Changed> {
  log(`seed ${seed}`);
  const kinds = new Map<string, number>();
  let writes = 0;
  for (let done = 0; done < changes;) {
    await using cluster = await RealCluster.start(command === undefined ? {} : { command });
    const load = await startLoad(cluster);
    const random = new Random(seed + done);
    const operator = new RandomOperator(cluster, load, { random, command });
    for (const end = Math.min(changes, done + changesPerLoad); done < end; done++) {
      const at = performance.now();
      const { kind, text } = await operator.change();
      kinds.set(kind, (kinds.get(kind) ?? 0) + 1);
      const [tookMs, gapMs] = [performance.now() - at, writeGap(load, at, performance.now())];
      log(`${done + 1}: ${text}: ${tookMs.toFixed(0)} ms, longest gap ${gapMs.toFixed(0)} ms`);
      await acknowledged(cluster, load, 20, 20_000);
    }
    await load.stop();
    await checkNotes(cluster.nodes.filter(({ running }) => running), load.notes);
    writes += load.notes.acknowledgedAt.length;
  }
  return { kinds, writes };
}

interface Made {
  readonly kind: string;
  readonly text: string;
}

class RandomOperator {
  readonly #cluster: RealCluster;
  readonly #load: Load;
  readonly #random: Random;
  readonly #command: readonly string[] | undefined;
  #joined = 3;
  /** Kinds of change still to come before any comes again. */
  #ahead: (() => Promise<Made>)[] = [];
  /** Whether there is a second group, and whether it has the keys that move. */
  #hasSide = false;
  #isAtSide = false;

  constructor(
    cluster: RealCluster,
    load: Load,
    { random, command }: { readonly random: Random; readonly command: readonly string[] | undefined },
  ) {
    this.#cluster = cluster;
    this.#load = load;
    this.#random = random;
    this.#command = command;
  }

  /** Resolves when the change is complete. */
  async change(): Promise<Made> {
    if (this.#ahead.length === 0) {
      this.#ahead = [
        this.#join,
        this.#replace,
        this.#remove,
        this.#drain,
        this.#moveVotes,
        this.#moveVotes,
        this.#moveKeys,
        this.#moveReplicas,
        this.#removeGroup,
      ];
    }
    const [next] = this.#ahead.splice(this.#random.below(this.#ahead.length), 1);
    return await next!.call(this);
  }

  get #members(): RealNode[] {
    return this.#cluster.nodes.filter(({ running }) => running);
  }

  async #moveVotes(): Promise<Made> {
    const left = this.#members;
    const count = this.#random.pick([1, 2, 3, 3, 4, 5].filter((size) => size <= left.length));
    const chosen = Array.from({ length: count }, () => left.splice(this.#random.below(left.length), 1)[0]!);
    const names = chosen.map(({ name }) => name).join();
    const victims = this.#random.chance(0.1)
      ? this.#members
      : this.#random.chance(0.3)
      ? [this.#random.pick(this.#members)]
      : [];
    const { groups } = await clusterConfig(this.#members[0]!);
    const { name: group } = this.#random.pick(groups);
    const shape = this.#random.pick(["star", "ring"]);
    const asked = this.#ask("PUT", `/v1/groups/${group}?acceptors=${names}&shape=${shape}`);
    await Promise.all([asked, this.#crash(victims)]);
    const killed = victims.map(({ name }) => name).join();
    return {
      kind: "move votes",
      text: `votes of ${group} move to ${names}, ${shape}${killed && ` while ${killed} crash`}`,
    };
  }

  /** Some of the registers, and some of the keys that are written once, go to the group that does not have them. */
  async #moveKeys(): Promise<Made> {
    if (!this.#hasSide) {
      const names = this.#members.slice(0, 3).map(({ name }) => name).join();
      await this.#ask("POST", `/v1/groups?name=side&acceptors=${names}`);
      this.#hasSide = true;
    }
    const target = this.#isAtSide ? "main" : "side";
    await this.#ask("PUT", `/v1/groups/${target}/keys?from=once/5&to=register/3`);
    this.#isAtSide = !this.#isAtSide;
    return { kind: "move keys", text: `keys move to ${target}` };
  }

  /** Some nodes stop replicating a group, and others begin. One replicates all groups, so that keys can move. */
  async #moveReplicas(): Promise<Made> {
    const { groups } = await clusterConfig(this.#members[0]!);
    const { name: group, acceptors } = this.#random.pick(groups);
    const all = this.#members.map(({ name }) => name);
    const able = all.filter((name) =>
      groups.every((one) => one.name === group || one.learners.includes(name))
    );
    const learners = all.filter((name) =>
      acceptors.includes(name) || name === able[0] || this.#random.chance(0.5)
    );
    await this.#ask("PUT", `/v1/groups/${group}?learners=${learners.join()}`);
    return { kind: "move replicas", text: `${learners.join()} learn ${group}` };
  }

  /** The second group goes when it has no keys. A later move makes a new one. */
  async #removeGroup(): Promise<Made> {
    if (this.#isAtSide) await this.#moveKeys();
    await this.#ask("DELETE", "/v1/groups/side");
    this.#hasSide = false;
    return { kind: "remove group", text: "the second group is removed" };
  }

  /** Kills the nodes simultaneously, shortly after the change was requested, and restarts them. */
  async #crash(victims: readonly RealNode[]): Promise<void> {
    await elapse(this.#random.below(60), "a crash at a random moment");
    for (const node of victims) node.signal("SIGKILL");
    for (const node of victims) await node.kill();
    for (const node of victims) node.start();
    for (const node of victims) await node.ready();
  }

  async #drain(): Promise<Made> {
    const { name } = this.#random.pick(this.#members);
    const path = `/v1/nodes/${name}/drain`;
    await this.#ask("PUT", path);
    await acknowledged(this.#cluster, this.#load, 20, 20_000);
    await this.#ask("DELETE", path);
    return { kind: "drain", text: `${name} is drained and taken back` };
  }

  async #join(): Promise<Made> {
    const node = await this.#newNode();
    return { kind: "join", text: `${node.name} joins` };
  }

  async #remove(): Promise<Made> {
    // Small groups can need every member between them. A new node has no votes, so it is always dispensable.
    if (this.#members.length < 3 || (await this.#dispensable()).length === 0) await this.#newNode();
    const node = this.#random.pick(await this.#dispensable());
    await this.#ask("DELETE", `/v1/nodes/${node.name}`);
    await this.#gone(node);
    return { kind: "remove", text: `${node.name} leaves` };
  }

  /** A node dies, and a new machine takes its place. */
  async #replace(): Promise<Made> {
    const successor = await this.#newNode();
    const others = this.#members.filter((one) => one !== successor);
    const dispensable = (await this.#dispensable()).filter((one) => one !== successor);
    const isKilled = dispensable.length > 0 && this.#random.chance(0.5);
    const node = this.#random.pick(isKilled ? dispensable : others);
    if (isKilled) await node.kill();
    await this.#ask("PUT", `/v1/nodes/${node.name}/successor?by=${successor.name}`);
    await this.#gone(node);
    return {
      kind: "replace",
      text: `${successor.name} replaces ${node.name}${isKilled ? ", which was killed" : ""}`,
    };
  }

  /** Nodes without which every group still has a majority, and data. */
  async #dispensable(): Promise<RealNode[]> {
    const { groups } = await clusterConfig(this.#members[0]!);
    return this.#members.filter(({ name }) =>
      groups.every(({ acceptors }) => acceptors.length > 2 || !acceptors.includes(name))
    );
  }

  async #newNode(): Promise<RealNode> {
    const node = await newMachine(this.#cluster, `n${++this.#joined}`, {
      ...(this.#command === undefined ? {} : { command: this.#command }),
    });
    const query = `name=${node.name}&link=127.0.0.1:${node.linkPort}&http=${node.url}`;
    const { invitation } = await this.#ask("POST", `/v1/nodes?${query}`) as { invitation?: string };
    node.args = ["--node.data", node.directory, "--join", invitation!];
    node.start();
    if (this.#random.chance(0.3)) {
      // The same command resumes an interrupted join at any stage.
      await elapse(this.#random.below(2_000), "a crash at a random moment");
      await node.kill();
      node.start();
    }
    await node.ready();
    this.#load.move(this.#members.map(({ url }) => url));
    return node;
  }

  async #gone(node: RealNode): Promise<void> {
    if (node.running) await until(`${node.name} has ended`, () => !node.running);
    this.#load.move(this.#members.map(({ url }) => url));
  }

  /** Sends the request to any node, with retries, and waits until the change is complete. */
  async #ask(method: string, path: string): Promise<ClusterConfig> {
    const nodes = this.#members.filter(({ name }) => !path.startsWith(`/v1/nodes/${name}`));
    let said = "";
    for (let tries = 0; tries < 100; tries++) {
      const node = this.#random.pick(nodes);
      const reply = await request(node.url + path, { method });
      if (reply.kind === "answer" && reply.status < 300) {
        // The node that answered may itself have yet to learn of the change.
        const made = JSON.parse(reply.body) as ClusterConfig;
        await until(`${method} ${path} is complete`, async () => {
          // It may have crashed, and be about to come back.
          const seen = await clusterConfig(node).catch(() => null);
          return seen !== null && seen.version >= made.version && seen.pending.length === 0;
        }, 30_000);
        return made;
      }
      said = reply.kind === "answer" ? reply.body : reply.reason;
      if (reply.kind === "answer") break;
      await elapse(200, "back-off");
    }
    throw new Error(`Cannot change the cluster by ${method} ${path}: ${said}`);
  }
}

if (import.meta.main) {
  const { values } = parseArgs({
    options: { changes: { type: "string", default: "200" }, seed: { type: "string" } },
  });
  const { kinds, writes } = await changeAtRandom({
    changes: amount("changes", values.changes),
    seed: Number(values.seed ?? Math.floor(Math.random() * 1e9)),
    command: builtCommand(),
    log: console.log,
  });
  console.log(
    `${[...kinds].map(([kind, times]) => `${kind} ${times}`).join(", ")}; ${writes} writes, none lost`,
  );
}
