/**
 * Collects the hints of one request: where the keys and logs of its calls are, if this node has no replica of them. A
 * boundary may name a tenant, so a hint covers only what its caller has a grant on. A group's main writer also learns
 * its coordinator, and a client that writes to several groups learns the followers of this node's.
 */
import { CarillonError } from "../../core/errors.ts";
import type { GroupId } from "../../core/ids.ts";
import { groupById, groupsReaching, hasGroup, type Topology } from "../../core/topology.ts";
import type { Key } from "../../services/api.ts";
import type { Context } from "../../services/call/context.ts";
import { type Partition, partitionsOf } from "../../services/call/partitions.ts";
import { knownLog } from "../../services/log/find.ts";
import { type KeyRange, parseBound } from "../../services/machines/keys.ts";
import type { Operation } from "../../services/operations/operation.ts";
import {
  coordinatorField,
  followerFields,
  groupFields,
  hintsBytesMax,
  logField,
  loopRequest,
  rangeField,
} from "../formats/hints.ts";
import type { Caller } from "./caller.ts";
import { needsOf } from "./intents.ts";
import type { MainWriters } from "./main_writers.ts";
import type { Need } from "./needs.ts";
import type { Policy } from "./policy.ts";

export class Hints {
  readonly #context: Context;
  readonly #policy: Policy;
  readonly #caller: Caller;
  readonly #hasUrls: boolean;
  readonly #writers: MainWriters;
  /** The request for the coordinator, until a key or log has used it. */
  #loop: string | null;
  /** The text of each group's hint. */
  readonly #texts = new Map<GroupId, string>();
  /** The fields that they have. */
  readonly #fields = new Set<string>();
  #bytes = 0;
  #isFull = false;
  #hasFollowers = false;
  /** The last range that needs no further hint. The next key is usually in it. */
  #settled: KeyRange = { from: "", to: "" };

  /** `asked`: the request's header. */
  constructor(context: Context, policy: Policy, caller: Caller, asked: string, writers: MainWriters) {
    this.#context = context;
    this.#policy = policy;
    this.#caller = caller;
    this.#hasUrls = asked === "urls";
    this.#writers = writers;
    this.#loop = asked.startsWith(loopRequest) ? asked : null;
  }

  /** "" if there are none. */
  get header(): string {
    return [...this.#texts.values()].join(",");
  }

  /** `log`: the log whose method is called, if any. */
  note(operation: Operation, args: readonly unknown[], log: string): void {
    if (this.#isFull) return;
    if (operation.effect === "read") this.#loop = null;
    try {
      if (operation.scope === "key") return this.#noteKey(parseBound(args[0] as Key, Infinity));
      const needs = needsOf(operation, args, log);
      if (needs.length > 1 && operation.effect !== "read" && !this.#hasFollowers) this.#noteFollowers(needs);
      for (const need of needs) {
        if (need.resource === "keys") this.#noteKey(need.from);
        else if (need.resource === "log") this.#noteLog(need);
      }
    } catch (error) {
      // The call reports its invalid argument.
      if (!(error instanceof CarillonError)) throw error;
    }
  }

  #noteKey(key: string): void {
    const { from, to } = this.#settled;
    if (key >= from && (to === null || key < to)) return;
    const { orderer, peers } = this.#context;
    const partition = partitionsOf(orderer.topology).around(key);
    if (partition === undefined) return;
    if (peers.has(partition.group)) {
      if (this.#loop !== null && this.#clipped(partition, key) !== null) this.#noteLoop(partition.group);
      return void (this.#settled = partition);
    }
    const range = this.#clipped(partition, key);
    if (range !== null) this.#add([partition.group], rangeField(this.#settled = range));
  }

  #clipped({ from, to }: Partition, key: string): KeyRange | null {
    const granted = this.#caller.rights.locatableAround(key);
    if (granted === undefined) return null;
    const range = {
      from: granted.from > from ? granted.from : from,
      to: to === null || granted.to !== null && granted.to < to ? granted.to : to,
    };
    return this.#policy.allows(this.#caller, { resource: "keys", right: "locate", ...range }) ? range : null;
  }

  #noteLog(need: Need & { readonly resource: "log" }): void {
    const { orderer: { topology }, peers } = this.#context;
    const home = knownLog(this.#context, need.name)?.home;
    if (home === undefined || !hasGroup(topology, home)) return;
    // The replicas of a log merge the groups that span its own.
    const groups = groupsReaching(topology, home);
    const isHere = groups.every((group) => peers.has(group));
    if (isHere && this.#loop === null || !this.#policy.allows(this.#caller, need)) return;
    if (isHere) this.#noteLoop(home);
    else this.#add([home, ...groups], logField(need.name));
  }

  #noteFollowers(needs: readonly Need[]): void {
    const { orderer, orderer: { topology }, peers } = this.#context;
    const groups = needs.map((need) =>
      need.resource === "keys"
        ? partitionsOf(topology).around(need.from)?.group
        : need.resource === "log"
        ? knownLog(this.#context, need.name)?.home
        : undefined
    );
    const own = groups.find((group, at) =>
      group !== undefined && peers.has(group) && this.#policy.allows(this.#caller, needs[at]!)
    );
    if (own === undefined || !hasGroup(topology, own)) return;
    if (groups.every((group) => group === undefined || peers.has(group))) return;
    this.#hasFollowers = true;
    const home = topology.nodes.find(({ id }) => id === orderer.self)?.region;
    const followers = groupById(topology, own).learners.flatMap((learner) =>
      topology.nodes.filter(({ id, region }) =>
        id === learner && region === home && id !== orderer.coordinatorOf(own)
      )
    );
    if (followers.length > 0) this.#add([own], followerFields(followers.map(({ name }) => name)));
  }

  #noteLoop(group: GroupId): void {
    const { orderer, orderer: { topology: { nodes } }, replicas } = this.#context;
    const isMain = this.#writers.confirms(group, this.#loop!, replicas.kvs.get(group)?.replica.commands ?? 0);
    this.#loop = null;
    if (!isMain) return;
    const [self, coordinator] = [orderer.self, orderer.coordinatorOf(group)]
      .map((wanted) => nodes.find(({ id }) => id === wanted));
    if (coordinator && coordinator.region === self?.region) {
      this.#add([group], coordinatorField(coordinator.name));
    }
  }

  /** `groups`: the owner, and any others that a node needs to serve the data. */
  #add(groups: readonly GroupId[], field: string): void {
    if (this.#fields.has(field)) return;
    const known = this.#texts.get(groups[0]!);
    const more = known === undefined ? this.#describe(groups) + field : field;
    if (this.#bytes + more.length >= hintsBytesMax) return void (this.#isFull = this.#bytes > 0);
    this.#bytes += more.length + 1;
    this.#fields.add(field);
    this.#texts.set(groups[0]!, (known ?? "") + more);
  }

  #describe(ids: readonly GroupId[]): string {
    const { topology, self } = this.#context.orderer;
    const groups = ids.map((id) => groupById(topology, id));
    const home = topology.nodes.find(({ id }) => id === self)?.region;
    const replicas = topology.nodes.filter(({ id, region }) =>
      region === home && groups.every(({ learners }) => learners.includes(id))
    );
    return groupFields({
      group: groups[0]!.name,
      version: (topology as Topology & { readonly version?: number }).version ?? 0,
      nodes: replicas.map(({ name }) => name),
      // A client that has reached a replica needs no other.
      urls: this.#hasUrls && replicas.every(({ id }) => id !== self) ? replicas.map(({ http }) => http) : [],
    });
  }
}
