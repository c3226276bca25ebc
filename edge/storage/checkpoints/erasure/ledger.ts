/**
 * What a node has yet to erase, and the file "erasure", which records it. An acceptor without a replica cannot know that its
 * journal has such values, so the replicas tell it, until it has recorded that too. See erasure.ts.
 */
import type { AdvisoryOn } from "../../../../core/advisory.ts";
import type { GroupId, Instance, NodeId } from "../../../../core/ids.ts";
import { formatPosition, start } from "../../../../core/position.ts";
import { metaId, replicates, type Topology } from "../../../../core/topology.ts";
import { type KeyRange, overlap } from "../../../../services/machines/keys.ts";
import { mayHaveHad } from "../../../../services/machines/log/named_in.ts";
import type { Replicas } from "../../../../services/replica/replicas.ts";
import { checkedText, readCheckedText } from "../../../formats/checked_text.ts";
import { describeSystemError } from "../../../runtime/system_errors.ts";
import type { Crc32 } from "../../journal/frame.ts";
import { Backlog, type StoredBacklog } from "../backlog.ts";
import type { Checkpointing } from "../checkpointing.ts";
import { LogBacklog, type StoredLogBacklog } from "../log_backlog.ts";
import type { TrackedReplica } from "../tracked.ts";
import { type Inherited, InheritedFiles } from "./inherited.ts";

export type MovingMachines = Pick<Replicas, "kvs" | "logs" | "logMoves">;
export type ErasureAdvisory = AdvisoryOn<"erase" | "erasing">;

export interface LedgerOptions {
  readonly node: Checkpointing;
  readonly topology: Topology;
  readonly self: NodeId;
  readonly machines: MovingMachines;
  readonly tracked: readonly TrackedReplica[];
  readonly crc32: Crc32;
  /** May lose the advisory. */
  readonly advise?: (to: NodeId, advisory: ErasureAdvisory) => void;
  readonly log: (message: string) => void;
}

/**
 * Why an erasure begins. `maybe`: a backlog may have ranges that are due. `due`: it has. `forced`: there is data to erase that
 * no backlog of keys names, such as that of logs, or of a group without a replica here.
 */
export type Reason = "maybe" | "due" | "forced";

/** `isNamed`: a backlog or an advisory says whose data it is. Otherwise it may be anybody's. */
type Begin = (reason: Reason, isNamed?: boolean) => void;

/** `since`: see `Pending`. */
type Owed = KeyRange & { readonly since?: number };

/** 0.2.0 has only `isDue`. */
interface Facts {
  readonly isDue?: boolean;
  readonly isForced?: boolean;
  /** For how long the oldest erasure has been running, in all incarnations. */
  readonly ageMs?: number;
  readonly backlogs?: Readonly<Record<GroupId, StoredBacklog>>;
  /** Also for groups without a backlog. Releases before 0.6.0 omit it. */
  readonly inherited?: Readonly<Record<GroupId, Inherited>>;
  /** Releases before 0.4.0 omit it, and have left the records of deleted and trimmed logs behind. */
  readonly logs?: Readonly<Record<GroupId, StoredLogBacklog>>;
  readonly owed?: readonly (readonly [GroupId, number])[];
  readonly asked?: readonly (readonly [GroupId, number])[];
  readonly left?: readonly (readonly [GroupId, Instance])[];
}

const file = "erasure";
const version = 1;
/** A poll examines only the latest departures, to report an erasure early. The others wait for the erasure's own search. */
const recentMax = 16;
/** Several times the erasures that begin within the time limit. Beyond that, the oldest counts for all keys. */
const debtsMax = 64;
const everything: readonly KeyRange[] = [{ from: "", to: null }];

export class ErasureLedger {
  readonly backlogs = new Map<GroupId, Backlog>();
  readonly inherited = new InheritedFiles();
  /** As the file had it at the start. */
  ageMs = 0;
  readonly #options: LedgerOptions;
  readonly #begin: Begin;
  /** The counters of each replica at the last poll. */
  readonly #seen = new WeakMap<TrackedReplica, { installed: number; keys: number }>();
  /** The major of the last purge that each backlog accounts for. Its replica may have applied later ones since the last poll. */
  readonly #collected = new WeakMap<Backlog, number>();
  /** Where this node has left each group. An erasure has begun for that, and is saved together with it. */
  #left = new Map<GroupId, Instance>();
  #recent: (() => boolean)[] = [];
  #topology: Pick<Topology, "groups" | "nodes">;
  /** By group, the `upTo` that its acceptors must be told, and the one that this node has been told. */
  #owed = new Map<GroupId, number>();
  #asked = new Map<GroupId, number>();
  /** By group: the latest values of `#owed`, oldest first, with the ranges that have raised it. */
  readonly #debts = new Map<GroupId, { readonly upTo: number; ranges: readonly Owed[] }[]>();
  /** The `upTo` that each acceptor has acknowledged, by group and node. */
  readonly #acknowledged = new Map<string, number>();
  /** What the file has, except for the ranges. Null after a failure. */
  #summary: string | null;
  /** The position of the configuration group at the last attempt to write the file. */
  #savedReceipts = "";
  #saving: Promise<boolean> = Promise.resolve(true);

