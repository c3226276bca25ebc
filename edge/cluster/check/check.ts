/**
 * Compares the groups with each other, the configuration and the catalog, and repairs what a loss of history has left.
 * Groups are read at different moments, so a violation counts only if two passes find it.
 *
 * The repair works from the present state alone. Replaying the missed moves would need a record of all moves, which no
 * release has kept.
 */
import { CarillonError } from "../../../core/errors.ts";
import type { GroupId } from "../../../core/ids.ts";
import { partsOf, reworded } from "../../../core/reasons.ts";
import { allGroups, type Topology } from "../../../core/topology.ts";
import type { NodeView } from "../../../core/view.ts";
import type { CallOptions } from "../../../services/api.ts";
import type { Effects } from "../../../services/call/effects.ts";
import type { Services } from "../../../services/services.ts";
import { forcedGroups } from "../recovery/recovery.ts";
import type { ConfigStore } from "../store/config_store.ts";
import { type ClusterDocument, initialDocument, type MoveProgress, movesOf } from "../document/document.ts";
import { markChecked, uncheckedAmong, uncheckedGroups } from "../document/unchecked.ts";
import { failureLog } from "../../util/failure_log.ts";
import { configuration, serveConfiguration } from "./configuration.ts";
import { serveEpochs } from "./finished.ts";
import { finished } from "./finished.ts";
import type { Invariant, Pass, Violation } from "./invariant.ts";
import { invariants } from "./invariants.ts";
import { keyOwnership } from "./key_ownership.ts";
import { logOwnership } from "./log_ownership.ts";
import { oneHistory, serveHistories } from "./one_history.ts";
import { type CheckReport, repairCommand, type RepairReport } from "./report.ts";

/** Short enough that a client with the default timeout learns which group is silent. */
const askMs = 3_000;
const repairStepMs = 10_000;
const betweenPassesMs = 300;
const passesMax = 5;
/** One repair can uncover the need for another. */
const repairRoundsMax = 4;
/** After a recovery, groups change their acceptors, the successors of lost ones start, and interrupted moves end. */
const settleMs = 6_000;
const ofOwnership: readonly Invariant[] = [oneHistory, configuration, keyOwnership, logOwnership];

export interface CheckOptions {
  readonly services: Services;
  readonly configStore: ConfigStore | null;
  readonly topology: Topology;
  readonly view: () => NodeView;
  readonly log: (sentence: string) => void;
}

interface Found extends Violation {
  readonly invariant: Invariant;
}

class Unchecked {
  readonly reasons = new Map<GroupId, string>();
  /** These groups are not asked again, since each question would wait for its timeout. */
  readonly silent = new Set<GroupId>();

  readonly add: Pass["skip"] = (group, reason) => {
    if (!this.reasons.has(group)) this.reasons.set(group, reason);
  };
}

interface Inspection {
  readonly found: readonly Found[];
  readonly unchecked: Unchecked;
}

export class ClusterCheck {
  readonly #options: CheckOptions;
  #repairing: Promise<RepairReport> | null = null;
  /** The sentences of a repair that has failed go into the report of the next. */
  readonly #unreported = new Set<string>();

  constructor(options: CheckOptions) {
    this.#options = options;
    const { services: { context: { peers } }, configStore, view } = options;
    serveConfiguration(peers, configStore);
    serveEpochs(peers, view);
    serveHistories(peers, view);
  }

  async check(signal?: AbortSignal): Promise<CheckReport> {
    return this.#reportOf(await this.#inspect({ timeoutMs: askMs, ...signal && { signal } }));
  }

