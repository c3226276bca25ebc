/**
 * The `members` file, which records the groups and acceptors that a directory is used with. Promises and votes are
 * valid only within the acceptor set in which they were given, so a start with a different set is rejected.
 * docs/operating/cluster-changes.md lists the allowed changes. The file also records the key ranges and replicas that the directory
 * last ran with, so that an edit of them can be judged (docs/design/placement.md#edited-files).
 *
 * A rolling restart cannot change the set safely. During one, nodes use both the old configuration (n acceptors, q2)
 * and the new one (n′, q2′). A write needs q2 acceptors and a linearizable read n − q2 + 1, and these quorums must
 * intersect across configurations. With u acceptors in the union, that requires (n − q2 + 1) + q2′ > u and
 * (n′ − q2′ + 1) + q2 > u. The sum gives n + n′ ≥ 2u, so the sets are equal, and then q2′ = q2.
 */
import type { JournalRecord } from "../../../core/effects.ts";
import type { Entry } from "../../../core/entry.ts";
import { CarillonError } from "../../../core/errors.ts";
import { type Ballot, ballotNode, type GroupId, type NodeId, originNode } from "../../../core/ids.ts";
import { normalized } from "../../../core/key_ranges.ts";
import type { Order } from "../../../core/position.ts";
import { errorFrom } from "../../../core/reasons.ts";
import type { Topology } from "../../../core/topology.ts";
import { type FormerRoles, joinedRoles } from "../../cluster/document/former_roles.ts";
import {
  type Layout,
  layoutOf,
  meanwhile,
  type Owner,
  reassigned,
  withFirstGroup,
} from "../../cluster/document/layout.ts";
import { checkedText, readCheckedText } from "../../formats/checked_text.ts";
import type { Disk } from "../../runtime.ts";
import { isDiskFull } from "../../runtime/system_errors.ts";
import type { Crc32 } from "./frame.ts";
import { hasOnlyFences, LastCommands } from "./last_commands.ts";

export const membersFile = "members";
const format = 1;
const fileBytesMax = 16 << 20;

interface Member {
  readonly id: NodeId;
  readonly name: string;
}

interface Group {
  readonly id: GroupId;
  readonly name: string;
  readonly acceptors: readonly Member[];
  readonly q2: number;
}

/** The first timestamp of some commands and the one after the last. Under the merge `rr`, their slots. */
type Span = readonly [number, number];

/** By group, the commands that a standalone node has ordered in one run. */
export type LastRun = Readonly<Record<GroupId, Span>>;

export interface Members {
  readonly order: Order;
  /** The groups that the node is a member of. */
  readonly groups: readonly Group[];
  /** The acceptors of the configuration group, derived from the configuration file. 0.1.1 does not record them. */
  readonly meta?: readonly NodeId[];
  /** Releases before 0.5.0 ignore this and the next four, and drop them if they rewrite the file. */
  readonly layout?: Layout;
  /** The replicas that edits have dropped. */
  readonly formerRoles?: FormerRoles;
  /** In place of `layout`, until a file is accepted. */
  readonly lastRun?: LastRun;
  /** Likewise for a node of a cluster: its last run before the upgrade, whose writes show its previous file. */
  readonly lastIncarnation?: number;
  /** The directory began empty, and `layout` has yet to be compared with that of the cluster. */
  readonly isUnconfirmed?: true;
}