  constructor(options: LedgerOptions, begin: Begin) {
    this.#options = options;
    this.#begin = begin;
    this.#topology = { groups: options.topology.groups, nodes: options.topology.nodes };
    this.#summary = JSON.stringify(this.#facts({ isDue: false, isForced: false }));
  }

  /** Call this once the replicas are restored. Releases before 0.2.0 have no such file, and erased nothing. */
  async open(): Promise<void> {
    const { node: { disk }, crc32 } = this.#options;
    if (disk === null) return;
    const stored = this.#stored;
    const facts: Facts | null = (await disk.list()).includes(file)
      ? readCheckedText(await disk.read(file, 0, await disk.size(file)), crc32) ?? { isDue: true }
      : null;
    if (facts !== null) this.#summary = null;
    this.#owed = new Map(facts?.owed);
    for (const [group, upTo] of this.#owed) this.#debts.set(group, [{ upTo, ranges: everything }]);
    this.#asked = new Map(facts?.asked);
    this.#left = new Map(facts?.left);
    this.ageMs = facts?.ageMs ?? 0;
    this.#follow();
    for (const group of stored) {
      const { purge = 0, ranges = [] } = facts?.backlogs?.[group] ?? {};
      const { through = purge, unerased = purgedIn(ranges) } = facts?.inherited?.[group] ?? {};
      const asked = this.#asked.get(group) ?? 0;
      this.inherited.add(group, {
        through: (facts?.logs ?? facts?.inherited) === undefined ? 0 : Math.max(through, asked),
        unerased,
      });
    }
    for (const [group, backlog] of this.backlogs) {
      const { machine } = backlog;
      if (facts?.backlogs !== undefined) {
        backlog.restore(facts.backlogs[group] ?? { ranges: [], move: 0, purge: 0 });
      } else if (facts?.isDue !== false) backlog.addAll();
      else {
        // 0.2.0 has erased every range that it has cleared.
        const uncleared = machine.moves.moving.filter((range) =>
          !range.isComing && machine.keys(range, 1).length > 0
        );
        for (const range of uncleared) backlog.add({ ...range, cause: "moved" });
      }
      if (facts?.logs !== undefined) backlog.logs.restore(facts.logs[group]);
      else {
        backlog.logs.addAll();
        if (mayHaveHad(backlog.logs.machine, undefined, everything[0]!)) backlog.addAll();
      }
      if (backlog.logs.isDue) this.#begin("forced", true);
      else if (backlog.logs.awaitsMoves) this.#begin("maybe");
      if (!backlog.isEmpty) this.#begin(facts?.isDue === false ? "maybe" : "due");
    }
    if (facts?.isForced ?? facts?.isDue) this.#begin("forced");
  }

  /** The groups whose log this node has. */
  get #stored(): GroupId[] {
    return this.#options.node.view().groups.filter(({ last }) => last > 0).map(({ group }) => group);
  }

