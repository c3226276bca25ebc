/**
 * Runs the planner of a region at one of its nodes (location.ts): it asks the region's nodes for their usage, and
 * commits the plans. All its state is in memory, and only delays moves when it is lost.
 */
import { CarillonError } from "../../../../core/errors.ts";
import type { GroupId, Millis, NodeId } from "../../../../core/ids.ts";
import { differenceOf, overlapsAny } from "../../../../core/key_ranges.ts";
import { mark } from "../../../../core/mark.ts";
import { groupName } from "../../../../core/topology.ts";
import type { NodeView } from "../../../../core/view.ts";
import { type Homed, plainName } from "../../../../services/machines/log/command.ts";
import { failureLog } from "../../../util/failure_log.ts";
import type { Change } from "../../document/change.ts";
import type { ConfigStore } from "../../store/config_store.ts";
import type { ClusterDocument } from "../../document/document.ts";
import { canMoveLogs, startLogMoves } from "../../changes/log_moves.ts";
import { startJob } from "../../changes/move_jobs.ts";
import { allWithin } from "../../document/ranges.ts";
import { isInvited } from "../../document/refusals.ts";
import type { ReportUnmet } from "../../document/unmet.ts";
import { CutTenants, type Region, type Usage } from "./cut_tenants.ts";
import { groupsOfShards } from "../../changes/regions/roles.ts";
import type { Contents } from "../../regions/spread.ts";
import { pressuresOf, restingVerdict, retryVerdict, stuckVerdict } from "./explain.ts";
import { balancerNode } from "../../regions/balance/location.ts";
import { type LogBatch, type LogHomes, planLogMoves } from "../../regions/balance/logs.ts";
import { obstacleTo, type Verdict } from "./obstacles.ts";
import {
  busyAbove,
  isStarved,
  type Plan,
  planFill,
  type PlannedMove,
  planRelief,
  type Shard,
} from "../../regions/balance/planner.ts";
import type { BalanceReport } from "../../regions/balance/report.ts";
import {
  callsIn,
  cpuBetween,
  cpuOf,
  loadIn,
  replicaOf,
  samplesIn,
  shardsIn,
  type Survey,
} from "../../regions/balance/survey.ts";
import type { NodeUsage, UsageRequest } from "../../regions/balance/usage.ts";
import { Windows } from "../../regions/balance/windows.ts";
import { nextTick, stepwise } from "../../../../services/call/pacing/stepwise.ts";

/** Only tests and the simulator change these. */
export interface BalanceTuning {
  /** The interval of surveys, and that while a shard is empty or a plan is carried out. */
  readonly pollMs: Millis;
  readonly quickPollMs: Millis;
  readonly windowMs: Millis;
  /** The pause after a move that was cancelled. It doubles four times. */
  readonly retryMs: Millis;
  readonly busyAbove: number;
  /** With fewer keys in the region, no shard counts as starved. */
  readonly refillKeysMin: number;
}

const defaultTuning: BalanceTuning = {
  pollMs: 60_000,
  quickPollMs: 1_000,
  windowMs: 15 * 60_000,
  retryMs: 5 * 60_000,
  busyAbove,
  refillKeysMin: 1_000,
};
/** Keys that grow faster than this between two polls are being imported, and a cut would miss their middle. */
const growthMax = 1.1;
/** An empty shard that cannot be filled is examined at every such multiple of `quickPollMs`. */
const idlePolls = 5;
/** How long a report measures the CPU time if there is no recent survey. */
const measureMs: Millis = 200;

export interface BalancerOptions {
  readonly configStore: Pick<ConfigStore, "change" | "document" | "newest">;
  readonly self: NodeId;
  readonly view: () => NodeView;
  readonly usageAt: (node: NodeId, request: UsageRequest) => Promise<NodeUsage>;
  readonly logs: () => Promise<readonly Homed[]>;
  readonly mono: () => Millis;
  readonly after: (ms: number, callback: () => void) => () => void;
  readonly log: (sentence: string) => void;
  readonly report: ReportUnmet;
  readonly tuning?: Partial<BalanceTuning> | undefined;
}

