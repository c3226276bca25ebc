/**
 * A whole cluster on one virtual clock: real nodes, opened as the product opens them, on simulated machines, disks and
 * networks, with clients, faults and checks. A run has two phases. In the first, any
 * fault may occur and only safety is checked. Then a quorum is healed, and all work must complete (liveness).
 */
import { CarillonError } from "../../core/errors.ts";
import type { Millis, NodeId } from "../../core/ids.ts";
import { reasonOf } from "../../core/reasons.ts";
import { metaId, type Topology } from "../../core/topology.ts";
import { address, read } from "../../edge/config/read.ts";
import { openNode } from "../../edge/node/open.ts";
import { isRemoval } from "../../edge/node/resolve.ts";
import type { RunningNode } from "../../edge/node/start_node.ts";
import { excused } from "../search/excusing.ts";
import { NodeClock } from "../sim/clocks.ts";
import { mix, Prng } from "../sim/prng.ts";
import { asUnvoted } from "../harness/unvoted.ts";
import { demand, Violation } from "../sim/oracle/violation.ts";
import { Buggify, stalls } from "./buggify.ts";
import type { Client } from "./client.ts";
import { Atomicity } from "./check/atomicity.ts";
import { describeHang, owedChanges } from "./check/changes.ts";
import { checkBackupMatches, checkCluster, checkNoFailedMoves, checkOneId } from "./check/cluster.ts";
import { Acknowledged } from "./check/durable.ts";
import { EarlyChecks } from "./check/early.ts";
import { Errors } from "./check/errors.ts";
import { Holds } from "./check/holds.ts";
import { checkIndependence } from "./check/independence.ts";
import { checkArbiterForgets, checkCleanedUp, checkLogsCleanedUp } from "./check/leftovers.ts";
import { checkHostLoss, checkMaintenance } from "./check/maintenance.ts";
import { Promises } from "./check/promises.ts";
import { Residency } from "./check/residency.ts";
import { Retention } from "./check/retention.ts";
import { Samples } from "./check/samples.ts";
import { checkSettling } from "./check/settling.ts";
import { ShardChanges } from "./check/shards.ts";
import { Coverage } from "./coverage.ts";
import { Disaster } from "./disaster.ts";
import { SimDisk } from "./disk.ts";
import { Editor } from "./editor.ts";
import { Faults } from "./faults.ts";
import { has } from "./features/feature.ts";
import { Fronts } from "./fronts.ts";
import { Loop } from "./loop.ts";
import type { Losses } from "./losses.ts";
import { type Incarnation, Machine } from "./machine.ts";
import { Members } from "./members.ts";
import { addressOf, Network } from "./network.ts";
import { Operator } from "./operator.ts";
import { beginOrders, mayGainVotes } from "./orders.ts";
import type { Plan } from "./plan.ts";
import type { Recorder } from "./report/recorder.ts";
import { simulatedRuntime } from "./runtime.ts";
import { ShardSteps } from "./shard_steps.ts";
import { resetStreams } from "./stream_resets.ts";
import { Founder } from "./founder.ts";
import { Upgrade } from "./upgrade.ts";
import { Wipes } from "./wipes.ts";
import type { BackupFile } from "./work/saved.ts";
import { Workload } from "./work/workload.ts";
import { testIdentity } from "../harness/identity.ts";

/** After healing, clients continue for `afterMs`. All work must then complete within `convergeMsMax`. */
const afterMs = 300;
const convergeMsMax = 20_000;
/** With the merge `rr`, a call may wait for the next skips: for this many, one after another. */
const convergeSkips = 20;
/** On a bad network, clients and faults wait no longer for the cluster to form. */
const formMsMax = 3_000;
/** Distant regions get this many one-way delays more. */
const formTripsMax = 20;
/** Healing waits this long for the step that begins a silence, which other faults delay, and then for the one that ends it. */
const lingerMsMax = { start: 4_000, end: 7_000 };
const pollMs = 50;
const eventsMax = 5_000_000;
/** Delay before a supervisor restarts a process that has exited. It backs off after repeated exits. */
const supervisorMs = 50;
const supervisorMsMax = 2_000;
const exitsBeforeBackoff = 5;