  async repair(effects?: Effects): Promise<RepairReport> {
    await this.#document({ timeoutMs: askMs }).catch((error) => {
      const why = `its configuration cannot be read: ${reasonOf(error)}`;
      throw reworded(error, {
        action: "repair the cluster",
        text: why,
        remark: ". Nothing was changed",
        next: "carillon doctor",
      });
    });
    effects?.add();
    return await this.#sharedRepair();
  }

  /** A repair outlasts a caller that times out, whose next call joins it. */
  #sharedRepair(): Promise<RepairReport> {
    return this.#repairing ??= this.#repair().finally(() => this.#repairing = null);
  }

  /** Call before a recovery changes the configuration, so that it builds on the newest version that any node has. */
  async beforeRecovery(): Promise<void> {
    const options = { timeoutMs: askMs };
    const document = await this.#document(options).catch(async () => {
      // This waits longer, and explains a missing quorum.
      await this.#options.configStore?.change((same) => same, { actor: "recovery", dryRun: true });
      return await this.#document(options);
    });
    await this.#record(configuration.repair(this.#pass(document, options, new Unchecked()), []));
  }

  /** Repairs the cluster. Throws if a finding remains. */
  async afterRecovery(): Promise<Omit<RepairReport, "findings">> {
    const { configStore, services: { context } } = this.#options;
    const end = context.mono() + settleMs;
    for (let tries = 1;; tries++) {
      const unsettled = unsettledIn(configStore?.newest ?? null);
      const { findings: [finding], unchecked, repaired } = await this.#sharedRepair();
      const isLast = tries > 1 && context.mono() >= end;
      if (finding === undefined && (unchecked.length + unsettled.length === 0 || isLast)) {
        return { unchecked: [...unchecked, ...unsettled], repaired };
      }
      for (const sentence of repaired) this.#unreported.add(sentence);
      if (isLast) {
        const silent = unchecked.map(({ group, reason }) => `Group ${group} is unchecked: ${reason}. `).join(
          "",
        );
        throw new CarillonError(
          "corrupt",
          `Cannot finish the recovery: the cluster continues without the lost nodes, but is damaged. ${
            finding!.message
          }. ${silent}Run: ${finding!.command}`,
          { outcome: "applied", facts: { command: finding!.command } },
        );
      }
      await this.#pause(tries * betweenPassesMs);
    }
  }

  /** Records that moves may start again after a loss of history, if all groups agree about who has which keys and logs. */
  async releaseMoves(signal?: AbortSignal): Promise<void> {
    const options = { timeoutMs: askMs, ...signal && { signal } };
    const seen = await this.#document(options);
    const isEnding = endingIn(seen).some(({ source, target }) => uncheckedAmong(seen, [source, target]));
    if (uncheckedGroups(seen).length === 0 || isEnding) return;
    if (forcedGroups(seen, this.#options.view()).length > 0) return;
    const { found, unchecked } = await this.#inspect(options, ofOwnership);
    // Keys outside all ranges cannot move, and no repair would end their finding.
    const isSafe = found.every(({ invariant, command }) =>
      invariant === keyOwnership && command !== undefined
    );
    if (!isSafe || unchecked.reasons.size > 0) return;
    await this.#options.configStore!.change(markChecked(seen), { actor: "automatic", signal });
  }

  async #repair(): Promise<RepairReport> {
    let inspection = await this.#inspect({ timeoutMs: askMs });
    let failure: CarillonError | undefined;
    for (let round = 0; round < repairRoundsMax && inspection.found.length > 0; round++) {
      const before = this.#unreported.size;
      failure = await this.#repairEach(inspection);
      inspection = await this.#inspect({ timeoutMs: askMs });
      if (this.#unreported.size === before) break;
    }
    if (failure !== undefined && inspection.found.length > 0) {
      const { code, message, retryable } = failure;
      const text = `Cannot finish the repair: ${message}. It is safe to repeat: ${repairCommand}`;
      throw new CarillonError(code, text, {
        outcome: "unknown",
        retryable,
        facts: { command: repairCommand },
        cause: failure,
      });
    }
    if (inspection.unchecked.silent.size === 0) {
      // After a failure, the `LossChecker` tries again.
      await this.releaseMoves().catch(failureLog(this.#options.log, "Cannot record the check"));
    }
    const repaired = [...this.#unreported];
    this.#unreported.clear();
    return { ...this.#reportOf(inspection), repaired };
  }

  /** Returns the first failure, which does not prevent the other repairs. */
  async #repairEach({ found, unchecked }: Inspection): Promise<CarillonError | undefined> {
    const options = { timeoutMs: repairStepMs };
    let failure: CarillonError | undefined;
    for (const invariant of invariants) {
      const own = found.filter((one) => one.invariant === invariant);
      if (own.length === 0) continue;
      try {
        const pass = this.#pass(await this.#document(options), options, unchecked);
        await this.#record(invariant.repair(pass, own));
        // The other violations may be those of the history that is rolled back.
        if (invariant === oneHistory) break;
        // The other violations were found against the outdated configuration.
        if (invariant === configuration) break;
        // Any change of the configuration would give a forced group its lost acceptors again.
        if (invariant === finished && own.some(({ command }) => command !== undefined)) break;
      } catch (error) {
        if (!(error instanceof CarillonError)) throw error;
        failure ??= error;
      }
    }
    return failure;
  }

  async #record(sentences: AsyncIterable<string>): Promise<void> {
    for await (const sentence of sentences) {
      this.#options.log(`Repair: ${sentence}`);
      this.#unreported.add(sentence);
    }
  }

  #pause(ms: number): Promise<void> {
    return new Promise((resolve) => this.#options.services.context.after(ms, resolve));
  }

  async #inspect(options: CallOptions, chosen: readonly Invariant[] = invariants): Promise<Inspection> {
    const { topology } = this.#options;
    const unchecked = new Unchecked();
    let earlier: readonly Found[] = [];
    try {
      for (let passes = 1; passes <= passesMax; passes++) {
        const pass = this.#pass(await this.#document(options), options, unchecked);
        const found = (await Promise.all(
          chosen.map(async (invariant) =>
            (await invariant.inspect(pass)).map((one) => ({ ...one, invariant }))
          ),
        )).flat();
        const known = new Set(earlier.map(identityOf));
        const again = found.filter((one) => known.has(identityOf(one)));
        if (found.length === 0 || passes > 1 && again.length === 0) return { found: [], unchecked };
        if (passes > 1 && (await this.#document(options)).version === pass.document.version) {
          return { found: again, unchecked };
        }
        earlier = found;
        await this.#pause(betweenPassesMs);
      }
      for (const { group } of earlier) unchecked.add(group, "the configuration kept changing");
    } catch (error) {
      for (const { id } of allGroups(topology)) unchecked.add(id, reasonOf(error));
    }
    return { found: [], unchecked };
  }

  async #document(options: CallOptions): Promise<ClusterDocument> {
    const { configStore, topology } = this.#options;
    return (await configStore?.read(options))?.document ?? initialDocument(topology, {});
  }

  #pass(document: ClusterDocument, options: CallOptions, unchecked: Unchecked): Pass {
    const { services, services: { context }, configStore, view } = this.#options;
    const ask: Pass["ask"] = async (call, group, args) => {
      if (unchecked.silent.has(group)) return null;
      try {
        const calling = { what: () => "check the group", options, avoidsLag: true };
        return await context.peers.call(call, [group], { group, args }, calling);
      } catch (error) {
        unchecked.add(group, reasonOf(error));
        unchecked.silent.add(group);
        return null;
      }
    };
    const askAll: Pass["askAll"] = async (call) => {
      const all = await Promise.all(document.groups.map(({ id }) => ask(call, id, null)));
      return new Map(all.flatMap((facts, at) => facts === null ? [] : [[document.groups[at]!.id, facts]]));
    };
    return { document, services, context, configStore, view, options, ask, askAll, skip: unchecked.add };
  }

  #reportOf({ found, unchecked }: Inspection): CheckReport {
    const { topology } = this.#options;
    const names = new Map(
      [...allGroups(topology), ...topology.lostGroups ?? []].map(({ id, name }) => [id, name]),
    );
    const nameOf = (id: GroupId): string => names.get(id) ?? String(id);
    const distinct = new Map(found.map((one) => [`${one.group} ${one.message}`, one]));
    return {
      findings: [...distinct.values()].map(({ kind, group, message, command = repairCommand }) => (
        { kind, group: nameOf(group), message, command }
      )),
      unchecked: [...unchecked.reasons].sort(([a], [b]) => a - b).map(([id, reason]) => ({
        group: nameOf(id),
        reason,
      })),
    };
  }
}

/** The check leaves out what these steps will change, and they may leave something to repair. */
function unsettledIn(document: ClusterDocument | null): CheckReport["unchecked"] {
  if (document === null) return [];
  const { groups, lostGroups = [] } = document;
  const ending = endingIn(document);
  return groups.flatMap(({ id, name: group }) => {
    if (lostGroups.some(({ name, fenced }) => name === group && fenced !== undefined)) {
      return { group, reason: "it is still being given up" };
    }
    return ending.some(({ source }) => source === id)
      ? { group, reason: "one of its moves has yet to end" }
      : [];
  });
}

function endingIn(document: ClusterDocument): readonly MoveProgress[] {
  return [...movesOf(document), ...document.logMoves ?? []].filter(({ stage, isOver }) =>
    stage !== "copying" && !isOver
  );
}

function identityOf({ kind, group, message, subject = message }: Violation): string {
  return `${kind} ${group} ${subject}`;
}

/** Rethrows an error that says nothing about a group. */
function reasonOf(error: unknown): string {
  if (!(error instanceof CarillonError) || ["cancelled", "closed"].includes(error.code)) throw error;
  return partsOf(error).text;
}
