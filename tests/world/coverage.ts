/** Counts what the clients of a run have exercised. A name `TOPIC: WHAT` has a topic. */
import type { GroupId, Millis } from "../../core/ids.ts";
import type { Topology } from "../../core/topology.ts";
import type { RunningNode } from "../../edge/node/start_node.ts";
import { ownerOf } from "./check/residency.ts";
import type { World } from "./world.ts";

export class Coverage {
  readonly counts: Record<string, number> = { peerRequests: 0, crossGroupCommits: 0 };
  /** By group, when a node first proposed a multi-group command to it. */
  readonly firstMultiGroupAt = new Map<GroupId, Millis>();
  readonly #world: World;

  constructor(world: World) {
    this.#world = world;
  }

  add(name: string): void {
    this.counts[name] = (this.counts[name] ?? 0) + 1;
  }

  /** `client`: its name, such as `register 2` or `visitor of n1`. */
  called(front: string, client: string, code: string): void {
    this.add(`calls by front: ${front}`);
    this.add(`calls by client: ${client.replace(/( of n| )\d+$/, "")}`);
    if (code !== "ok") this.add(`failed calls: ${code}`);
  }

  requested(method: string, url: string): void {
    this.add(`HTTP requests: ${method} ${/\d(\/v3\/.*|(\/v1)?\/\w+)/.exec(url)![1]}`);
  }

  started({ peers, orderer }: RunningNode): void {
    const underLease = orderer.underLease.bind(orderer);
    orderer.underLease = (subscription) => {
      const undelivered = underLease(subscription);
      this.add(undelivered === null ? "unleased" : "leased");
      return undelivered;
    };
    const { multiGroup, multiGroup: { propose } } = orderer;
    multiGroup.propose = (attempt, refused) => {
      for (const group of attempt.groups) {
        if (!this.firstMultiGroupAt.has(group)) this.firstMultiGroupAt.set(group, this.#world.loop.queue.now);
      }
      propose(attempt, refused);
    };
    const send = peers.send.bind(peers);
    peers.send = (...request) => {
      this.add("peerRequests");
      return send(...request);
    };
  }

  /** A transaction on these keys has committed. */
  committed(keys: readonly string[]): void {
    const topology = this.#topology();
    if (new Set(keys.map((key) => ownerOf(topology, key))).size > 1) this.add("crossGroupCommits");
  }

  #topology(): Topology {
    for (const node of this.#world.reachable()) {
      const topology = this.#world.machines.get(node)!.incarnation?.local?.components.topology;
      if (topology !== undefined) return topology;
    }
    return this.#world.plan.topology;
  }
}