export class World {
  readonly plan: Plan;
  readonly loop = new Loop();
  readonly machines = new Map<NodeId, Machine>();
  readonly network: Network;
  readonly fronts: Fronts;
  readonly coverage = new Coverage(this);
  readonly errors = new Errors(this);
  readonly retention = new Retention(this);
  readonly holds: Holds = new Holds();
  readonly shardChanges = new ShardChanges(this);
  readonly steps: ShardSteps;
  readonly upgrade: Upgrade;
  readonly founder: Founder = new Founder(this);
  readonly editor: Editor;
  readonly faults: Faults;
  readonly losses: Losses;
  readonly acknowledged: Acknowledged;
  readonly residency: Residency;
  readonly samples: Samples;
  readonly promises: Promises;
  readonly work: Workload;
  readonly members: Members = new Members(this);
  readonly disaster: Disaster | null;
  readonly wipes: Wipes | null;
  readonly operator: Operator;
  readonly counts = { calls: 0, failedCalls: 0, starts: 0, messages: 0, bytes: 0 };
  /** The last complete backup. */
  backup: BackupFile | null = null;
  isHealed = false;
  closing = false;
  /** The links drop the messages of the configuration group. */
  isConfigurationSilent = false;
  /** Virtual time from healing until all work was complete. */
  healedMs: Millis = 0;
  recorder: Recorder | null = null;
  readonly #early: EarlyChecks = new EarlyChecks(this);
  readonly #atomicity: Atomicity = new Atomicity(this);
  readonly #buggify: Buggify;
  /** When each machine's process last exited, and how many times in quick succession. */
  readonly #ended = new Map<NodeId, { readonly at: Millis; readonly times: number }>();
  /** When clients and faults began. */
  #beganAt: Millis = Infinity;
  #hash = 0;