/** What a node remembers while it runs the balancer. */
class Memory {
  readonly windows = new Windows();
  readonly tenants = new CutTenants();
  /** The last regular survey. */
  polled:
    | { readonly atMs: Millis; readonly survey: Survey; readonly cpu: ReadonlyMap<NodeId, number> }
    | null = null;
  hasNewWindow = false;
  /** The last plan, until its result is known, with the shards and the number of keys and logs that it was for. */
  started:
    | (Pick<Region, "groups"> & { readonly moves: readonly PlannedMove[]; readonly count: number })
    | null = null;
  failures = 0;
  retryAtMs: Millis = 0;
  /** The keys and logs of the region at the last count, and at the last attempt to fill a shard. */
  counted = 0;
  tried = 0;
  /** Their number when keys last moved from or to each shard. */
  readonly movedAt = new Map<GroupId, number>();
  /** The log moves that have yet to start. `due`: they have to be planned. */
  logs: { readonly planned: Region; readonly batches: Iterator<LogBatch | null, void> } | "due" | null =
    "due";
  /** Why the last plan had no move, and the document that it was for. */
  stuck: { readonly verdict: Verdict; readonly version: number; readonly hadEmpty: boolean } | null = null;
}

export class Balancer {
  readonly #options: BalancerOptions;
  readonly #tuning: BalanceTuning;
  readonly #onFailure: (error: unknown) => void;
  #memory = new Memory();
  #timer: { readonly atMs: Millis; readonly cancel: () => void } | null = null;
  #isActing = false;
  #wasWoken = false;
  #isClosed = false;

  constructor(options: BalancerOptions) {
    this.#options = options;
    this.#tuning = { ...defaultTuning, ...options.tuning };
    this.#onFailure = failureLog(options.log, "Cannot balance the shards");
  }

  close(): void {
    this.#isClosed = true;
    this.#timer?.cancel();
  }

