/** Cluster administration on one node: reports the configuration and pending changes, and submits new changes. */
import { CarillonError } from "../../core/errors.ts";
import type { NodeId } from "../../core/ids.ts";
import { groupName, type KeyRange, metaId } from "../../core/topology.ts";
import type { Context } from "../../services/call/context.ts";
import type { CallOptions, Erasing } from "../../services/api.ts";
import { currentLevel } from "../../services/call/levels/command_levels.ts";
import { carrying, type Effects } from "../../services/call/effects.ts";
import { partitionsOf } from "../../services/call/partitions.ts";
import type { LogSelection } from "../../services/log/selection.ts";
import { withoutInvitation } from "./document/deployed_refusal.ts";
import type { Change } from "./document/change.ts";
import { invite, type Invited } from "./changes/membership.ts";
import type { CheckReport, RepairReport } from "./check/report.ts";
import type { ClusterConfig } from "./document/config_view.ts";
import { type ClusterDocument, initialDocument, type PublicKeys } from "./document/document.ts";
import { addGroup, type NewGroup, withUnowned } from "./changes/keys.ts";
import { pendingLists, withMoves } from "./status/move_status.ts";
import { removeGroup } from "./changes/removal.ts";
import { formatInvitation } from "./document/invitation.ts";
import { checkNotPlaced, groupNamed, isInvited, quote, refuse } from "./document/refusals.ts";
import { addGroups, type NamedGroup } from "./changes/spanning.ts";
import type { Eraser } from "./erase/eraser.ts";
import type { PrefixPlacer } from "./controllers/prefix_placer.ts";
import { prefixRange } from "./document/prefixes.ts";
import type { GlobalRemoval, NewGlobal, NewRegion, RegionRemoval } from "./regions/arguments.ts";
import { addRegion, removeRegion } from "./changes/regions/changes.ts";
import { byOperator, logsByOperator } from "./changes/regions/targets.ts";
import { addGlobal, removeGlobal } from "./changes/regions/global.ts";
import { defaultPrefix } from "./document/policy.ts";
import { type Incarnations, incarnationsIn } from "./changes/regions/shards.ts";
import { configOf } from "./status/config_of.ts";
import { close, closedGroups, open } from "./changes/restoring.ts";
import { reassign } from "./controllers/reassign.ts";
import type { RestoreSteps } from "./controllers/restore_steps.ts";
import { RecoveryControl, type RecoveryOptions } from "./recovery_control.ts";
import type { Stops } from "./stop/report.ts";
import type { Actor } from "./rules/rule.ts";
import type { ConfigStore } from "./store/config_store.ts";
import { survivalsNow, survivalsPlanned, survivalWarnings, withSurvivals } from "./status/survivals.ts";

const announcePollMs = 50;
const announcePollsMax = 100;

export type { ClusterConfig };

export interface ControlOptions extends RecoveryOptions {
  /** The node keys in the configuration file. */
  readonly keys: () => PublicKeys;
  /** Whether this node belongs to a generated deployment. */
  readonly isDeployed?: () => boolean;
  readonly stops: Stops;
  readonly context: Context;
  /** The logs of a group, as far as this node can tell. */
  readonly logsIn: (group: string) => Promise<readonly string[]>;
  readonly placer?: PrefixPlacer | undefined;
  readonly eraser?: Eraser | undefined;
  readonly erasures?: Erasing;
  readonly restores: RestoreSteps;
  readonly announceRestore?: (options: CallOptions, replaces: boolean) => Promise<void>;
  /** Releases below it cannot read an invitation. */
  readonly commandLevel?: () => number;
  readonly finishUpgrade?: (lost: readonly string[], options: CallOptions) => Promise<number>;
  /** Returns a new join token and its listing. */
  readonly newToken: () => { readonly token: string; readonly join: string };
}

export class ClusterControl {
  readonly erasures: Erasing | undefined;
  readonly recovery: RecoveryControl;
  readonly #options: ControlOptions;