  /** Call this when an erasure takes its ranges, and the result when it is complete. */
  erasing(): () => void {
    const purges = Array.from(this.backlogs, ([group, { applied }]) => [group, applied.purge] as const);
    const onErased = this.inherited.erasing([...purges, ...this.#asked]);
    return () => onErased([...this.#stored, ...this.backlogs.keys()]);
  }

  /** Begins an erasure if there may be something new to erase. */
  collect(): void {
    const { topology, tracked, node } = this.#options;
    this.#follow();
    // No replica will tell a former member that the group's values have moved or were purged.
    for (const { group, last, hadEntries } of node.takeDepartures()) {
      if (!hadEntries && this.#left.get(group) === last) continue;
      this.#left.set(group, last);
      this.#begin("forced");
    }
    for (const one of tracked) this.#collectFrom(one);
    const before = this.#topology;
    if (topology.groups === before.groups && topology.nodes === before.nodes) return;
    this.#topology = { groups: topology.groups, nodes: topology.nodes };
    if ([...this.backlogs.values()].some(({ isEmpty, logs }) => !isEmpty || logs.awaitsMoves)) {
      this.#begin("maybe");
    }
    this.#checkRecent();
  }

  #collectFrom(tracked: TrackedReplica): void {
    const { replica, installed } = tracked;
    const kv = this.#options.machines.kvs.get(replica.home);
    const backlog = this.backlogs.get(replica.home);
    if (kv === undefined || backlog === undefined) return;
    const seen = this.#seen.get(tracked) ?? { installed: 0, keys: 0 };
    this.#seen.set(tracked, seen);
    const isInstalled = installed > seen.installed;
    seen.installed = installed;
    const added = kv.machine.history.remains.splice(0);
    if (this.#options.node.disk === null) return backlog.logs.discard();
    if (isInstalled) { for (const one of [backlog, backlog.logs]) one.addAll(); }
    backlog.logs.collect((key) => kv.machine.moves.hasLeft(key));
    if (backlog.logs.isDue) this.#begin("forced", true);
    for (const range of added) backlog.add(range);
    this.#collected.set(backlog, backlog.applied.purge);
    if (!backlog.isEmpty && (isInstalled || added.length > 0 || kv.machine.departures > seen.keys)) {
      this.#begin(added.some(({ cause }) => cause === "purged") ? "due" : "maybe");
      const moved = added.filter(({ cause }) => cause === "moved").slice(-recentMax);
      this.#recent = [...this.#recent, ...moved.map((range) => () => backlog.isDue(range))].slice(-recentMax);
      this.#checkRecent();
    }
    seen.keys = kv.machine.departures;
  }

  #checkRecent(): void {
    if (!this.#recent.some((isDue) => isDue())) return;
    this.#recent = [];
    this.#begin("due");
  }

  /** Keeps one backlog for each store of this node. */
  #follow(): void {
    const { topology, node, machines: { kvs, logs, logMoves } } = this.#options;
    for (const [group, backlog] of this.backlogs) {
      if (kvs.get(group)?.machine === backlog.machine) continue;
      if (node.disk !== null) this.inherited.add(group, this.#leftBy(group, backlog));
      this.backlogs.delete(group);
    }
    for (const [group, { machine }] of kvs) {
      if (this.backlogs.has(group)) continue;
      const ofLogs = new LogBacklog(topology, group, logs.get(group)?.machine, logMoves.get(group)?.machine);
      this.backlogs.set(group, new Backlog(topology, group, machine, ofLogs));
    }
  }

  #leftBy(group: GroupId, backlog: Backlog): Inherited {
    const applied = { through: this.#collected.get(backlog) ?? 0, receipts: this.#receipts };
    return this.inherited.leftBy(group, purgedIn(backlog.stored().ranges), applied);
  }

  /** The group's acceptors must erase what it has ordered so far, because of these ranges. */
  owe(group: GroupId, ranges: readonly Owed[]): void {
    const majors = this.#options.tracked.filter(({ replica }) => replica.home === group)
      .map(({ replica }) => replica.applied.major);
    const upTo = Math.max(this.#owed.get(group) ?? 0, ...majors);
    this.#owed.set(group, upTo);
    const debts = [...this.#debts.get(group) ?? [], { upTo, ranges }].slice(-debtsMax);
    if (debts.length === debtsMax) debts[0]!.ranges = everything;
    this.#debts.set(group, debts);
  }

  /** How far the group's acceptors must have erased for this range, and its purges up to a major. They are told again, since one may have lost its file. */
  owedFor(group: GroupId, range: KeyRange, major: number): number {
    for (const key of this.#acknowledged.keys()) {
      if (key.startsWith(`${group} `)) this.#acknowledged.delete(key);
    }
    return this.#debts.get(group)?.findLast(({ ranges }) =>
      ranges.some((one) => (one.since ?? 0) <= major && overlap(one, range))
    )?.upTo ?? 0;
  }

  /** By group, the `upTo` that this node has been told. */
  get asked(): ReadonlyMap<GroupId, number> {
    return new Map(this.#asked);
  }

  tellAcceptors(): void {
    const { topology, self, node, advise } = this.#options;
    for (const [group, upTo] of this.#owed) {
      const spec = topology.groups.find(({ id }) => id === group);
      if (spec === undefined) {
        this.#owed.delete(group);
        this.#debts.delete(group);
        continue;
      }
      // A spanning group orders appends to the logs of others, and its replicas have no backlog.
      const unaware = spec.spans.length > 0
        ? new Set([...spec.acceptors, ...spec.learners])
        : spec.acceptors.filter((acceptor) => !replicates(spec, acceptor));
      for (const acceptor of unaware) {
        if (acceptor === self || (this.#acknowledged.get(`${group} ${acceptor}`) ?? 0) >= upTo) continue;
        if (node.isReachable(acceptor)) advise?.(acceptor, { kind: "advisory", topic: "erase", group, upTo });
      }
    }
  }

  /** `save` resolves to whether the file is up to date. */
  onAdvisory(from: NodeId, { topic, group, upTo }: ErasureAdvisory, save: () => Promise<boolean>): void {
    if (topic === "erasing") return void this.#acknowledged.set(`${group} ${from}`, upTo);
    if (upTo > (this.#asked.get(group) ?? 0)) {
      // It would otherwise fetch some of the values after its erasure.
      const view = this.#options.node.view().groups.find((one) => one.group === group);
      if (view === undefined || view.frontier.major < upTo) return;
      this.#asked.set(group, upTo);
      this.#begin("forced", true);
    }
    void save().then((isSaved) =>
      isSaved && this.#options.advise?.(from, { kind: "advisory", topic: "erasing", group, upTo })
    );
  }

  get #receipts(): string {
    return formatPosition(this.#options.machines.kvs.get(metaId)?.replica.applied ?? start);
  }

  /** Whether a restart would take a purged range for a sign of an old disk, because the file lacks later receipts. */
  get lacksReceipts(): boolean {
    return [...this.backlogs.values()].some(({ hasPurged }) => hasPurged) &&
      this.#receipts !== this.#savedReceipts;
  }

  /** Resolves when the last `save` has ended. */
  get saved(): Promise<unknown> {
    return this.#saving;
  }

  /** Writes the file if it is outdated. Resolves to false if that has failed. */
  save(erasures: () => Pick<Facts, "isDue" | "isForced" | "ageMs">): Promise<boolean> {
    const { node: { disk }, crc32, log } = this.#options;
    return this.#saving = this.#saving.then(async () => {
      if (disk === null) return true;
      // The file must not name a move whose range it lacks.
      this.collect();
      const facts = this.#facts(erasures());
      const all = [...this.backlogs].map(([group, backlog]) => ({ group, backlog, ...backlog.applied }))
        .filter(({ backlog, move, purge }) => move + purge > 0 || backlog.isChanged || !backlog.isEmpty);
      const ofLogs = [...this.backlogs].map(([group, { logs }]) => [group, logs] as const);
      const former = [...this.inherited.groups]
        .filter(([group, { through }]) => through > 0 && !this.backlogs.has(group));
      const summary = JSON.stringify(facts) + former.map((one) => JSON.stringify(one)).join("") +
        all.map(({ group, move, purge }) => [group, move, purge]).join(" ") +
        ofLogs.map(([group, { batch, machine }]) =>
          batch > 0 || machine?.tombstones ? ` ${group}:${batch}` : ""
        ).join("");
      const isChanged = this.lacksReceipts ||
        [...this.backlogs.values()].some(({ isChanged, logs }) => isChanged || logs.isChanged);
      if (summary === this.#summary && !isChanged) return true;
      this.#summary = null;
      this.#savedReceipts = this.#receipts;
      const backlogs = Object.fromEntries(all.map(({ group, backlog }) => [group, backlog.stored()]));
      const own = Array.from(
        this.backlogs,
        ([group, backlog]) => [group, this.#leftBy(group, backlog)] as const,
      );
      const known = [...former, ...own.filter(([, { through }]) => through > 0)];
      const inherited = known.length > 0 ? Object.fromEntries(known) : undefined;
      const logs = Object.fromEntries(ofLogs.map(([group, backlog]) => [group, backlog.stored()]));
      await disk.replace(
        file,
        checkedText({ version, ...facts, backlogs, inherited, ...ofLogs.length > 0 && { logs } }, crc32),
      );
      this.#summary = summary;
      return true;
    }).catch((error) => {
      log(`Cannot update the file "${file}": ${describeSystemError(error)}`);
      return false;
    });
  }

  #facts(erasures: Pick<Facts, "isDue" | "isForced">): Facts {
    return { ...erasures, owed: [...this.#owed], asked: [...this.#asked], left: [...this.#left] };
  }
}

function purgedIn(ranges: StoredBacklog["ranges"]): KeyRange[] {
  return ranges.filter(([, , cause]) => cause === "purged").map(([from, to]) => ({ from, to }));
}
