/**
 * Runs one seed of the multi-region simulator: the real services of several nodes on the model in order.ts, with
 * clients whose calls span groups. Regions fail, and nodes restart, lag and install each other's checkpoints. In
 * addition to the checks in history.ts, replicas must agree, watches and subscribers must see the serial order, a
 * regional outage must not affect other regions, and no group's log may hold the data of another.
 *
 * A *crossing* seed has more clients, on hot keys, and partial partitions. It ends with the checks in independence.ts.
 * A *paced* seed has named regions, bursts of calls and logs that queue.
 */
import process from "node:process";
import { CarillonError } from "../../core/errors.ts";
import { comparePositions, formatPosition, parsePosition } from "../../core/position.ts";
import { reasonOf } from "../../core/reasons.ts";
import { groupById } from "../../core/topology.ts";
import { decodeCbor, encodeCbor } from "../../edge/codec/cbor.ts";
import type { Replica } from "../../services/replica/replica.ts";
import { createServices, type Services } from "../../services/services.ts";
import { demand, Violation } from "../sim/oracle/violation.ts";
import { Prng } from "../sim/prng.ts";
import { Loop } from "../world/loop.ts";
import { jumpingClock } from "./clock.ts";
import { Configuration, drawKind, withConfiguration } from "./configuration.ts";
import { drawPaths } from "./cuts.ts";
import { type Call, type Change, checkHistory, type Serial } from "./history.ts";
import { Independence, type Stage } from "./independence.ts";
import { type Layout, layoutApart, layoutTogether } from "./layout.ts";
import { LeasedRun } from "./leased/run.ts";
import { ModelTransport } from "./transport.ts";
import { Readiness } from "./readiness.ts";
import { checkRealTime } from "./real_time.ts";
import { checkResidency } from "./residency.ts";
import { ModelOrderer, Regions } from "./order.ts";
import { Outages } from "./outages.ts";
import { logOf, User } from "./users.ts";

export interface Outcome {
  readonly seed: number;
  readonly failure: { readonly check: string; readonly message: string; readonly stack: string } | null;
  readonly counts: Readonly<Record<string, number>>;
}

/** `isApart`: no node has all groups. */
export function runSeed(
  seed: number,
  isApart: boolean = new Prng(seed).split("apart").chance(0.5),
  isCrossing: boolean = new Prng(seed).split("crossing").chance(0.4),
): Promise<Outcome> {
  return outcomeOf(seed, new Run(seed, isApart, isCrossing));
}

/** A seed of leased/run.ts, which has real cores instead of the model. */
export function runLeasedSeed(seed: number): Promise<Outcome> {
  return outcomeOf(seed, new LeasedRun(seed));
}

async function outcomeOf(seed: number, run: Run | LeasedRun): Promise<Outcome> {
  // An assertion may fail in a microtask.
  const fail = (error: unknown): void => run.loop.fail(error);
  process.on("unhandledRejection", fail);
  try {
    await run.run();
    return { seed, failure: null, counts: run.counts };
  } catch (thrown) {
    const { message, stack = "" } = thrown as Error;
    const check = thrown instanceof Violation ? thrown.oracle : "exception";
    return { seed, failure: { check, message, stack }, counts: run.counts };
  } finally {
    process.off("unhandledRejection", fail);
  }
}

interface Node {
  readonly orderer: ModelOrderer;
  readonly services: Services;
  /** Callbacks that fail the calls in flight. */
  readonly endings: Set<() => void>;
}

/** The events of a watch that started after a position, or with the existing entries. */
interface Watched {
  readonly prefix: string;
  readonly after: string | null;
  readonly changes: Change[];
  /** The events of a command that an eviction has interrupted. */
  unfinished: readonly Change[];
  /** The position of its last `caught-up` event. */
  upTo: string;
}

/** The messages that a subscriber of some groups has received. */
interface Listener {
  readonly node: number;
  readonly groups: readonly number[];
  readonly heard: { readonly text: string; readonly position: string }[];
}

/** More history than a run makes. */
const roomy = 1 << 20;