/** The membership record of a directory, after it has been validated against the configuration. */
export interface Membership {
  /** The configuration, with what the directory's past adds to it. */
  readonly file: Topology;
  /** Null unless the configuration takes keys from a group. The node then starts with `meanwhile` instead. */
  readonly edit: { readonly before: Layout; readonly meanwhile: Topology } | null;
  readonly formerRoles: FormerRoles;
  /** An earlier release has last run this node, and its peers may show an edit of the ranges. `save` then records none. */
  readonly needsPeers: boolean;
  /** At this start, no run had compared the ranges of the directory's first file with those of the cluster. */
  readonly isUnconfirmed: boolean;
  /** Records that this has happened. */
  confirm(): Promise<void>;
  /** With `needsPeers`, after `save`: what the node's last writes show of its previous file. Null if they fit this one. */
  previousOwners(): readonly Owner[] | null;
  /**
   * After `save`. Null unless an earlier release has last run this node alone, and recorded no key ranges. The keys that it wrote
   * then show which ranges it had.
   */
  lastRun(): LastRun | null;
  /** Records `file`, once its edit is known to hide no keys. Throws on a full disk. */
  accept(): Promise<void>;
  /** Records that the cluster has these owners instead of those of `file`, and that the node has not used those groups. */
  revert(owners: readonly Owner[], unused: readonly GroupId[]): Promise<void>;
  /**
   * Call this with every journal record. Without a `members` file, the records show which nodes wrote to the
   * journal.
   */
  note(record: JournalRecord): void;
  /**
   * Writes the record if it has changed. Await this before the node sends any message. The caller holds the
   * directory lock. Throws CarillonError `config` if this node is configured standalone but other nodes wrote to
   * the journal, or if the configuration drops the last replica of a group. `isTrimmed`: the journal lacks the start of its log.
   */
  save(isTrimmed?: (group: GroupId) => boolean): Promise<void>;
  /**
   * Another node was replaced. The record keeps the old name until every acceptor votes, which prevents a second
   * replacement in the meantime.
   */
  readonly replaced: boolean;
  /** The file existed but was unreadable. */
  readonly wasDamaged: boolean;
  /** Call this when every acceptor votes. */
  completeReplacement(): Promise<void>;
}

interface Tools {
  readonly disk: Disk;
  readonly crc32: Crc32;
  readonly log: (message: string) => void;
}

/** Read-only. Throws CarillonError `config` if the directory was used with different members. */
export async function checkMembers(
  { disk, crc32, log }: Tools,
  configured: Topology,
  self: NodeId,
): Promise<Membership> {
  const found = await read({ disk, crc32, log });
  const refuse = (conflict: string | null): void => {
    if (conflict === null) return;
    throw errorFrom("config", {
      kind: "unusable-directory",
      subject: disk.root,
      action: `use "${disk.root}"`,
      text: conflict,
    });
  };
  if (found !== null) refuse(conflictOf(found, membersOf(configured, self), configured, self));
  const before = found && (found.layout ?? inferredLayout(found, configured, self));
  const file = withFormerGroups(withFirstGroup(configured, before?.groups ?? []), found, self);
  const layout = layoutOf(file);
  const ranges = reassigned(before?.groups ?? [], layout.groups);
  const edit = ranges.length === 0
    ? null
    : { before: before!, meanwhile: meanwhile(file, ranges, postponedOf(file, before!)) };
  const formerRoles = joinedRoles(found?.formerRoles ?? {}, droppedRoles(found?.layout, file));
  const recordOf = (topology: Topology, layout: Layout | undefined): Members => ({
    ...membersOf(topology, self),
    ...layout && { layout },
    ...Object.keys(formerRoles).length > 0 && { formerRoles },
  });
  const needsPeers = found !== null && found.layout === undefined && file.nodes.length > 1 &&
    !layout.groups.every(ownsAll);
  let wanted = edit === null
    ? recordOf(file, needsPeers ? undefined : layout)
    : recordOf(edit.meanwhile, found!.layout && withOwners(layout, found!.layout));
  /** The record whose names are kept until a replacement is complete. */
  let named = found;
  const retained = (): Members => named === null ? wanted : withOldNames(wanted, named, self);
  let isUnconfirmed = found === null ? file.nodes.length > 1 : found.isUnconfirmed === true;
  const stored = (): Members => ({ ...retained(), ...isUnconfirmed && { isUnconfirmed: true } });
  let writing: Promise<unknown> = Promise.resolve();
  const write = (): Promise<void> => {
    const written = writing.then(() =>
      disk.replace(membersFile, checkedText({ format, ...stored() }, crc32))
    );
    writing = written.catch(() => {});
    return written;
  };
  const tryToWrite = (): Promise<void> =>
    write().catch((error) => {
      // A full disk must not prevent a node from starting.
      if (!isDiskFull(error)) throw error;
      log(`The disk is full: "${disk.root}/${membersFile}" will be written at the next start`);
    });
  const writers = new Set<NodeId>();
  const [used, trimmed] = [new Set<GroupId>(), new Set<GroupId>()];
  const needsRun = found !== null && found.layout === undefined && edit === null && file.nodes.length === 1;
  const lastCommands = needsPeers ? new LastCommands(file, self, found.lastIncarnation) : null;
  const runs = new Map<GroupId, Run>();
  return {
    file,
    edit,
    formerRoles,
    needsPeers,
    isUnconfirmed,
    confirm: async () => {
      if (!isUnconfirmed) return;
      isUnconfirmed = false;
      await tryToWrite();
    },
    previousOwners: () => edit === null ? lastCommands?.previousOwners() ?? null : null,
    lastRun: () => wanted.lastRun ?? null,
    note: (record) => {
      if (found === null) return writersOf(record).forEach((writer) => writers.add(writer));
      if (needsRun) noteRun(runs, record, file.order);
      lastCommands?.note(record, entriesOf(record).flatMap(({ batches }) => batches));
      if (record.kind === "base" && record.trimmed > 0) trimmed.add(record.group);
      if ("group" in record && !used.has(record.group) && hasCommands(record)) used.add(record.group);
    },
    save: async (isTrimmed = () => false) => {
      checkWriters(writers, file, disk.root);
      for (const group of before?.groups ?? []) {
        if (!used.has(group.id) || !group.learners.includes(self)) continue;
        const needsCheckpoint = trimmed.has(group.id) || isTrimmed(group.id);
        refuse(
          lastCopy(group, file, needsCheckpoint) ?? (needsCheckpoint ? respanned(group, layout, self) : null),
        );
      }
      // A refused start is a run too, so the next one needs the record.
      const lastRun = needsRun ? found.lastRun ?? lastRunOf(runs, layout) : null;
      if (lastRun !== null) wanted = { ...recordOf(file, undefined), lastRun };
      if (lastCommands !== null) wanted = { ...wanted, lastIncarnation: lastCommands.lastIncarnation };
      if (!same(stored(), found)) await tryToWrite();
    },
    accept: () => {
      wanted = recordOf(file, layout);
      return write();
    },
    revert: (owners, unused) => {
      const groups = owners.map((owner) => ({ ...owner, learners: [] }));
      wanted = recordOf({ ...file, groups: file.groups.filter(({ id }) => !unused.includes(id)) }, {
        groups,
      });
      return tryToWrite();
    },
    replaced: !same(retained(), wanted),
    wasDamaged: found === null && (await disk.list()).includes(membersFile),
    completeReplacement: () => {
      named = null;
      return tryToWrite();
    },
  };
}

