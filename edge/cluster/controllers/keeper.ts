/**
 * Keeps the groups of regions placed as their policies say, while nodes join, return and change their region. Only a
 * group's coordinator acts for it: it sees all of its members, and no second opinion can undo its change.
 */
import type { GroupId, NodeId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import type { GroupSpec } from "../../../core/topology.ts";
import { type ClusterDocument, withGroupReplaced } from "../document/document.ts";
import { learnersOf } from "../changes/learners.ts";
import { silentIn } from "../document/placement.ts";
import { canVote } from "../document/refusals.ts";
import { hasBegun } from "../document/voters.ts";
import { endRegion } from "../changes/regions/changes.ts";
import { betterRoundTrips } from "../regions/distances.ts";
import {
  policyOf,
  type RegionPolicy,
  type RoundTrip,
  shardsOf,
  withPolicyReplaced,
} from "../document/policy.ts";
import { awaitsTurn, isAdvancing, unfitSpares } from "../changes/regions/repair.ts";
import { hasRepairs, Repairer, type RepairerOptions } from "./repairer.ts";
import { groupsOfShards, membersOf, placed, withNodesExchanged } from "../changes/regions/roles.ts";
import { hasShardStep, incarnationsIn, shardStepDelayMs, stepShards } from "../changes/regions/shards.ts";
import type { Contents } from "../regions/spread.ts";
import { nullIfHostUnknown } from "../rules/hosts.ts";

export { sampleMs } from "./member_health.ts";

/** Roles change only after this many consecutive polls have planned the same ones. */
const stablePolls = 4;
/** The reconciler's poll interval while there is work. */
export const pollMs = 250;
/** Load only adds to a round trip, so the least of many samples counts. That of a new region is needed sooner. */
const samplesFirst = 3;
const samplesLater = 30;

export interface KeeperOptions extends RepairerOptions {
  readonly self: NodeId;
  /** `contents` is empty unless this node runs its region's balancer. */
  readonly balancer?: { contents(): Promise<Contents> } | undefined;
  /** Makes the view have round trips to these nodes, with which this one may share no group. */
  readonly survey?: (nodes: readonly NodeId[]) => Promise<void>;
}

export class RegionKeeper {
  readonly #options: KeeperOptions;
  readonly #repairer: Repairer;
  /** By subject: what the latest polls have planned, and how many agreed. */
  readonly #planned = new Map<string, { readonly plan: string; readonly polls: number }>();
  /** The least round trip to each region among the latest samples. */
  readonly #leastMs = new Map<string, number>();
  #samples = 0;
  /** The regions that this node has measured, and the consecutive samples that have contacted others. */
  readonly #surveyed = new Set<string>();
  #surveys = 0;

  constructor(options: KeeperOptions) {
    this.#options = options;
    this.#repairer = new Repairer(options);
  }

  /** Whether `poll` could have work if this node coordinated its groups, and all nodes were up. */
  isBusy(document: ClusterDocument): boolean {
    return this.#own(document).some(({ policy, group }) =>
      policy.successor !== undefined || placed(document, policy, [], false, group.id) !== group ||
      !hasBegun(group, this.#options.view()) ||
      group.id === policy.group &&
        (hasShardStep(document, policy) || withNodesExchanged(document, policy, []) !== document)
    );
  }

  /** Whether `sample` should be called. */
  measures(document: ClusterDocument): boolean {
    return this.#atHome(document)?.survive === "region" || hasRepairs(document) &&
        (document.meta.acceptors.includes(this.#options.self) || this.#own(document).length > 0);
  }

  async poll(document: ClusterDocument): Promise<void> {
    const { configStore, view } = this.#options;
    for (const { policy: { name, successor, shards, group: first }, group: { id } } of this.#own(document)) {
      if (
        id === first && successor !== undefined && this.#coordinates(id) &&
        endRegion(name)(document) !== document
      ) {
        await configStore.change(endRegion(name), { actor: "reconciler" });
        continue;
      }
      if (id === first) await this.#stepShards(document, id);
      const { roles, document: planned } = this.#plan(document, id);
      if (!this.#isStable(`roles ${id}`, roles)) continue;
      if (shards !== undefined && !await this.#repairer.hasRoom(document, planned)) continue;
      await configStore.change((current) => {
        const plan = this.#plan(current, id);
        if (plan.roles !== roles) return current;
        const [before, after] = [current, plan.document].map(({ groups }) =>
          groups.find((one) => one.id === id)!
        );
        this.#repairer.noteChange(current, before!, after!, silentIn(view()));
        return plan.document;
      }, { actor: "keeper" }).catch(nullIfHostUnknown);
    }
  }

  /** Call this every `sampleMs`. */
  async sample(document: ClusterDocument): Promise<void> {
    await Promise.all([this.#repairer.sample(document), this.#measure(document)]);
  }

  /** Call this when the samples end. */
  rest(): void {
    this.#repairer.rest();
  }

  /** The first shard's coordinator takes the steps that concern several shards, between their repairs. */
  async #stepShards(document: ClusterDocument, first: GroupId): Promise<void> {
    const { configStore, self, balancer } = this.#options;
    const step = (current: ClusterDocument, contents?: Contents): ClusterDocument => {
      const [policy, view] = [policyOf(current, first), this.#options.view()];
      if (!policy || !this.#coordinates(first) || isAdvancing(current, policy, view)) return current;
      const down = [
        ...silentIn(view),
        ...this.#repairer.onProbation(current),
        ...unfitSpares(current, policy, view),
      ];
      const next = stepShards(current, policy, down, incarnationsIn(view, self), contents);
      return next === current ? withNodesExchanged(current, policy, down) : next;
    };
    const planOf = (current: ClusterDocument, next: ClusterDocument): string => {
      if (next === current) return "";
      const policy = policyOf(next, first)!;
      return JSON.stringify([shardsOf(policy), policy.emptying, groupsOfShards(next, policy).map(membersOf)]);
    };
    const policy = policyOf(document, first)!;
    if (policy.shards === undefined) return;
    const next = step(document);
    const plan = planOf(document, next);
    if (!this.#isStable(`shards ${first}`, plan, shardStepDelayMs(policy, next))) return;
    if (!await this.#repairer.hasRoom(document, next)) return;
    const isFirstJob = policy.attempt === undefined && policyOf(next, first)!.attempt !== undefined;
    const contents = isFirstJob ? await balancer?.contents() : undefined;
    await configStore.change((current) => {
      const next = step(current, contents);
      if (planOf(current, next) !== plan) return current;
      MARK: mark?.("shards: about to create one", next.groups.length > current.groups.length);
      MARK: mark?.("shards: about to empty one", policyOf(next, first)!.emptying !== undefined);
      MARK: mark?.("shards: about to close one", closedIn(next) > closedIn(current));
      return next;
    }, { actor: "automatic" }).catch(nullIfHostUnknown);
  }

  /** Counts a poll, and returns whether enough in a row have had this plan. An empty plan is none. */
  #isStable(subject: string, plan: string, delayMs = 0): boolean {
    const before = this.#planned.get(subject);
    const polls = before?.plan === plan ? before.polls + 1 : 1;
    const isStable = plan !== "" && polls >= Math.max(stablePolls, delayMs / pollMs);
    if (plan === "" || isStable) this.#planned.delete(subject);
    else this.#planned.set(subject, { plan, polls });
    return isStable;
  }

  /** Stores the round trips from the home region when they differ from the assumed ones. */
  async #measure(document: ClusterDocument): Promise<void> {
    const { configStore, view, survey } = this.#options;
    const policy = this.#atHome(document);
    if (policy?.survive !== "region" || !this.#coordinates(policy.group)) return;
    const down = silentIn(view());
    const others = document.nodes.filter((node) =>
      node.region !== policy.name && canVote(node) && !down.includes(node.id)
    );
    // Far nodes are contacted only to measure a region for the first time, so an idle node's traffic stays level.
    const unknown = new Map(
      others.filter(({ region }) => !this.#surveyed.has(region)).map(({ id, region }) => [region, id]),
    );
    if (unknown.size > 0) await survey?.([...unknown.values()]);
    const regions = new Map(others.map(({ id, region }) => [id, region]));
    for (const { node, rttMs } of view().peers) {
      const region = regions.get(node);
      if (region === undefined || rttMs === null) continue;
      this.#leastMs.set(region, Math.min(Math.round(rttMs), this.#leastMs.get(region) ?? Infinity));
    }
    this.#samples++;
    this.#surveys = unknown.size > 0 ? this.#surveys + 1 : 0;
    if (unknown.size > 0 ? this.#surveys < samplesFirst : this.#samples < samplesLater) return;
    const measured = [...this.#leastMs].map(([region, ms]): RoundTrip => ({ region, ms }));
    for (const region of unknown.keys()) this.#surveyed.add(region);
    this.#leastMs.clear();
    this.#samples = this.#surveys = 0;
    if (betterRoundTrips(policy, measured) === null) return;
    await configStore.change((current) => {
      const now = this.#atHome(current);
      if (now?.name !== policy.name) return current;
      const roundTrips = betterRoundTrips(now, measured);
      return roundTrips === null ? current : withPolicyReplaced(current, { ...now, roundTrips });
    }, { actor: "keeper" });
  }

  /** `roles` identifies the plan, and is empty if there is nothing for this node to change. */
  #plan(
    document: ClusterDocument,
    id: GroupId,
  ): { readonly document: ClusterDocument; readonly roles: string } {
    const policy = policyOf(document, id);
    if (policy === undefined || !this.#coordinates(id)) return { document, roles: "" };
    const view = this.#options.view();
    const before = document.groups.find((group) => group.id === id)!;
    if (awaitsTurn(document, policy, before, view)) return { document, roles: "" };
    const absent = this.#repairer.absentFrom(document, before);
    const group = placed(document, policy, absent, !hasBegun(before, view), id);
    return {
      document: withGroupReplaced(document, group),
      roles: group === before ? "" : `${group.acceptors} ${learnersOf(group)}`,
    };
  }

  #coordinates(id: GroupId): boolean {
    return this.#options.view().groups.some(({ group, coordinates }) => group === id && coordinates !== 0);
  }

  /** The shards in which this node votes, or does until their new acceptors take over. */
  #own(document: ClusterDocument): readonly { readonly policy: RegionPolicy; readonly group: GroupSpec }[] {
    const { regions = [], groups } = document;
    if (regions.length === 0) return [];
    const { self, view } = this.#options;
    const voting = new Set([
      ...groups.filter(({ acceptors }) => acceptors.includes(self)).map(({ id }) => id),
      ...view().groups.filter(({ acceptors }) => acceptors.includes(self)).map(({ group }) => group),
    ]);
    return regions.flatMap((policy) =>
      groupsOfShards(document, policy).filter(({ id }) => voting.has(id)).map((group) => ({ policy, group }))
    );
  }

  /** The policy of this node's region, if the node votes in its group. */
  #atHome({ nodes, groups, regions }: ClusterDocument): RegionPolicy | undefined {
    const { self } = this.#options;
    const home = nodes.find(({ id }) => id === self)?.region;
    const policy = regions?.find(({ name }) => name === home);
    return groups.some(({ id, acceptors }) => id === policy?.group && acceptors.includes(self))
      ? policy
      : undefined;
  }
}

function closedIn({ groups }: ClusterDocument): number {
  return groups.filter(({ closed }) => closed !== undefined).length;
}