class Run implements Stage {
  readonly loop = new Loop();
  readonly calls: Call[] = [];
  readonly counts = {
    calls: 0,
    applied: 0,
    misses: 0,
    delegated: 0,
    outages: 0,
    probes: 0,
    blocked: 0,
    restores: 0,
    watched: 0,
    watchedRestored: 0,
    cuts: 0,
    bounded: 0,
    bridged: 0,
    spared: 0,
  };
  isClosing = false;
  readonly isHot: boolean;
  readonly isRelaxed: boolean;
  readonly isPaced: boolean;
  readonly isBlind: boolean;
  readonly #prng: Prng;
  readonly #groups: readonly number[];
  readonly regions: Regions;
  readonly #nodes = new Map<number, Node>();
  readonly layout: Layout;
  readonly #watches: Watched[] = [];
  /** The watches that together see every change. */
  #fullWatches: readonly Watched[] = [];
  /** The first ones are those at the witnesses of the groups, in their order. */
  readonly #listeners: Listener[] = [];
  readonly #commitsKept: number;
  /** Every node retains the history of the whole run. */
  readonly #isRoomy: boolean;
  readonly #readiness: Readiness;
  readonly #digests = new Map<string, string>();
  readonly configuration: Configuration;
  readonly #outages: Outages;
  #incarnations = 0;

  constructor(seed: number, isApart: boolean, isCrossing: boolean) {
    this.isHot = isCrossing;
    const prng = this.#prng = new Prng(seed).split("regions");
    this.isRelaxed = prng.split("relaxed").chance(2 / 3);
    this.isPaced = isApart && prng.split("paced").chance(0.7);
    this.isBlind = this.isPaced && !isCrossing && prng.split("blind").chance(0.4);
    this.#isRoomy = prng.split("roomy").chance(1 / 3);
    const groups = this.#groups = Array.from(
      { length: prng.pick([isCrossing ? 3 : 2, 3, 3, 4]) },
      (_, index) => index + 1,
    );
    this.layout = isApart ? layoutApart(prng, groups, this.isPaced) : layoutTogether(prng, groups);
    const kind = drawKind(prng.split("configuration"));
    const topology = withConfiguration(this.layout.topology, kind, groups.length + 1);
    this.regions = new Regions(this.loop, prng.split("order"), topology);
    const nodes = (): Services[] => Array.from(this.#nodes.values(), ({ services }) => services);
    this.configuration = new Configuration(kind, this.regions, nodes);
    this.#outages = new Outages(this, prng, groups);
    if (isApart) {
      this.regions.noteLoss = prng.pick([0, 0.02, 0.1]);
      this.regions.noteDuplication = prng.pick([0, 0.1]);
    }
    this.#readiness = new Readiness(this.regions, (group) => this.#witnessOf(group));
    this.#commitsKept = prng.pick([1, 1, 8]);
    for (const group of isCrossing || this.isPaced ? groups : []) {
      for (const node of this.layout.nodesIn(group)) this.regions.homes.set(node, group);
    }
  }

  get isQuiet(): boolean {
    return this.regions.cuts.isEmpty && this.#parked().length === 0 && this.configuration.isQuiet;
  }

  hasHeard(group: number, text: string): boolean {
    return this.#listeners[group - 1]!.heard.some((message) => message.text === text);
  }

  nodesWith(groups: readonly number[]): readonly number[] {
    const { topology } = this.regions;
    return [...this.#nodes.keys()].filter((node) =>
      groups.every((id) => groupById(topology, id).learners.includes(node))
    );
  }

  entryNodes(groups: readonly number[], isDelegable: boolean): readonly number[] {
    if (!this.layout.isApart) return this.nodesWith(groups);
    return this.nodesWith(isDelegable ? [] : groups.slice(0, 1));
  }