/**
 * An earlier release has recorded no key ranges. But a group in which this node votes and has never voted is new, and its keys
 * may have been in any other.
 */
function inferredLayout(found: Members, file: Topology, self: NodeId): Layout {
  const added = file.groups.filter(({ id, acceptors }) =>
    acceptors.includes(self) && found.groups.every((group) => group.id !== id)
  );
  const taken = added.flatMap(({ keys }) => keys);
  const { nodes, groups } = layoutOf({
    ...file,
    groups: file.groups.filter((group) => !added.includes(group)),
  });
  return {
    nodes,
    groups: groups.map((group) => ({ ...group, keys: normalized([...group.keys, ...taken]) })),
  };
}

interface Run {
  readonly ballot: Ballot;
  span?: Span;
}

/** A standalone node takes a new ballot at every start. */
function noteRun(runs: Map<GroupId, Run>, record: JournalRecord, { merge }: Order): void {
  if (!("ballot" in record)) return;
  const promised = "promised" in record ? record.promised : record.ballot;
  let run = runs.get(record.group);
  if (run === undefined || promised > run.ballot) runs.set(record.group, run = { ballot: promised });
  for (const { ballot, stamp, slotBase, count, kind } of entriesOf(record)) {
    const first = merge === "ts" ? stamp : slotBase;
    if (ballot === run.ballot && kind === "batch") run.span = [run.span?.[0] ?? first, first + count];
  }
}

/** Omits a group that owns all keys, since it hides none. */
function lastRunOf(runs: ReadonlyMap<GroupId, Run>, { groups }: Layout): LastRun | null {
  const entries = groups.flatMap((group) => {
    const span = runs.get(group.id)?.span;
    return span === undefined || ownsAll(group) ? [] : [[group.id, span] as const];
  });
  return entries.length === 0 ? null : Object.fromEntries(entries);
}