  constructor(plan: Plan) {
    this.plan = plan;
    const prng = new Prng(plan.seed);
    this.#buggify = new Buggify(prng.split("buggify"), has(plan, "lost-region") ? stalls : []);
    this.promises = new Promises(mayGainVotes(plan));
    this.residency = new Residency(plan, (group) => this.losses.isStruck(group));
    this.acknowledged = new Acknowledged(plan, this.residency);
    for (const { id } of plan.topology.nodes) {
      this.machines.set(id, this.#machine(id, prng.split(`node ${id}`)));
    }
    this.network = new Network({
      loop: this.loop,
      prng: prng.split("network"),
      faults: plan.network,
      machines: this.machines,
      buggify: this.#buggify,
      events: {
        onArrival: (from, to, bytes) => {
          this.counts.messages++;
          this.counts.bytes += bytes;
          this.#mix(from * 64 + to, bytes);
        },
      },
    });
    this.fronts = new Fronts(
      this,
      prng.split("fronts"),
      this.#buggify,
      (node, bytes) => this.#mix(node, bytes),
    );
    this.steps = new ShardSteps(this);
    this.upgrade = new Upgrade(this);
    this.editor = new Editor(this);
    this.faults = new Faults(this, prng.split("faults"));
    this.losses = this.faults.dataLoss.losses;
    this.losses.beforeFirst = () => this.#early.beforeLoss();
    this.samples = new Samples(this, prng.split("samples"));
    this.work = new Workload(this, prng.split("work"));
    this.disaster = plan.loss === undefined ? null : new Disaster(this, plan.loss);
    this.wipes = plan.wipe === undefined ? null : new Wipes(this, plan.wipe);
    this.operator = new Operator(this, prng.split("operator"));
    this.loop.ignores = (error) => error instanceof Violation && this.work.excuses(error);
  }

  get digest(): string {
    return (this.#hash >>> 0).toString(16).padStart(8, "0");
  }

  /** Whether the configuration changes during the run. */
  get #changes(): boolean {
    const { orders, founding, loss, wipe, sharding, death } = this.plan;
    return orders.length > 0 || (founding ?? loss ?? wipe ?? sharding ?? death) !== undefined ||
      has(this.plan, "placements");
  }

  /** Runs to the end. Throws what a check, a node or a client throws. */
  async run(): Promise<void> {
    const { queue } = this.loop;
    const begin = new Prng(this.plan.seed).split("begin");
    for (const machine of this.machines.values()) {
      queue.after(begin.range(0, 30), () => {
        // A fault may have started it already.
        if (machine.incarnations === 0) this.start(machine);
      });
    }
    this.errors.causes.begin();
    this.samples.begin();
    this.addDistance(this.plan.distanceMs);
    if (has(this.plan, "growth")) {
      await this.#complete("the growth", () => this.members.grow(), 5 * convergeMsMax);
    }
    const formedBy = formMsMax + formTripsMax * this.plan.distanceMs;
    while (!has(this.plan, "bootstrap") && queue.now < formedBy && !this.#hasFormed) {
      await this.#until(queue.now + pollMs);
    }
    if (this.#hasFormed && !has(this.plan, "growth")) this.errors.causes.formed();
    this.#beganAt = queue.now;
    this.say(() => "clients and faults begin");
    this.work.begin();
    this.faults.begin();
    beginOrders(this);
    this.members.begin();
    this.upgrade.begin();
    this.editor.begin();
    this.disaster?.begin();
    await this.#until(queue.now + this.plan.safetyMs);
    if (this.faults.awaitsStart) {
      await this.#until(queue.now + lingerMsMax.start, () => !this.faults.awaitsStart);
    }
    if (this.faults.awaitsEnd) await this.#until(queue.now + lingerMsMax.end, () => !this.faults.awaitsEnd);
    const healedAt = this.elapsedMs;
    this.say(() => "all faults are healed");
    this.isHealed = true;
    this.faults.heal();
    this.#buggify.heal();
    for (const node of this.faults.broken) this.say(() => `n${node} stays ${this.plan.permanentFault}`);
    await this.#until(queue.now + afterMs);
    if ((this.plan.sharding ?? this.plan.upgradedAt) !== undefined) {
      await this.#complete(
        "the opt-in",
        () =>
          this.operator.until(
            "the upgrade and the opt-in",
            () => this.upgrade.isOver && !this.members.owesOptIn,
          ),
      );
    }
    if (!this.editor.isDone) {
      await this.#until(queue.now + 2 * convergeMsMax, () => this.editor.isDone);
      demand(
        this.editor.isDone,
        "liveness",
        () => `the edit has not ended; the operator is at ${this.operator.stage}`,
      );
    }
    if (this.wipes !== null) {
      await this.#completeChanges();
      await this.wipes.complete(2 * convergeMsMax);
    }
    this.closing = true;
    for (
      const [name, check] of [["host-maintenance", checkMaintenance], ["host-loss", checkHostLoss]] as const
    ) {
      if (has(this.plan, name)) await this.#complete(name, () => check(this, begin), 10 * convergeMsMax);
    }
    if (this.disaster !== null) await this.disaster.complete(convergeMsMax);
    if (this.plan.sharding !== undefined) {
      await this.#complete("the settling of the shards", () => checkSettling(this, begin), 5 * convergeMsMax);
    }
    await this.#completeChanges();
    if (has(this.plan, "independence")) {
      await this.#complete("the outage", () => checkIndependence(this, begin));
    }
    const deadline = queue.now + convergeMsMax + convergeSkips * this.plan.topology.skipIntervalMs;
    // A node that was stopped just before the healing serves for seconds, and would close during the final checks.
    await this.#until(
      deadline,
      () => this.reachable().every((id) => !this.machines.get(id)!.incarnation?.leaving),
    );
    this.work.finish();
    await this.#until(deadline, () => this.work.finished);
    this.healedMs = this.elapsedMs - healedAt;
    if (!this.work.finished) {
      throw new Violation(
        "liveness",
        `${Math.round(this.healedMs)} ms after healing, still waiting for ${this.work.owed().join("; ")}`,
      );
    }
    await this.disaster?.check();
    await this.#checkResponses();
    if ((this.wipes ?? this.disaster) !== null) {
      await this.#complete("a backup after the recovery", () => checkBackupMatches(this));
    }
    if (this.#changes) await this.#complete("a key move", () => checkCleanedUp(this));
    checkNoFailedMoves(this);
    await this.#complete("the arbiter's cleanup", () => checkArbiterForgets(this));
    await this.#complete("the id of the cluster", () => checkOneId(this));
    await this.#complete("the check of the cluster", () => checkCluster(this, begin.pick(this.reachable())));
    if (has(this.plan, "placements")) {
      await this.#complete("the search of the disks", () => this.work.checkDisks(), 3 * convergeMsMax);
    }
  }

  get #hasFormed(): boolean {
    return [...this.machines.values()].every(({ id, incarnation }) =>
      this.members.isAbsent(id) ||
      incarnation?.up &&
        incarnation.node!.wholeView().groups.every(({ coordinator }) => coordinator !== 0)
    );
  }

