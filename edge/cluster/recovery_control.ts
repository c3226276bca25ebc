/** Disaster recovery on one node: reports which nodes and quorums are lost, forces groups, and removes the lost nodes. */
import type { GroupId, NodeId } from "../../core/ids.ts";
import { errorFrom } from "../../core/reasons.ts";
import { everyGroup, type NodeView } from "../../core/view.ts";
import type { Effects } from "../../services/call/effects.ts";
import type { LogSelection } from "../../services/log/selection.ts";
import { type Incarnations, incarnationsIn } from "./changes/regions/shards.ts";
import { closing } from "./changes/restoring.ts";
import type { ClusterCheck } from "./check/check.ts";
import type { RecoveryResult } from "./check/report.ts";
import { forceGroups, type Forcing } from "./controllers/force_groups.ts";
import type { Change } from "./document/change.ts";
import type { ClusterConfig, Emptied, QuorumLoss } from "./document/config_view.ts";
import { isInvited } from "./document/refusals.ts";
import {
  checkNamed,
  checkSilent,
  checkSurvivors,
  confirmSilent,
  earlierSteps,
  emptiedOf,
  giveUpLost,
  lossesOf,
  recoverCommand,
  removeLost,
  silentMembers,
  type Situation,
  uncopiedGroups,
  withoutEmptied,
} from "./recovery/recovery.ts";
import type { Diagnosis } from "./recovery/diagnosis.ts";
import { confirmLost, diagnosisAt, type Inquiry, type ReportSource } from "./recovery/inquiry.ts";
import { abandonRecovery, contestedSurvivors } from "./recovery/abandon.ts";
import type { ConfigStore } from "./store/config_store.ts";

const forcePollMs = 50;
const forcePollsMax = 100;

export interface RecoveryOptions extends Forcing {
  readonly configStore: ConfigStore | null;
  readonly check: ClusterCheck;
  /** Includes the configuration group. */
  readonly view: () => NodeView;
  /** Contacts these nodes (default: all), with which this node may exchange no heartbeats otherwise. */
  readonly survey?: (nodes?: readonly NodeId[]) => Promise<void>;
  readonly reports: ReportSource;
  readonly after: (ms: number, callback: () => void) => unknown;
  /** The groups that have some of these logs. If absent, there are no logs. */
  readonly homesOf?: (selection: LogSelection) => Promise<readonly GroupId[]>;
  readonly effects?: Effects | undefined;
}

/** How a recovery reads and changes the cluster's configuration. */
interface Configuration {
  config(): ClusterConfig;
  /** See `ClusterControl.change`. */
  change(change: Change): Promise<ClusterConfig>;
  /** Like `change`, but adds no warnings about fault tolerance, and does not reword a refusal. */
  commit(change: Change): Promise<ClusterConfig>;
}

export class RecoveryControl {
  readonly #options: RecoveryOptions;
  readonly #configuration: Configuration;
  /** The incarnations that were seen without their data. A recovery still names them after it has forced their groups. */
  readonly #seenEmptied: Map<NodeId, number>;

  /** `parent`: the node's own control, if this one serves a single request. */
  constructor(options: RecoveryOptions, configuration: Configuration, parent?: RecoveryControl) {
    this.#options = options;
    this.#configuration = configuration;
    this.#seenEmptied = parent === undefined ? new Map() : parent.#seenEmptied;
  }

  /** Call before `losses` and `silent`. A recovery needs first-hand knowledge of liveness, so it contacts all nodes. */
  async surveyLosses(): Promise<void> {
    const { view, survey } = this.#options;
    if (everyGroup(view()).some(({ missing, coordinator }) => missing.length > 0 || coordinator === 0)) {
      await survey?.();
    }
  }

  /** The groups that have no quorum. */
  losses(): readonly QuorumLoss[] {
    const { topology, view } = this.#options;
    return lossesOf(topology, view());
  }