function ownsAll({ keys: [first] }: Owner): boolean {
  return first?.from === "" && first.to === null;
}

/** The new groups. A running node cannot add one that spans others or is spanned, so then all begin at once. */
function postponedOf({ groups }: Topology, before: Layout): GroupId[] {
  const added = groups.filter(({ id, spans }) =>
    spans.length === 0 && before.groups.every((group) => group.id !== id)
  ).map(({ id }) => id);
  return groups.some(({ spans }) => spans.some((id) => added.includes(id))) ? [] : added;
}

/** The node stays a member of the groups that it has left, as after a runtime change, so that it erases their records. */
function withFormerGroups(file: Topology, found: Members | null, self: NodeId): Topology {
  const isLeft = ({ id, members }: Topology["groups"][number]): boolean =>
    !members.includes(self) && found?.groups.some((group) => group.id === id) === true;
  if (!file.groups.some(isLeft)) return file;
  return {
    ...file,
    groups: file.groups.map((group) =>
      isLeft(group) ? { ...group, members: [...group.members, self] } : group
    ),
  };
}

/** Acceptors are fixed, so an edit can only drop learners. A node that the file no longer lists is among them. */
function droppedRoles(before: Layout | undefined, file: Topology): FormerRoles {
  const dropped: Record<NodeId, GroupId[]> = {};
  for (const { id, learners } of before?.groups ?? []) {
    const now = file.groups.find((group) => group.id === id);
    for (const node of learners) if (!now?.learners.includes(node)) (dropped[node] ??= []).push(id);
  }
  return dropped;
}

/** For a group that has ordered commands, and of which this node has a replica. Returns null if another replica can continue it. */
function lastCopy(
  { id, name, learners }: Layout["groups"][number],
  file: Topology,
  isTrimmed: boolean,
): string | null {
  const now = file.groups.find((group) => group.id === id);
  const has = `it has data of group "${name}", and this configuration has`;
  const undo = "restore the previous file on every node, and start this one again. Then";
  if (now === undefined) {
    return `${has} no group with id ${id}; ${undo} "carillon groups remove ${name}" says what has to move first`;
  }
  if (now.learners.some((node) => learners.includes(node)) || now.learners.length > 0 && !isTrimmed) {
    return null;
  }
  const wanted = [...new Set([...now.acceptors, ...now.learners])].map((id) =>
    file.nodes.find((node) => node.id === id)!.name
  );
  return `${has} none of its replicas, so no node could serve it; ${undo} move them: carillon groups set ${name} --learners ${wanted.join()}`;
}

/** The logs of a spanned group are in a replica of their own, so a node would discard its other checkpoints as foreign. */
function respanned(
  { id, name, isSpanned }: Layout["groups"][number],
  layout: Layout,
  self: NodeId,
): string | null {
  const now = layout.groups.find((group) => group.id === id)!;
  if (now.isSpanned === isSpanned || !now.learners.includes(self)) return null;
  return `its checkpoints of group "${name}" cannot be read once ${
    isSpanned ? "no" : "another"
  } group spans it, and the log before them is trimmed; ` +
    "restore the previous file on every node, and start this one again. To change the spanning groups, restore a backup into a new cluster";
}

/** The groups of `before` with their keys, and with the replicas that they have now. */
function withOwners(now: Layout, before: Layout): Layout {
  const groups = before.groups.flatMap(({ id, keys }) =>
    now.groups.filter((group) => group.id === id).map((group) => ({ ...group, keys }))
  );
  return { ...before, groups };
}

function hasCommands(record: JournalRecord): boolean {
  return record.kind === "base" && record.snapshotMetadata.seen.length > 0 ||
    entriesOf(record).some(({ batches }) => !batches.every(hasOnlyFences));
}

export function membersOf({ order, nodes, groups, meta }: Topology, self: NodeId): Members {
  const member = (id: NodeId): Member => ({ id, name: nodes.find((node) => node.id === id)!.name });
  const own = groups.filter(({ members }) => members.includes(self));
  // The order of acceptors is only a preference, and may change.
  const sorted = (acceptors: readonly NodeId[]): NodeId[] => acceptors.toSorted((a, b) => a - b);
  return {
    order,
    groups: own.map(({ id, name, acceptors, q2 }) => ({
      id,
      name,
      acceptors: sorted(acceptors).map(member),
      q2,
    })),
    ...(meta === undefined ? {} : { meta: sorted(meta.acceptors) }),
  };
}