  constructor(options: ControlOptions, parent?: ClusterControl) {
    this.#options = options;
    this.erasures = options.erasures;
    this.recovery = new RecoveryControl(options, {
      config: () => this.config(),
      change: (change) => this.change(change, false, "recovery"),
      commit: async (change) => this.#configOf(await this.#configStore.change(change, { actor: "recovery" })),
    }, parent?.recovery);
  }

  /** Returns a control for one request: its changes are recorded in `effects`, and stop when `signal` aborts. */
  recording(effects: Effects | undefined, signal?: AbortSignal): ClusterControl {
    return new ClusterControl({ ...this.#options, effects, signal }, this);
  }

  /** The newest configuration that this node knows. */
  config(): ClusterConfig {
    const { configStore, topology, keys } = this.#options;
    const document = configStore?.newest ?? null;
    if (document !== null) return this.#configOf(document);
    return withSurvivals({
      ...configOf(initialDocument(topology, keys())),
      moves: [],
      logMoves: [],
      ...pendingLists([]),
    }, survivalsNow(topology, this.#options.view()));
  }

  /** Like `config`, but a node that has just started first learns of the changes that it has missed or lost. */
  async currentConfig(): Promise<ClusterConfig> {
    await this.#options.configStore?.untilCurrent();
    return this.config();
  }

  /** Undefined if the cluster has no configuration group. */
  get placer(): PrefixPlacer | undefined {
    return this.#options.placer;
  }

  get eraser(): Eraser | undefined {
    return this.#options.eraser;
  }

  /** Whether an operator has drained this node. */
  get isDrained(): boolean {
    const { configStore, self } = this.#options;
    return configStore?.document?.nodes.some(({ id, isDrained }) => id === self && isDrained) ?? false;
  }

  /** Invited nodes that have not joined yet, and on whose votes no group depends. */
  get invited(): readonly NodeId[] {
    const { nodes = [], groups = [] } = this.#options.configStore?.document ?? {};
    return nodes.filter(isInvited).map(({ id }) => id)
      .filter((id) => groups.every(({ acceptors }) => !acceptors.includes(id)));
  }

  /** Resolves when the change is committed; `pending` lists what it still waits for. */
  async change(change: Change, dryRun: boolean, actor: Actor = "operator"): Promise<ClusterConfig> {
    let before!: ClusterDocument;
    const noting: Change = (now, down) => change(before = now, down);
    const document = await this.#configStore.change(noting, { actor, dryRun }).catch((error) =>
      Promise.reject(this.#options.isDeployed?.() ? withoutInvitation(error) : error)
    );
    const warnings = survivalWarnings(before, document, this.#options.view());
    return { ...this.#configOf(document, dryRun), ...warnings.length > 0 && { warnings } };
  }

  moveKeys(
    { from, to }: KeyRange,
    target: string,
    dryRun: boolean,
    pins = true,
    actor?: Actor,
  ): Promise<ClusterConfig> {
    const { topology, context, effects, signal } = this.#options;
    if (topology.order.merge === "rr") {
      const change = (make: Change, dryRun: boolean): Promise<ClusterDocument> =>
        this.#configStore.change(make, { actor: actor ?? "operator", dryRun });
      return reassign(
        context,
        change,
        { range: { from, to }, target, dryRun },
        carrying({ ...signal && { signal } }, effects),
      )
        .then((document) => this.#configOf(document, dryRun));
    }
    const move = byOperator(pins)({ from, to, target });
    return this.change(
      (now, down) => withUnowned(now, { from, to }, target) ?? move(now, down),
      dryRun,
      actor,
    );
  }

  /** Moves the keys and the logs that begin with a prefix. */
  async movePrefix(
    prefix: string,
    target: string,
    dryRun: boolean,
    pins = true,
    actor?: Actor,
  ): Promise<ClusterConfig> {
    const logs = { prefix, homes: await this.#options.homesOf?.({ prefix }) ?? [] };
    return await this.change(
      byOperator(pins)({ ...prefixRange(prefix), target, logs }),
      dryRun,
      actor,
    );
  }

  /** `source`: only the logs in this group. */
  async moveLogs(
    selection: LogSelection,
    source: string | undefined,
    target: string,
    dryRun: boolean,
    pins = true,
    actor?: Actor,
  ): Promise<ClusterConfig> {
    const homes = await this.#options.homesOf?.(selection);
    if ("name" in selection && homes?.length === 0) {
      refuse(`there is no log ${quote(selection.name)}`, "log ls", { kind: "unknown-log" });
    }
    return await this.change(
      (document) => {
        const only = source === undefined ? undefined : groupNamed(document, source).id;
        const sources = homes?.filter((home) => home === (only ?? home)) ?? [];
        return logsByOperator(selection, sources, target, pins)(document);
      },
      dryRun,
      actor,
    );
  }

  /** Adds a group. It has no keys yet. */
  addGroup(name: string, roles: NewGroup, dryRun: boolean): Promise<ClusterConfig> {
    return this.change((...now) => addGroup(name, roles, this.#incarnations)(...now), dryRun);
  }

  addGroups(groups: readonly NamedGroup[], dryRun: boolean): Promise<ClusterConfig> {
    return this.change((...now) => addGroups(groups, this.#incarnations)(...now), dryRun);
  }

  /** Gives a region a policy, a group and a key prefix. */
  async addRegion(name: string, region: NewRegion, dryRun: boolean): Promise<ClusterConfig> {
    const homes = await this.#options.homesOf?.({ prefix: region.prefix ?? defaultPrefix(name) }) ?? [];
    return await this.change(
      (...now) => addRegion(name, region, this.#incarnations, homes)(...now),
      dryRun,
    );
  }

  async removeRegion(name: string, removal: RegionRemoval, dryRun: boolean): Promise<ClusterConfig> {
    const needsHome = removal.to === undefined && !removal.keepGroup;
    const homes = needsHome ? await this.#options.homesOf?.({ prefix: "" }) : [];
    return await this.change(removeRegion(name, removal, homes), dryRun);
  }

  /** Makes the keys and logs with a prefix global. */
  async addGlobal(prefix: string, global: NewGlobal, dryRun: boolean): Promise<ClusterConfig> {
    const homes = await this.#options.homesOf?.({ prefix }) ?? [];
    return await this.change(
      (...now) => addGlobal(prefix, global, homes, this.#incarnations)(...now),
      dryRun,
    );
  }

  async removeGlobal(prefix: string, removal: GlobalRemoval, dryRun: boolean): Promise<ClusterConfig> {
    const homes = await this.#options.homesOf?.({ prefix }) ?? [];
    return await this.change(removeGlobal(prefix, removal, homes), dryRun);
  }

  /** Returns a function from a key, as a binary string, to the name of its group; null if it has none. */
  groupsOfKeys(): (key: string) => string | null {
    const { topology } = this.#options;
    const partitions = partitionsOf(topology);
    return (key) => {
      const [part] = partitions.within(key, `${key}\0`, false);
      return part === undefined ? null : groupName(topology, part.group);
    };
  }

  /** Removes a group without keys and logs. */
  async removeGroup(name: string, dryRun: boolean): Promise<ClusterConfig> {
    const logs = await this.#options.logsIn(name);
    return await this.change((document) => {
      const group = document.groups.find((one) => one.name === name);
      if (group !== undefined) checkNotPlaced(document, group, "remove");
      return removeGroup(name, logs)(document);
    }, dryRun);
  }

  /** The invitation is null for a dry run. */
  async invite(
    node: Omit<Invited, "listing">,
    dryRun: boolean,
  ): Promise<{ readonly config: ClusterConfig; readonly invitation: string | null }> {
    const { topology, keys } = this.#options;
    const hasNoLink = (): boolean => topology.nodes.length === 1 && topology.nodes[0]!.link === "";
    const own = topology.nodes[0]!.name;
    // A node that has just been restarted with a link address announces it shortly.
    for (let tries = 0; hasNoLink() && keys()[own] !== undefined && tries < announcePollsMax; tries++) {
      await this.#pause(announcePollMs);
    }
    if (hasNoLink()) {
      // After the first change, the stored configuration fixes this node's name.
      const name = this.#configStore.document === null ? "NAME" : own;
      throw new CarillonError(
        "config",
        `Cannot invite ${node.name}: this node does not listen for peers. Stop it, run the following on its directory, and invite again: ` +
          `carillon init --node.name ${name} --node.data DIR --listen.link HOST:4101 >> carillon.toml && carillon start --node.name ${name} --node.data DIR`,
      );
    }
    const { token, join } = this.#options.newToken();
    const listed = ({ nodes }: ClusterDocument): string =>
      nodes.find(({ name }) => name === node.name)?.keys.join() ?? "";
    const before = listed(
      await this.#configStore.change((current) => current, { actor: "operator", dryRun: true }),
    );
    const document = await this.#configStore.change((current) => {
      // A later invitation replaces an earlier one, but not a concurrent one.
      if (listed(current) !== before) {
        refuse(`${node.name} was invited by another command at the same time`, "nodes ls");
      }
      return invite({ ...node, listing: join })(current);
    }, { actor: "operator", dryRun });
    return {
      config: this.#configOf(document),
      invitation: dryRun
        ? null
        : formatInvitation(document, node.name, token, this.#options.commandLevel?.() ?? currentLevel),
    };
  }

  /** Measures the round trip to one node of each region to which none is known. */
  async surveyRegions(): Promise<void> {
    const { topology: { nodes }, view, survey, self } = this.#options;
    const peers = new Map(view().peers.map((peer) => [peer.node, peer]));
    const measured = new Set(
      nodes.filter(({ id }) => peers.get(id)?.rttMs != null).map(({ region }) => region),
    );
    const up = nodes.filter(({ id, region }) => !measured.has(region) && peers.get(id)?.suspected === false);
    const chosen = [...new Set(up.map(({ region }) => region))].map((name) => {
      const region = up.filter((node) => node.region === name);
      return region[self % region.length]!.id;
    });
    if (chosen.length > 0) await survey?.(chosen);
  }

  async finishUpgrade(lost: readonly string[]): Promise<number> {
    const { finishUpgrade, effects, signal } = this.#options;
    return await finishUpgrade?.(lost, carrying({ ...signal && { signal } }, effects)) ?? currentLevel;
  }

  async announceRestore(replaces = false): Promise<void> {
    const { announceRestore, effects, signal } = this.#options;
    await announceRestore?.(carrying({ ...signal && { signal } }, effects), replaces);
  }

  async beginRestore(backup: string, names?: readonly string[]): Promise<ClusterConfig> {
    const config = await this.change(close(backup, names), false, "restore");
    await this.#options.restores.untilAdopted(config);
    return config;
  }

  /** Opens these groups to applications, or all that are closed. */
  async finishRestore(names?: readonly string[]): Promise<ClusterConfig> {
    const { restores } = this.#options;
    const document = await this.#configStore.change((current) => current, {
      actor: "operator",
      dryRun: true,
    });
    const ends = await restores.beforeOpening(document, closedGroups(document, names));
    const config = await this.change(open(names, ends), false, "restore");
    if (ends.size > 0) await restores.untilAdopted(config);
    return config;
  }

  get stops(): Stops {
    return this.#options.stops;
  }

  check(): Promise<CheckReport> {
    return this.#options.check.check(this.#options.signal);
  }

  repair(): Promise<RepairReport> {
    return this.#options.check.repair(this.#options.effects);
  }

  readonly #pause = (ms: number): Promise<void> => new Promise((resolve) => this.#options.after(ms, resolve));

  get #incarnations(): Incarnations {
    return incarnationsIn(this.#options.view(), this.#options.self);
  }

  get #configStore(): Pick<ConfigStore, "document" | "change"> {
    const { configStore, effects, signal } = this.#options;
    if (configStore !== null) {
      return {
        document: configStore.document,
        change: (make, how) => configStore.change(make, { ...how, effects, signal }),
      };
    }
    throw new CarillonError(
      "config",
      `Cannot change the cluster: one of its groups has the id ${metaId}, which is reserved for the configuration group`,
    );
  }

  #configOf(document: ClusterDocument, isDryRun = false): ClusterConfig {
    const view = this.#options.view();
    const config = withMoves(configOf(document), document, view);
    return withSurvivals(config, (isDryRun ? survivalsPlanned : survivalsNow)(document, view));
  }
}