  /** The members that this node cannot reach. A recovery must name all of them. */
  silent(): readonly string[] {
    return silentMembers(this.#situation);
  }

  diagnosis(): Promise<Diagnosis> {
    return diagnosisAt(this.#inquiry(() => this.emptied()));
  }

  earlierSteps(): ReturnType<typeof earlierSteps> & { readonly contested: readonly string[] } {
    const { topology, view, configStore } = this.#options;
    return {
      ...earlierSteps(this.#situation, configStore?.newest),
      contested: contestedSurvivors(topology, view()),
    };
  }

  emptied(): Emptied {
    const { topology, view } = this.#options;
    const emptied = emptiedOf(topology, view());
    const incarnations = this.#incarnations;
    for (const { id, name } of topology.nodes) {
      if (emptied.nodes.includes(name)) this.#seenEmptied.set(id, incarnations.get(id) ?? 0);
    }
    return emptied;
  }

  /**
   * Forces the groups of which this node has the longest log to continue without the `lost` nodes. Returns the names
   * of these groups, and of those that were forced earlier.
   */
  async recover(lost: readonly string[], giveUp: readonly string[] = []): Promise<readonly string[]> {
    await this.surveyLosses();
    return await forceGroups(this.#options, lost, () => ({ ...this.#situation, giveUp }), this.#inquiry());
  }

  /** Call this once every group has a coordinator again. */
  async removeLost(lost: readonly string[]): Promise<ClusterConfig> {
    const { topology, view, emptied } = this.#situation;
    checkSilent(lost, { topology, view, emptied });
    if (emptied.groups.length > 0) checkSurvivors(topology, lost, [], emptied);
    return await this.#configuration.commit(removeLost(withoutEmptied(lost, emptied), view));
  }

  /** Like `removeLost`, but empty groups replace those that only the lost nodes had. `names`: these, or their regions. */
  async giveUp(
    lost: readonly string[],
    names: readonly string[],
    restoring?: string,
  ): Promise<ClusterConfig> {
    const { topology, view, self, homesOf } = this.#options;
    if (!topology.nodes.some(({ name }) => lost.includes(name))) return await this.removeLost(lost);
    await this.surveyLosses();
    const situation = this.#situation;
    checkSilent(lost, situation);
    checkNamed(this.silent(), lost, names);
    // This throws if the catalog is lost too, because it had not left the first group.
    await homesOf?.({ prefix: "" });
    const change = giveUpLost(
      lost,
      names,
      view(),
      { self, now: view().groups[0]!.clock, incarnations: this.#incarnations },
      situation.emptied,
    );
    return await this.#configuration.commit(closing(change, restoring));
  }

  /** Removes the lost nodes, and brings the groups into line with the cluster. */
  async finishRecovery(
    lost: readonly string[],
    giveUp?: readonly string[],
    restoring?: string,
  ): Promise<RecoveryResult> {
    const { check, effects } = this.#options;
    if (giveUp !== undefined) await this.surveyLosses();
    await confirmSilent(lost, () => this.#situation, this.#pause);
    await confirmLost(lost, this.#inquiry());
    await this.#untilForced(lost, giveUp);
    await check.beforeRecovery();
    // Those steps can take seconds.
    await confirmLost(lost, this.#inquiry());
    const config =
      await (giveUp === undefined ? this.removeLost(lost) : this.giveUp(lost, giveUp, restoring));
    effects?.add();
    return { ...config, ...await check.afterRecovery() };
  }

  /** A group could not be forced any more once its lost acceptors are removed. News of a force takes a moment. */
  async #untilForced(lost: readonly string[], giveUp: readonly string[] = []): Promise<void> {
    const { topology } = this.#options;
    for (let polls = 0;; polls++) {
      const uncopied = uncopiedGroups(topology, lost, this.emptied()).map(({ name }) => name);
      const loss = this.losses().find(({ group, missing }) =>
        !uncopied.includes(group) && missing.some((name) => lost.includes(name))
      );
      if (loss === undefined) return;
      if (polls === forcePollsMax) {
        throw errorFrom("no-quorum", {
          action: "finish the recovery",
          text: `group ${loss.group || topology.meta!.name} has yet to be recovered at ${loss.by}`,
          remark: ". Nothing was changed",
          next: `carillon ${recoverCommand(lost, giveUp)}`,
        }, { retryable: true });
      }
      await this.#pause(forcePollMs);
    }
  }

  async abandonRecovery(): Promise<ClusterConfig> {
    const { topology, view } = this.#options;
    return await this.#configuration.change(abandonRecovery(topology, view()));
  }

  readonly #pause = (ms: number): Promise<void> => new Promise((resolve) => this.#options.after(ms, resolve));

  #inquiry(emptied: () => Emptied = () => this.#situation.emptied): Inquiry {
    const { reports, view } = this.#options;
    const known: Inquiry["known"] = () => ({
      config: this.#configuration.config(),
      missing: { losses: this.losses(), silent: this.silent(), emptied: emptied(), ...this.earlierSteps() },
    });
    return { reports, view, known, pause: this.#pause };
  }

  get #incarnations(): Incarnations {
    return incarnationsIn(this.#options.view(), this.#options.self);
  }

  get #situation(): Situation & { readonly emptied: Emptied } {
    const { topology, view, configStore } = this.#options;
    const invited = configStore?.newest?.nodes.filter(isInvited).map(({ id }) => id) ?? [];
    const emptied = this.emptied();
    const incarnations = this.#incarnations;
    const nodes = topology.nodes.filter(({ id }) =>
      incarnations.has(id) && incarnations.get(id) === this.#seenEmptied.get(id)
    );
    return { topology, view: view(), invited, emptied: { ...emptied, nodes: nodes.map(({ name }) => name) } };
  }
}