/** Treats a damaged file as absent: it is only a safeguard, and the node's promises are in the journal. */
async function read({ disk, crc32, log }: Tools): Promise<Members | null> {
  if (!(await disk.list()).includes(membersFile)) return null;
  const facts = readCheckedText(
    await disk.read(membersFile, 0, Math.min(await disk.size(membersFile), fileBytesMax)),
    crc32,
  );
  if (facts === null) {
    log(
      `The file "${disk.root}/${membersFile}" is damaged, so the members cannot be checked against it; rewriting it`,
    );
    return null;
  }
  if (facts["format"] !== format) {
    throw new CarillonError(
      "config",
      `Cannot use "${disk.root}": its "${membersFile}" file is of format ${
        facts["format"]
      }, and this version reads format ${format}; start the newer version`,
    );
  }
  const { order, groups, meta, layout, formerRoles, lastRun, lastIncarnation, isUnconfirmed } =
    facts as unknown as Members;
  return {
    order,
    groups,
    ...meta && { meta },
    ...layout && { layout },
    ...formerRoles && { formerRoles },
    ...lastRun && { lastRun },
    ...lastIncarnation !== undefined && { lastIncarnation },
    ...isUnconfirmed && { isUnconfirmed },
  };
}

/** Returns the conflict between configuration and record, with its remedy, or null if the node may start. */
function conflictOf(found: Members, wanted: Members, topology: Topology, self: NodeId): string | null {
  for (const group of found.groups) {
    const now = wanted.groups.find(({ id }) => id === group.id);
    const conflict = now === undefined ? absent(group, topology, self) : changed(group, now, topology);
    if (conflict !== null) return conflict;
  }
  if (!same(found.order, wanted.order)) {
    return `it was used with cluster.merge = ${formatOrder(found.order)}, and this configuration has ${
      formatOrder(wanted.order)
    }; restore that setting`;
  }
  const displaced = metaDisplaced(found, wanted, topology);
  if (displaced !== null) return displaced;
  const replaced = replacedIn(found, wanted, self);
  if (replaced.length <= 1) return null;
  return `${
    list(replaced.map(([old, young]) => `${old} became ${young}`))
  } at the same time, and each needs all the others to start; ` +
    "replace one, wait until all nodes are ready, then replace the next";
}

/**
 * While the nodes' configuration files differ, a majority of new acceptors could decide without any old one, and
 * the log catalog would diverge.
 */
function metaDisplaced({ meta: old, groups }: Members, { meta }: Members, topology: Topology): string | null {
  if (old === undefined || meta === undefined) return null;
  const retained = old.filter((id) => meta.includes(id));
  // A cluster with a single group stores the catalog in that group.
  if (topology.groups.length === 1 || groups.length === 1 && retained.length === old.length) return null;
  if (2 * retained.length > meta.length) return null;
  const named = (ids: readonly NodeId[]): string =>
    list(ids.map((id) => topology.nodes.find((node) => node.id === id)?.name ?? `node ${id}`));
  return `the acceptors of the configuration group are derived from the file: they are ${
    named(old)
  }, and would become ${
    named(meta)
  }; restore the file, and make the change in smaller steps, or with "carillon nodes" and "carillon groups"`;
}

/** A node that was only a learner of the group may leave it. */
function absent({ id, name, acceptors }: Group, { nodes }: Topology, self: NodeId): string | null {
  if (!acceptors.some((member) => member.id === self)) return null;
  if (nodes.length === 1 && acceptors.length > 1) return alone(acceptors, nodes);
  return `it holds group "${name}", and this configuration has this node in no group with id ${id}; restore the group`;
}