  async #completeChanges(): Promise<void> {
    const { queue } = this.loop;
    const deadline = queue.now + convergeMsMax;
    while (owedChanges(this).length > 0) {
      demand(queue.now < deadline, "changes", () => describeHang(this));
      await this.#until(queue.now + 2 * pollMs);
    }
  }

  async #checkResponses(): Promise<void> {
    this.samples.compare();
    this.work.check();
    this.residency.check();
    if (this.plan.sharding !== undefined && !(this.losses.any && excused("forced-roles"))) {
      this.shardChanges.check();
    }
    if (this.#changes) await this.#complete("a log move", () => checkLogsCleanedUp(this));
  }

  async #complete(
    what: string,
    act: () => Promise<unknown>,
    withinMs: Millis = convergeMsMax,
  ): Promise<void> {
    let hasEnded = false;
    const end = (): boolean => hasEnded = true;
    const acting = this.loop.sleep(0).then(act);
    acting.then(end, end);
    await this.#until(this.loop.queue.now + withinMs, () => hasEnded);
    demand(
      hasEnded,
      "liveness",
      () => `${what} has not completed; the operator is at ${this.operator.stage}`,
    );
    await acting;
  }

  // ── For faults, users and checks ─────────────────────────────────────────────────────────────────────────

  reachable(): readonly NodeId[] {
    const all = [...this.machines.keys()].filter((node) => !(this.disaster ?? this.wipes)?.isGone(node));
    return this.isHealed
      ? all.filter((node) => !this.faults.broken.has(node) && !this.members.departs(node))
      : all;
  }

  /** The newest configuration of a reachable node that is up. */
  get topology(): Topology {
    const versionOf = (topology: Topology): number => "version" in topology ? topology.version as number : 0;
    return this.reachable().flatMap((node) =>
      this.machines.get(node)!.incarnation?.local?.components.topology ?? []
    )
      .reduce((newest, one) => versionOf(one) >= versionOf(newest) ? one : newest, this.plan.topology);
  }

  /** The reachable nodes that must have a replica of the group. */
  learnersOf(group: string): readonly NodeId[] {
    const learners = this.topology.groups.find(({ name }) => name === group)?.learners;
    return this.reachable().filter((node) => learners?.includes(node) ?? true);
  }

  /** Adds this delay to every path between two regions. */
  addDistance(ms: Millis): void {
    const { nodes } = this.plan.topology;
    for (const from of nodes) {
      for (const to of nodes) if (from.region !== to.region) this.network.slow(from.id, to.id, ms);
    }
  }

  /** The time of the plan. */
  get elapsedMs(): Millis {
    return Math.max(0, this.loop.queue.now - this.#beganAt);
  }

  /** Time until the next burst; 0 during a burst and after healing. */
  get restMs(): Millis {
    const now = this.elapsedMs;
    if (this.isHealed || this.plan.bursts.some(({ from, until }) => from <= now && now < until)) return 0;
    const next = this.plan.bursts.find(({ from }) => from > now)?.from ?? this.plan.safetyMs;
    return Math.max(0, next - now);
  }

  start(machine: Machine): void {
    if (this.members.isAbsent(machine.id)) return;
    if (this.disaster?.isOff(machine.id) || this.wipes?.isGone(machine.id)) return;
    const incarnation = machine.begin();
    this.counts.starts++;
    for (const { network } of [this, this.fronts]) network.restarted(machine.id);
    this.say(() => `n${machine.id} starts (incarnation ${incarnation.number})`);
    this.#open(incarnation).catch((error: Error) => this.#fatal(incarnation, error));
  }

  crash(machine: Machine, how: "power" | "kill"): void {
    this.say(() => `n${machine.id} ${how === "power" ? "loses power" : "is killed"}`);
    if (how === "power") this.faults.dataLoss.powerLost(machine);
    machine.end();
    if (how === "power") {
      machine.powered = false;
      machine.disk.losePower();
    }
    for (const { network } of [this, this.fronts]) network.processEnded(machine.id, how === "power");
  }

  stop(machine: Machine): void {
    const incarnation = machine.incarnation!;
    this.say(() => `n${machine.id} is stopped`);
    incarnation.leaving = true;
    const end = async (): Promise<void> => {
      await incarnation.local!.close();
      if (!incarnation.alive) return;
      this.crash(machine, "kill");
      this.faults.startLater(machine, supervisorMs);
      if (this.isHealed) this.start(machine);
    };
    end().catch((error) => this.loop.fail(error));
  }

  answered(client: Client, front: string, code: string): void {
    this.coverage.called(front, client.name, code);
    this.counts.calls++;
    if (code !== "ok") this.counts.failedCalls++;
    this.#mix(code.length, client.node);
  }

  say(line: () => string): void {
    this.recorder?.say(line());
  }

  // ─────────────────────────────────────────────────────────────────────────────────────────────────────────

  async #open(incarnation: Incarnation): Promise<void> {
    const { plan } = this;
    const { id } = incarnation.machine;
    const runtime = simulatedRuntime(incarnation, this.network, plan, this.#buggify);
    const file = this.wipes?.file ?? this.founder.fileOf(id) ?? this.editor.fileOf(id);
    const invitation = file ? null : this.members.invitationOf(id) ?? null;
    const domains = plan.sharding?.domains[id];
    const local = await openNode(
      {
        self: `n${id}`,
        data: "disk",
        durability: plan.durability,
        // A single node listens for peers only if it is told to.
        ...plan.founding && { link: read(address, addressOf(id), "link") },
        links: { driver: plan.link },
        checkpoints: plan.checkpoints,
        readyWithinMs: 0,
        ...this.founder.settingsOf(id),
        ...this.fronts.optionsOf(id),
        onNotice: (sentence) => this.say(() => `n${id} says: ${sentence}`),
        onEvent: (event) => this.samples.told(incarnation, event),
        onCrash: (error) => this.#fatal(incarnation, error),
      },
      runtime,
      {
        topology: file ?? invitation ?? plan.founding ?? plan.topology,
        ...invitation && { invited: { document: invitation, self: id } },
        advertised: { ...invitation && { keys: ["ck1_simulated"] }, ...domains && { domains } },
        ...plan.sharding && { balance: plan.sharding.tuning },
        identity: (topology) => {
          const identity = testIdentity(runtime.cryptography, plan.topology, id);
          return this.disaster?.guard(incarnation, identity, topology) ?? identity;
        },
        limits: plan.limits,
        serviceLimits: plan.serviceLimits,
        segmentBytes: plan.segmentBytes,
        onAssembled: (node) => {
          this.#atomicity.assembled(id, node);
          this.fronts.assembled(incarnation, node);
        },
        onRecovered: (node, topology) => this.#recovered(incarnation, node, topology),
      },
    );
    if (!incarnation.alive) return;
    const { node, services, checkpoints, agent } = local.components;
    Object.assign(incarnation, { local, node, services, checkpoints, member: agent });
    this.say(() => `n${id} is up, ${node.recovery.records} records`);
    this.recorder?.started(incarnation);
    this.retention.started(incarnation);
    this.work.started(incarnation);
  }

  #recovered(incarnation: Incarnation, node: RunningNode, topology: Topology): void {
    if (!incarnation.alive) return;
    this.recorder?.recovered(incarnation, node);
    this.#listen(incarnation.machine.id, node);
    this.residency.started(node, topology);
    this.losses.started(incarnation.machine.id, node, topology);
    if (this.plan.sharding !== undefined) this.shardChanges.started(incarnation.machine.id, node, topology);
    this.holds.started(incarnation.machine.id, node.checkpointing);
    this.coverage.started(node);
    this.errors.started(incarnation.machine.id, node.orderer);
    if (has(this.plan, "stream-resets")) resetStreams(this, incarnation, node);
    if (this.elapsedMs < this.plan.unvotedUntil) {
      const { multiGroup, multiGroup: { propose } } = node.orderer;
      multiGroup.propose = (attempt, refused) => propose(asUnvoted(attempt), refused);
    }
  }

  /** Observes the node's outgoing messages before the link encrypts them. */
  #listen(id: NodeId, node: RunningNode): void {
    const keepsPromises = this.plan.durability !== "memory";
    if (keepsPromises) this.promises.started(id, node);
    const { link } = node;
    if (link === null) return;
    const send = link.send.bind(link);
    link.send = (envelope) => {
      const { message } = envelope;
      if (keepsPromises) this.promises.said(id, message);
      if (!this.isConfigurationSilent) send(envelope);
      else if (message.kind === "heartbeat") {
        send({
          ...envelope,
          message: { ...message, beats: message.beats.filter(({ group }) => group !== metaId) },
        });
      } else if (!("group" in message) || message.group !== metaId) send(envelope);
    };
  }

  #machine(id: NodeId, prng: Prng): Machine {
    const { plan } = this;
    const disk = new SimDisk(`n${id}`, plan.disk, prng.split("disk"), this.#buggify, {
      onSafe: (bytes) => {
        this.acknowledged.safe(id, bytes, this.loop.queue.now);
        this.recorder?.stored(id, "has in its synced journal", bytes);
      },
      onWritten: (bytes) => {
        this.recorder?.stored(id, "begins to write", bytes);
        this.machines.get(id)!.writes++;
        this.residency.written(id, bytes);
      },
    });
    return new Machine({
      id,
      loop: this.loop,
      clock: new NodeClock(plan.clock, prng.split("clock")),
      disk,
      prng: prng.split("lives"),
    });
  }

  /** A process may only exit for a reason that an injected fault explains. */
  #fatal(incarnation: Incarnation, error: Error): void {
    if (!incarnation.alive) return;
    incarnation.leaving = true;
    const { machine } = incarnation;
    this.say(() => `n${machine.id} ends: ${error.message}`);
    if (this.members.departs(machine.id) && isRemoval(error)) {
      return void this.loop.queue.after(0, () => this.members.switchOff(machine.id));
    }
    if (this.disaster?.isGone(machine.id) && isRemoval(error)) {
      return void this.loop.queue.after(0, () => incarnation.alive && this.crash(machine, "kill"));
    }
    const refused = error instanceof CarillonError &&
      (error.code === "corrupt" || error.code === "config" && reasonOf(error)?.kind === "damaged-file") &&
      this.faults.dataLoss.refused(machine);
    if (!refused && !explained(error) && !this.founder.corrects(machine.id, error)) {
      return this.loop.fail(error instanceof CarillonError ? new Violation("fatal", error.message) : error);
    }
    // In a separate event, because the process is still running code.
    this.loop.queue.after(0, () => {
      if (!incarnation.alive) return;
      this.crash(machine, "kill");
      if (refused) return;
      if (this.isHealed && !this.faults.broken.has(machine.id)) this.start(machine);
      else this.faults.startLater(machine, this.#supervisorMs(machine));
    });
  }

  #supervisorMs({ id }: Machine): Millis {
    const { now } = this.loop.queue;
    const before = this.#ended.get(id) ?? { at: -Infinity, times: 0 };
    const times = now - before.at < 2 * supervisorMsMax ? before.times + 1 : 1;
    this.#ended.set(id, { at: now, times });
    return Math.min(supervisorMs * 2 ** Math.max(0, times - exitsBeforeBackoff), supervisorMsMax);
  }

  async #until(time: Millis, done: () => boolean = () => false): Promise<void> {
    await this.loop.run(time, () => {
      if (this.loop.events > eventsMax) {
        throw new Violation("runaway", `not finished after ${eventsMax} events`);
      }
      this.#early.poll();
      return done();
    });
  }

  #mix(a: number, b: number): void {
    this.#hash = mix(mix(mix(this.#hash, Math.floor(this.loop.queue.now * 1_000)), a), b);
  }
}

/** Whether an error of the simulated disk is the cause. */
function explained(error: Error): boolean {
  for (let cause: unknown = error; cause instanceof Error; cause = cause.cause) {
    const { code } = cause as Error & { readonly code?: string };
    if (code === "EIO" || code === "ENOSPC") return true;
  }
  return false;
}