  /** Call this when the configuration has changed. */
  wake(): void {
    if (this.#isActing) this.#wasWoken = true;
    else this.#actWithin(this.#tuning.quickPollMs);
  }

  /** Null unless this node runs the region's balancer. */
  async report(name: string): Promise<BalanceReport | null> {
    const region = this.#region(this.#options.configStore.newest);
    if (region?.policy.name !== name || !this.#runsHere(region)) return null;
    const { mono, after } = this.#options;
    const { polled, stuck, windows, retryAtMs } = this.#memory;
    const isRecent = polled !== null && polled.cpu.size > 0 && mono() < polled.atMs + 2 * this.#tuning.pollMs;
    const before = isRecent ? null : await this.#survey(region);
    if (before !== null) await new Promise<void>((resolve) => after(measureMs, resolve));
    const survey = await this.#survey(region);
    const shards = pressuresOf(
      region.groups,
      survey,
      before === null ? polled!.cpu : cpuBetween(before, survey),
    );
    const verdict = this.#obstacle(region) ?? silenceIn(region, survey) ??
      (mono() < retryAtMs ? retryVerdict(retryAtMs - mono()) : null) ??
      (stuck?.hadEmpty === hasEmptyShard(region) ? stuck.verdict : null) ??
      restingVerdict(region.groups, shards, windows.closed, this.#tuning);
    return { region: name, ...verdict, shards };
  }

  /** Samples the shards, so that one can be spread over the others. The logs follow once it is removed. */
  async contents(): Promise<Contents> {
    const region = this.#region(this.#options.configStore.newest);
    if (region === null || !this.#runsHere(region)) return new Map();
    const survey = await this.#survey(region, { withKeys: true });
    this.#memory.logs = "due";
    const shards = shardsIn(survey, region.policy, region.groups, new Map());
    return new Map(
      shards.filter(({ id }) => replicaOf(survey, id)).map(({ id, contents }) => [id, contents]),
    );
  }

  #actWithin(ms: Millis): void {
    const { configStore, mono, after } = this.#options;
    const region = this.#region(configStore.document);
    if (this.#isClosed || region === null || region.groups.length < 2) return this.#forget();
    const atMs = mono() + ms;
    if (this.#timer !== null && this.#timer.atMs <= atMs) return;
    this.#timer?.cancel();
    this.#timer = { atMs, cancel: after(ms, () => void this.#run()) };
  }

  #forget(): void {
    this.#memory = new Memory();
    this.#options.report([]);
  }

  async #run(): Promise<void> {
    const { pollMs, quickPollMs } = this.#tuning;
    this.#timer = null;
    this.#isActing = true;
    this.#wasWoken = false;
    const waitMs = await this.#act().catch((error) => {
      this.#onFailure(error);
      return Math.min(pollMs, idlePolls * quickPollMs);
    });
    this.#isActing = false;
    this.#actWithin(this.#wasWoken ? quickPollMs : waitMs);
  }

  /** Returns the time until it has to be called again. */
  async #act(): Promise<Millis> {
    const { configStore, mono, after, report } = this.#options;
    const { pollMs, quickPollMs } = this.#tuning;
    const region = this.#region(configStore.newest);
    if (region === null || region.groups.length < 2) return pollMs;
    const isOn = region.policy.balance !== false;
    if (!this.#runsHere(region)) {
      this.#forget();
      return isOn && hasEmptyShard(region) ? quickPollMs : pollMs;
    }
    if (!isOn && this.#memory.polled !== null) this.#memory = new Memory();
    const memory = this.#memory;
    await memory.tenants.find(region, () => new Promise((resolve) => after(0, resolve)));
    try {
      return isOn ? await this.#advance(region) : pollMs;
    } finally {
      const pause = mono() < memory.retryAtMs ? retryVerdict(memory.retryAtMs - mono()) : null;
      const silence = memory.polled && silenceIn(region, memory.polled.survey);
      report(memory.tenants.unmet(region, this.#obstacle(region) ?? pause ?? silence));
    }
  }

  /** Starts at most one plan. Returns the time until the next attempt. */
  async #advance(region: Region): Promise<Millis> {
    const { mono } = this.#options;
    const { pollMs, quickPollMs } = this.#tuning;
    const hasEmpty = hasEmptyShard(region);
    const memory = this.#memory;
    const isDue = mono() >= (memory.polled?.atMs ?? -Infinity) + pollMs;
    if (isDue) await this.#poll(region);
    const untilPollMs = Math.max(1, memory.polled!.atMs + pollMs - mono());
    if (this.#obstacle(region) !== null) {
      return hasEmpty || memory.started !== null ? quickPollMs : untilPollMs;
    }
    this.#review(region);
    if (mono() < memory.retryAtMs) return Math.min(untilPollMs, memory.retryAtMs - mono());
    if (await this.#moveLogs(region)) return quickPollMs;
    const waitMs = hasEmpty ? await this.#fillEmpty(region) : untilPollMs;
    if (isDue && !hasEmpty) await this.#balance(region);
    // It comes last, so that a join that keeps failing prevents no relief.
    if (memory.started === null && memory.tenants.mayJoin(region)) await this.#join(region);
    return Math.min(untilPollMs, waitMs);
  }

  async #join(region: Region): Promise<void> {
    const { tenants, polled } = this.#memory;
    const survey = await this.#survey(region, { withKeys: true });
    if (silenceIn(region, survey) !== null) return;
    const cpu = polled!.cpu.size > 0 ? polled!.cpu : cpuBetween(polled!.survey, survey);
    const isMeasured = polled!.cpu.size > 0 ||
      this.#options.mono() >= polled!.atMs + this.#tuning.quickPollMs;
    const moves = tenants.plan(
      region,
      this.#usage(shardsIn(survey, region.policy, region.groups, new Map())),
      (holders) =>
        isMeasured && total(holders.map((group) => cpuOf(group, cpu))) < this.#tuning.busyAbove / 2,
    );
    MARK: mark?.("balance: joins a tenant", moves.length > 0);
    if (moves.length > 0) {
      await this.#carryOut(region, { kind: "move", moves }, total(countsIn(region, survey)));
    }
  }

  #usage(shards: readonly Shard[]): Usage {
    return { shards, windows: this.#memory.windows.closed, busyAbove: this.#tuning.busyAbove };
  }

  async #poll(region: Region): Promise<void> {
    const memory = this.#memory;
    const survey = await this.#survey(region, { calls: "new" });
    const atMs = this.#options.mono();
    memory.polled = { atMs, survey, cpu: cpuBetween(memory.polled?.survey ?? new Map(), survey) };
    if (memory.windows.add(survey, atMs) < this.#tuning.windowMs) return;
    memory.windows.close(survey, atMs, region.policy, region.groups, await this.#logHomes(region));
    memory.hasNewWindow = true;
    memory.logs ??= "due";
  }

  /** Finds out how the last plan has ended. Call this only when no keys are moving. */
  #review({ groups }: Region): void {
    const memory = this.#memory;
    if (memory.started === null) return;
    const { moves, groups: before, count } = memory.started;
    // A tenant that has been placed meanwhile may lie within a move's range.
    const hasFailed = moves.some((move) => {
      const [had = [], has = []] = [before, groups].map((all) =>
        all.find(({ id }) => id === move.source)?.keys
      );
      return allWithin(has, move).some((part) => overlapsAny(had, part));
    });
    MARK: mark?.("balance: pauses after a cancelled move", hasFailed);
    if (hasFailed) {
      memory.retryAtMs = this.#options.mono() + this.#tuning.retryMs * 2 ** Math.min(memory.failures, 4);
    } else for (const { source, target } of moves) memory.movedAt.set(source, count).set(target, count);
    memory.failures = hasFailed ? memory.failures + 1 : 0;
    memory.started = null;
    memory.tried = 0;
    memory.logs = "due";
    memory.windows.dropOpen();
  }

  /** Rule 1. Returns the time until the next attempt. */
  async #fillEmpty(region: Region): Promise<Millis> {
    const { quickPollMs } = this.#tuning;
    const memory = this.#memory;
    const survey = await this.#survey(region);
    if (silenceIn(region, survey) !== null) return quickPollMs;
    const [before, count] = [memory.counted, total(countsIn(region, survey))];
    memory.counted = count;
    if (count > growthMax * before) return quickPollMs;
    // Listing the logs and planning cost more than counting, so they wait for a change.
    const isNew = memory.hasNewWindow || memory.stuck?.version !== region.document.version ||
      Math.abs(count - memory.tried) > (growthMax - 1) * memory.tried;
    memory.hasNewWindow = false;
    if (isNew) await this.#fill(region, count);
    return memory.stuck === null ? quickPollMs : idlePolls * quickPollMs;
  }

  /** Fills a starved shard, or applies rules 2 and 3. */
  async #balance(region: Region): Promise<void> {
    const memory = this.#memory;
    const { hasNewWindow, polled, windows } = memory;
    if (silenceIn(region, polled!.survey) !== null) return;
    memory.hasNewWindow = false;
    const counts = countsIn(region, polled!.survey);
    const count = total(counts);
    const refills = this.#refills(region, count);
    const mayRefill = region.groups.some(({ id }, at) =>
      refills.includes(id) && isStarved(counts[at]!, counts)
    );
    if (mayRefill && (hasNewWindow || count >= 2 * memory.tried) && await this.#fill(region, count)) return;
    if (!hasNewWindow) return;
    const survey = await this.#survey(region, { withKeys: true });
    if (silenceIn(region, survey) !== null) return;
    // Logs use no key index, so here they count only by their appends.
    const shards = shardsIn(survey, region.policy, region.groups, new Map());
    const rules = memory.tenants.rules(region, this.#usage(shards));
    const plan = planRelief(rules, shards, windows.closed, this.#tuning.busyAbove);
    MARK: mark?.("balance: relieves a busy shard", plan.kind === "move");
    await this.#carryOut(region, plan, count);
  }

  /** Returns whether it has planned a move. */
  async #fill(region: Region, count: number): Promise<boolean> {
    const { policy, groups } = region;
    const memory = this.#memory;
    const survey = await this.#survey(region, { calls: "recent", withKeys: true });
    if (silenceIn(region, survey) !== null) return false;
    const homes = await this.#logHomes(region);
    memory.tried = count;
    const shards = shardsIn(survey, policy, groups, homes);
    const plan = planFill(memory.tenants.rules(region, this.#usage(shards)), shards, {
      latest: loadIn(callsIn(survey), policy, groups, homes),
      samples: samplesIn(survey),
      cpu: total(groups.map((group) => cpuOf(group, memory.polled!.cpu))),
      refills: this.#refills(region, count),
    });
    MARK: mark?.("balance: fills a shard", plan.kind === "move");
    if (plan.kind !== "none") await this.#carryOut(region, plan, count);
    return plan.kind === "move";
  }

  /**
   * The shards that may be filled again. Only growth justifies that. Otherwise a fill would undo a relief whenever the
   * load pauses, and chase keys that ascend and expire for ever.
   */
  #refills({ groups }: Region, count: number): GroupId[] {
    return groups.map(({ id }) => id)
      .filter((id) => count >= Math.max(this.#tuning.refillKeysMin, 2 * (this.#memory.movedAt.get(id) ?? 0)));
  }

  async #carryOut(region: Region, plan: Plan, count: number): Promise<void> {
    const memory = this.#memory;
    const { document: { version }, groups } = region;
    memory.stuck = plan.kind === "stuck"
      ? { verdict: stuckVerdict(groups, plan, count), version, hadEmpty: hasEmptyShard(region) }
      : null;
    if (plan.kind !== "move") return;
    // The change may be applied even if it throws.
    memory.logs = "due";
    const changes = plan.moves.map(({ target, ...move }) =>
      startJob({ ...move, target: groupName(region.document, target) })
    );
    if (await this.#commit(region, changes)) memory.started = { moves: plan.moves, groups, count };
  }

  /** Starts the next batch. Returns false if there is none. Logs that fail to move wait for the next window. */
  async #moveLogs(region: Region): Promise<boolean> {
    const { document, policy, groups } = region;
    const memory = this.#memory;
    let pass = memory.logs;
    if (pass === null) return false;
    if (pass === "due" || !isSameLayout(pass.planned, region)) {
      MARK: mark?.("balance: lists the logs to move");
      const movable = groups.filter(({ id }) => canMoveLogs(document, id, id));
      const homes = await this.#logHomes({ ...region, groups: movable });
      pass = { planned: region, batches: planLogMoves(policy, movable, homes) };
    }
    memory.logs = null;
    let batch;
    while ((batch = pass.batches.next().value) === null) await nextTick(this.#options);
    if (batch === undefined) return false;
    memory.logs = "due";
    MARK: mark?.("balance: logs follow their keys");
    const changes = batch.selections.map((selection) =>
      startLogMoves(selection, [batch.source], groupName(document, batch.target))
    );
    if (await this.#commit(region, changes)) memory.logs = pass;
    return true;
  }

  /** Applies all changes, unless something that they rest on has changed. Returns whether it has. */
  async #commit(planned: Region, changes: readonly Change[]): Promise<boolean> {
    if (this.#isClosed) return false;
    let isApplied = false;
    await this.#options.configStore.change((current, down) => {
      const region = this.#region(current);
      isApplied = region !== null && this.#obstacle(region) === null && isSameLayout(planned, region);
      MARK: mark?.("balance: drops a stale plan", !isApplied);
      return isApplied ? changes.reduce((next, change) => change(next, down), current) : current;
    }, { actor: "automatic" });
    return isApplied;
  }

  /** Asks only the nodes at home, so that keys stay in the region. */
  async #survey(
    { document, policy, groups }: Region,
    wanted: Omit<UsageRequest, "shards"> = {},
  ): Promise<Survey> {
    const request = { ...wanted, shards: groups.map(({ id }) => id) };
    const nodes = document.nodes.filter((node) => node.region === policy.name && !isInvited(node));
    const reports = await Promise.all(nodes.map(async ({ id }) => {
      try {
        return [[id, await this.#options.usageAt(id, request)] as const];
      } catch (error) {
        if (error instanceof CarillonError) return [];
        throw error;
      }
    }));
    return new Map(reports.flat());
  }

  async #logHomes({ groups }: Region): Promise<LogHomes> {
    const homes = new Map<string, GroupId>();
    for await (const logs of stepwise(this.#options, await this.#options.logs())) {
      for (const { name, home } of logs) {
        if (groups.some(({ id }) => id === home)) homes.set(plainName(name), home);
      }
    }
    return homes;
  }

  #obstacle({ document, policy }: Region): Verdict | null {
    return obstacleTo(document, policy, this.#options.view());
  }

  #runsHere({ document, policy }: Region): boolean {
    return balancerNode(document, policy, this.#options.view()) === this.#options.self;
  }

  /** This node's region, if that has shards and the node votes in the first. */
  #region(document: ClusterDocument | null): Region | null {
    const { self } = this.#options;
    const home = document?.regions && document.nodes.find(({ id }) => id === self)?.region;
    const policy = document?.regions?.find(({ name }) => name === home);
    if (document === null || policy?.shards === undefined) return null;
    const groups = groupsOfShards(document, policy);
    return groups[0]?.acceptors.includes(self) ? { document, policy, groups } : null;
  }
}

/** Without the report of every replica at home, the target's room is unknown, and a repair may be due. */
function silenceIn({ document, policy, groups }: Region, survey: Survey): Verdict | null {
  const silent = document.nodes.find(({ id, region }) =>
    region === policy.name && !survey.has(id) && groups.some(({ learners }) => learners.includes(id))
  );
  const behind = groups.find(({ id }) => replicaOf(survey, id) === undefined);
  if (silent === undefined && behind === undefined) return null;
  const what = silent
    ? `node ${silent.name} responds or is replaced`
    : `shard ${behind!.name} has a current replica`;
  return { state: "waiting", description: `No keys move until ${what}` };
}

function hasEmptyShard({ groups }: Region): boolean {
  return groups.some(({ keys }) => keys.length === 0);
}

function countsIn({ groups }: Region, survey: Survey): number[] {
  return groups.map(({ id }) => replicaOf(survey, id)!).map(({ keys, logs }) => keys + logs);
}

function total(values: readonly number[]): number {
  return values.reduce((sum, value) => sum + value, 0);
}

function isSameLayout(a: Region, b: Region): boolean {
  const rulesOf = ({ document, policy, groups }: Region): string =>
    JSON.stringify([policy.together, policy.pinned, document.placedPrefixes, groups.map(({ id }) => id)]);
  return rulesOf(a) === rulesOf(b) && a.groups.every(({ keys }, at) => {
    const { added, removed } = differenceOf(keys, b.groups[at]!.keys);
    return added.length + removed.length === 0;
  });
}