function changed(group: Group, now: Group, { nodes, groups }: Topology): string | null {
  const ids = now.acceptors.map(({ id }) => id);
  const gone = group.acceptors.filter(({ id }) => !ids.includes(id));
  if (gone.length > 0 && nodes.length === 1) return alone(group.acceptors, nodes);
  if (group.name !== now.name) {
    return `its group ${group.id} is "${group.name}", and this configuration calls it "${now.name}"; ` +
      "restore its name, or its position in the list";
  }
  const named = (acceptors: readonly Member[]): string => list(acceptors.map(({ name }) => name));
  const retained = now.acceptors.filter(({ id }) => group.acceptors.some((acceptor) => acceptor.id === id));
  if (gone.length > 0 || retained.length < now.acceptors.length) {
    // A group that is named in the configuration file needs its keys there as well.
    const hasAll = groups.some((one) => one.id === group.id && ownsAll(one));
    const lines = `acceptors = ${JSON.stringify(retained.map(({ name }) => name))}${
      hasAll ? ' and keys = { from = "" }' : ""
    }`;
    const remedy = gone.length > 0
      ? "restore them; a replacement machine must keep the id of the one it replaces"
      : `set ${lines} in [groups.${group.name}] to make the other nodes learners, or start over with empty directories`;
    return `the acceptors of group "${group.name}" are ${
      named(group.acceptors)
    }, and this configuration has ${named(now.acceptors)}; ` +
      `they are fixed: ${remedy}`;
  }
  if (group.q2 === now.q2) return null;
  // A configuration that gives only q1 changes q2 as well.
  return `group "${group.name}" decides with ${group.q2} of its acceptors, and with ${now.q2} in this configuration; ` +
    `that is fixed: set q2 = ${group.q2}`;
}

function alone(acceptors: readonly Member[], nodes: Topology["nodes"]): string {
  return `it belongs to a group of ${list(acceptors.map(({ name }) => name))}, and this configuration has ${
    nodes[0]!.name
  } alone; ` +
    "start the node with the configuration file of its cluster, or use another directory";
}

/**
 * Returns the old and new names of replaced nodes. This node still has its records, so renaming it is no
 * replacement.
 */
function replacedIn(found: Members, wanted: Members, self: NodeId): [string, string][] {
  const before = namesIn(found);
  return [...namesIn(wanted)].flatMap(([id, name]) => {
    const old = before.get(id) ?? name;
    return id === self || old === name ? [] : [[old, name] as [string, string]];
  });
}

function withOldNames(wanted: Members, found: Members, self: NodeId): Members {
  const before = namesIn(found);
  const named = ({ id, name }: Member): Member => ({ id, name: id === self ? name : before.get(id) ?? name });
  return {
    ...wanted,
    groups: wanted.groups.map((group) => ({ ...group, acceptors: group.acceptors.map(named) })),
  };
}

function namesIn({ groups }: Members): ReadonlyMap<NodeId, string> {
  return new Map(groups.flatMap(({ acceptors }) => acceptors.map(({ id, name }) => [id, name])));
}

function same(one: unknown, other: unknown): boolean {
  return JSON.stringify(one) === JSON.stringify(other);
}

function formatOrder(order: Order): string {
  return order.merge === "ts" ? `"ts"` : `"rr" and turn = ${order.turn}`;
}

function list(names: readonly string[]): string {
  return names.length === 1 ? names[0]! : `${names.slice(0, -1).join(", ")} and ${names.at(-1)}`;
}

/** Returns the nodes that produced a record. Without a `members` file, this shows whether other nodes took part. */
function writersOf(record: JournalRecord): readonly NodeId[] {
  const entries = entriesOf(record);
  const ballots = [...entries.map(({ ballot }) => ballot), ..."ballot" in record ? [record.ballot] : []];
  const origins = entries.flatMap(({ batches }) => batches.map(({ origin }) => origin));
  return [...ballots.filter((ballot) => ballot !== 0).map(ballotNode), ...origins.map(originNode)];
}

function entriesOf(record: JournalRecord): readonly Entry[] {
  return "entries" in record ? record.entries : "entry" in record ? [record.entry] : [];
}

/** Refuses to start a node alone on a journal that other nodes wrote to. Throws CarillonError `config`. */
function checkWriters(
  writers: ReadonlySet<NodeId>,
  { nodes }: Topology,
  root: string,
): void {
  const others = [...writers].filter((writer) => writer !== nodes[0]!.id);
  if (nodes.length > 1 || others.length === 0) return;
  throw new CarillonError(
    "config",
    `Cannot use "${root}": other nodes have written in it (${
      others.join(", ")
    }), and this configuration has ${nodes[0]!.name} alone; ` +
      "start the node with the configuration file of its cluster, or use another directory",
  );
}