  #witnessOf(group: number): Services {
    return this.#nodes.get(this.layout.witnessOf(group))!.services;
  }

  #isWitness(node: number): boolean {
    return node > this.#groups.length && node <= 2 * this.#groups.length + 1;
  }

  at<T>(node: number, call: (services: Services) => Promise<T>): Promise<T> {
    const { services, endings } = this.#nodes.get(node)!;
    return new Promise((resolve, reject) => {
      const end = (): void =>
        reject(new CarillonError("closed", "the node has ended", { outcome: "unknown" }));
      endings.add(end);
      call(services).then(resolve, reject).finally(() => endings.delete(end));
    });
  }

  async run(): Promise<void> {
    let isOver = false;
    this.#play().then(() => isOver = true, (error) => this.loop.fail(error));
    await this.loop.run(120_000, () => isOver);
    demand(isOver, "liveness", () => `the run does not finish; parked: ${this.#parked().join(", ")}`);
  }

  async #play(): Promise<void> {
    const [prng, { loop, configuration }] = [this.#prng, this];
    for (const { id } of this.layout.topology.nodes) this.#start(id);
    const upgrade = (): Promise<void> => configuration.finishUpgrade(this.#witnessOf(1));
    if (configuration.kind === "upgraded") await upgrade();
    for (const name of ["l", "probe"]) {
      await Promise.all(
        this.#groups.map((id) => this.#witnessOf(id).log(`${name}${id}`).create({ group: `g${id}` })),
      );
    }
    const { isApart, witnessOf } = this.layout;
    if (!this.isBlind) this.#watchAll();
    for (const group of this.#groups) this.#listen(witnessOf(group), [group]);
    if (this.isHot) this.#listen(1, [1]);
    // The model has no merge, so only a node that gathers can subscribe to several groups.
    if (this.isHot && isApart) this.#listen(this.#groups.length + 1, prng.sample(this.#groups, 2));
    await loop.sleep(200);
    const thinkMs = prng.pick([5, 40, 150]) + this.regions.distanceMs(1, 2);
    // Hot users tell each other what they have seen.
    const versions = this.isHot ? new Map<string, string | null>() : undefined;
    const users = Array.from(
      { length: prng.between(3, 7) + (this.isHot ? 4 : 0) },
      (_, index) =>
        new User(this, prng.split(`user ${index}`), this.#groups, versions).run(`u${index}`, thinkMs),
    );
    for (const user of users) this.#background(user);
    if (configuration.kind === "upgrading") this.#background(loop.sleep(prng.range(0, 500)).then(upgrade));
    for (const group of this.isPaced ? this.#groups : []) this.#queue(group);
    // The periods need some samples to grow before the first fault.
    for (let turn = 0; this.isPaced && turn < 40 && this.calls.length < 120; turn++) await loop.sleep(20);
    const [end, callsMax] = [loop.queue.now + 2_000, this.isPaced ? 250 : 100];
    while (loop.queue.now < end && this.calls.length < callsMax) await this.#injectFault();
    this.isClosing = true;
    await Promise.all(users);
    if (this.isBlind) this.#watchAll();
    // Wait until abandoned calls have been ordered and executed by every replica.
    for (let quiet = 0; quiet < 3; quiet = this.isQuiet ? quiet + 1 : 0) await loop.sleep(400);
    await this.#check();
    if (this.isHot) await new Independence(this, prng, this.#groups).check();
  }

  #start(node: number): void {
    const orderer = new ModelOrderer(this.regions, node, ++this.#incarnations);
    const { queue } = this.loop;
    const services = createServices(orderer, {
      now: jumpingClock(this.loop, this.#prng.split(`clock ${this.#incarnations}`)),
      after(ms, callback) {
        const event = queue.after(ms, () => orderer.isAlive && callback());
        return () => queue.cancel(event);
      },
      encodeCbor,
      decodeCbor,
      levelHold: this.configuration.hold,
      peers: new ModelTransport(this.regions, orderer),
      limits: {
        historyBytes: this.#isWitness(node) ? roomy : this.#prng.pick([this.#isRoomy ? roomy : 1_500, roomy]),
        commitsKept: this.#commitsKept,
      },
    });
    this.#readiness.observe(services);
    this.#nodes.set(node, { orderer, services, endings: new Set() });
  }

  async #injectFault(): Promise<void> {
    const [prng, { loop }] = [this.#prng, this];
    await loop.sleep(prng.range(0, 40 + 3 * this.regions.distanceMs(1, 2)));
    this.#compare();
    const home = prng.pick(this.#groups);
    const node = this.isPaced && prng.chance(0.4) ? this.layout.nodesIn(home).at(-1)! : home;
    const { orderer, services, endings } = this.#nodes.get(node)!;
    const { clock } = this.regions.logs.get(home)!;
    services.expiry.end(clock, (group) => group).catch(() => {});
    if (this.isPaced && prng.chance(0.1)) this.#queue(home);
    if (this.isHot && prng.chance(0.3)) return this.#cut();
    switch (
      prng.pick(["restart", "lag", "lag", "restore", "restore", "watch", "watch", "outage", "none", "none"])
    ) {
      case "restart":
        orderer.isAlive = false;
        orderer.ended.resolve(undefined);
        for (const end of endings) end();
        this.#start(node);
        return this.#restore(node);
      case "lag": {
        const group = prng.pick(this.#groups);
        orderer.lagging.add(group);
        return void loop.queue.after(
          prng.pick([50, 300, 900]),
          () => orderer.lagging.delete(group) && orderer.pump(),
        );
      }
      case "restore":
        return this.#restore(node);
      case "watch": {
        const prefix = prng.pick([`${home}/r0`, `${home}/r`, `${home}/`]);
        const call = this.#isRoomy ? this.calls[0] : this.calls.at(-5);
        return this.#watch(node, prefix, prng.chance(0.5) ? null : call?.position ?? null);
      }
      case "outage":
        return await this.#outages.lose(home);
    }
  }

  /** These delays give each of the periods. */
  #queue(group: number): void {
    this.regions.logs.get(group)!.queuedMs = this.#prng.pick([0, 5, 8, 15, 40]);
  }

  #cut(): void {
    const [a, b] = this.#prng.sample(this.#groups, 2) as [number, number];
    const mend = this.regions.cuts.add(drawPaths(this.#prng, this.layout, a, b));
    this.loop.queue.after(this.#prng.pick([100, 700, 2_500]), mend);
    this.counts.cuts++;
  }

  /** Some of the node's replicas install the state of a node that is ahead. */
  #restore(node: number): void {
    for (const replica of this.#nodes.get(node)!.services.replicas) {
      const donor = this.#nodes.get(this.#prng.pick(this.nodesWith([replica.home])))!.services.replicas
        .find(({ name }) => name === replica.name)!;
      if (comparePositions(donor.applied, replica.applied) > 0 && this.#prng.chance(0.7)) {
        this.#copy(donor, replica);
      }
    }
  }

  #copy(donor: Replica, replica: Replica): void {
    const [snapshot, restore] = [donor.snapshot(), replica.restore(donor.applied)];
    for (let bytes; (bytes = snapshot.next(200)) !== null;) restore.add(bytes);
    for (const _ of restore.takeOwn());
    restore.finish();
    this.counts.restores++;
  }

  #watchAll(): void {
    const { isApart, witnessOf } = this.layout;
    const [before, start] = [this.#watches.length, formatPosition({ major: 0, group: 0, minor: 0 })];
    for (const group of isApart ? this.#groups : [1]) {
      this.#watch(witnessOf(group), isApart ? `${group}/` : "", start);
    }
    this.#fullWatches = this.#watches.slice(before);
  }

  #watch(node: number, prefix: string, after: string | null): void {
    const watched: Watched = { prefix, after, changes: [], unfinished: [], upTo: "" };
    this.#watches.push(watched);
    /** The number of changes before the command whose last event is still to come. */
    let complete = 0;
    this.#background(
      (async () => {
        const { kv, replicas } = this.#nodes.get(node)!.services;
        const { restoredAt } = replicas.find(({ home }) => home === Number.parseInt(prefix)) ?? {};
        for await (const change of kv.watch({ prefix }, after === null ? {} : { after })) {
          const isRestored = change.kind === "put" && restoredAt &&
            change.entry.version <= formatPosition(restoredAt);
          if (isRestored && after !== null) this.counts.watchedRestored++;
          if (change.kind === "caught-up") watched.upTo = change.position;
          else if (change.kind === "delete") {
            watched.changes.push({
              position: change.position,
              key: change.key!,
              value: null,
            });
          } else {watched.changes.push({
              position: change.entry.version,
              key: change.entry.key!,
              value: change.entry.text(),
            });}
          if (change.kind === "caught-up" || !change.more) complete = watched.changes.length;
        }
      })().catch((error: CarillonError) => {
        // Only a group across a cut may know whether `after` is a real position.
        const isUnchecked = this.counts.cuts > 0 && reasonOf(error)?.kind === "unchecked-position" &&
          error.retryable;
        const isEvicted = error.code === "compacted" && !this.#isRoomy;
        if (!isEvicted && !isUnchecked || this.#isWitness(node)) throw error;
        // The eviction may come between two events of a command, and `more` has told the reader so.
        if (isEvicted) watched.unfinished = watched.changes.splice(complete);
      }),
    );
  }

  #listen(node: number, groups: readonly number[]): void {
    const heard: Listener["heard"] = [];
    this.#listeners.push({ node, groups, heard });
    const events = this.#nodes.get(node)!.services.deliveries(groups.map((group) => `g${group}`), {
      after: formatPosition({ major: 0, group: 0, minor: 0 }),
    });
    this.#background((async () => {
      for await (const event of events) {
        if (event.kind === "message") heard.push({ text: event.text(), position: event.position });
      }
    })());
  }

  #background(work: Promise<void>): void {
    work.catch((error) => this.loop.fail(error));
  }

  #parked(): string[] {
    return [...this.#nodes].flatMap(([node, { services }]) =>
      services.replicas.flatMap(({ name, parking }) =>
        [...parking.all].map((parked) => `n${node} ${name} ${parked.name}`)
      )
    );
  }

  /** The state of a replica depends on its position alone, parked commands included. */
  #compare(): void {
    for (const [node, { services }] of this.#nodes) {
      const digests = Object.entries(services.digest());
      for (const { name, applied } of services.replicas) {
        const at = `${name} at ${formatPosition(applied)}`;
        const digest = digests.filter(([part]) => part.startsWith(`${name}/`)).join(" ");
        const before = this.#digests.get(at) ?? digest;
        this.#digests.set(at, digest);
        demand(before === digest, "state", () => `${at} is ${digest} at n${node}, and ${before} elsewhere`);
      }
    }
  }

  async #check(): Promise<void> {
    this.#compare();
    this.#readiness.check();
    checkResidency(this.regions, this.#groups);
    const lists = new Map<string, readonly { readonly text: string; readonly position: string }[]>();
    for (const group of this.#groups) {
      const { records } = await this.#witnessOf(group).log(logOf(group)).read({ from: 0, limit: 1_000 });
      lists.set(
        `log ${logOf(group)}`,
        records.map((record) => ({ text: record.text(), position: record.position })),
      );
      lists.set(`messages g${group}`, this.#listeners[group - 1]!.heard);
    }
    const isShared = ({ key }: { key: string | null }): boolean => !key!.includes("probe");
    const changes = this.#fullWatches.flatMap(({ changes }) => changes).filter(isShared);
    const found = new Map([...lists.values()].flat().map(({ text, position }) => [text, position]));
    for (const { value, position } of changes) if (value !== null) found.set(value, position);
    for (const call of this.calls) call.position ??= found.get(call.id) ?? null;
    const serial = checkHistory([...this.calls, ...this.#expiries(changes)]);
    checkRealTime(this.calls);

    const same = (what: string, real: unknown, expected: unknown): void =>
      demand(
        JSON.stringify(real) === JSON.stringify(expected),
        "serial",
        () => `${what}: ${JSON.stringify(real)}; serial execution gives ${JSON.stringify(expected)}`,
      );
    for (const [name, list] of lists) same(name, list.map(({ text }) => text), serial.lists.get(name) ?? []);
    for (const { node, groups, heard } of this.#listeners.slice(this.#groups.length)) {
      const sent = new Set(groups.flatMap((group) => serial.lists.get(`messages g${group}`) ?? []));
      const expected = [...sent].sort((a, b) => found.get(a)! < found.get(b)! ? -1 : 1);
      // Any other node than a witness may have ended.
      if (!this.#isWitness(node)) expected.splice(heard.length);
      same(`the messages for ${groups} at n${node}`, heard.map(({ text }) => text), expected);
    }
    const pages = await Promise.all(
      this.#groups.map((group) => this.#witnessOf(group).kv.scan({ prefix: `${group}/`, limit: 1_000 })),
    );
    const entries = pages.flatMap(({ entries }) => entries).filter(isShared);
    same(
      "the entries",
      entries.map((entry) => [entry.key, { value: entry.text(), version: entry.version }]),
      [...serial.entries].sort(([a], [b]) => a < b ? -1 : 1),
    );
    same("the number of changes", changes.length, serial.changes.length);
    for (const watched of this.#watches) {
      checkWatch({ ...watched, changes: watched.changes.filter(isShared) }, serial);
    }
    Object.assign(this.counts, {
      calls: this.calls.length,
      applied: this.calls.filter(({ outcome }) => outcome === "applied").length,
      misses: this.regions.misses,
      delegated: this.regions.delegated,
      watched: this.#watches.reduce((sum, { changes }) => sum + changes.length, 0),
    });
  }

  /** Deletions that no call explains. Only an entry with a TTL may expire, and not early. */
  #expiries(changes: readonly Change[]): Call[] {
    const explained = new Set(
      this.calls.filter((call) => !call.isRead && call.outcome !== "refused").map(({ position }) => position),
    );
    // A compare-and-set keeps the deadline of the entry that it replaces.
    const keeping = new Set<string | null>(
      this.calls.filter(({ steps }) => steps.map(({ kind }) => kind).join() === "check,put").map(({ id }) =>
        id
      ),
    );
    return changes.filter(({ value, position }) => value === null && !explained.has(position)).map(
      ({ key, position }): Call => {
        const written = changes.findLast((change) =>
          change.key === key && change.position < position && !keeping.has(change.value)
        )!;
        const ageMicros = parsePosition(position)!.major - parsePosition(written.position)!.major;
        demand(
          ageMicros >= 100_000,
          "expiry",
          () => `${key} expires at ${position}, ${ageMicros} µs after it was written`,
        );
        const steps = [{ kind: "delete", name: key }] as const;
        return {
          id: `expiry of ${key}`,
          steps,
          calledAt: 0,
          answeredAt: Infinity,
          outcome: "applied",
          position,
          results: [true],
        };
      },
    );
  }
}

/** A watch must deliver the serial changes of its keys in order, without gaps. */
function checkWatch({ prefix, after, changes, unfinished, upTo }: Watched, serial: Serial): void {
  const all = serial.changes.filter(({ key }) => key.startsWith(prefix));
  const text = ({ position, key, value }: Change): string => `${position} ${key}=${value}`;
  const fail = (expected: readonly Change[]) => () =>
    `a watch of "${prefix}" after ${after} shows ${changes.map(text)} up to ${upTo}; serial execution gives ${
      expected.map(text)
    }`;
  const last = changes.reduce((last, { position }) => position > last ? position : last, upTo);
  // Before a watch has caught up, they are existing entries. Otherwise they belong to the next command.
  const later = all.filter(({ position }) => position > last && position > (after ?? ""));
  const next = later.map(({ position }) => position).sort()[0];
  const possible = after === null && upTo === "" ? all : later.filter(({ position }) => position === next);
  const shown = unfinished.map(text);
  demand(
    new Set(shown).size === shown.length &&
      shown.every((one) => possible.some((change) => text(change) === one)),
    "watch",
    () => `an evicted watch of "${prefix}" ends with ${shown}; serial execution gives ${possible.map(text)}`,
  );
  if (after === null) {
    // The watch started with the existing entries, so only the resulting state can be compared, once it has caught up.
    const sum = (some: readonly Change[]): string =>
      [...new Map(some.map((change) => [change.key, change])).values()].filter(({ value }) => value !== null)
        .map(text).sort().join();
    const expected = all.filter(({ position }) => position <= last);
    return demand(upTo === "" || sum(changes) === sum(expected), "watch", fail(expected));
  }
  const expected = all.filter(({ position }) => position > after && position <= last);
  const isInOrder = changes.every(({ position }, index) => position >= (changes[index - 1]?.position ?? ""));
  demand(
    isInOrder && changes.map(text).sort().join() === expected.map(text).sort().join(),
    "watch",
    fail(expected),
  );
}
