/**
 * The `members` file, which records the groups and acceptors that a directory is used with. Promises and votes are
 * valid only within the acceptor set in which they were given, so a start with a different set is rejected.
 * "Members" in docs/design/journal.md lists the allowed changes.
 *
 * A rolling restart cannot change the set safely. During one, nodes use both the old configuration (n acceptors, q2)
 * and the new one (n′, q2′). A write needs q2 acceptors and a linearizable read n − q2 + 1, and these quorums must
 * intersect across configurations. With u acceptors in the union, that requires (n − q2 + 1) + q2′ > u and
 * (n′ − q2′ + 1) + q2 > u. The sum gives n + n′ ≥ 2u, so the sets are equal, and then q2′ = q2.
 */
import type { JournalRecord } from "../../../core/effects.ts";
import type { Entry } from "../../../core/entry.ts";
import { CarillonError } from "../../../core/errors.ts";
import { ballotNode, type GroupId, type NodeId, originNode } from "../../../core/ids.ts";
import type { Order } from "../../../core/position.ts";
import { errorFrom } from "../../../core/reasons.ts";
import type { Topology } from "../../../core/topology.ts";
import { checkedText, readCheckedText } from "../../formats/checked_text.ts";
import type { Disk } from "../../runtime.ts";
import { isDiskFull } from "../../runtime/system_errors.ts";
import type { Crc32 } from "./frame.ts";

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

export interface Members {
  readonly order: Order;
  /** The groups that the node is a member of. */
  readonly groups: readonly Group[];
  /** The acceptors of the configuration group, derived from the configuration file. 0.1.1 does not record them. */
  readonly meta?: readonly NodeId[];
}

/** The membership record of a directory, after it has been validated against the configuration. */
export interface Membership {
  /**
   * Call this with every journal record. Without a `members` file, the records show which nodes wrote to the
   * journal.
   */
  note(record: JournalRecord): void;
  /**
   * Writes the record if it has changed. Await this before the node sends any message. The caller holds the
   * directory lock. Throws CarillonError `config` if this node is configured standalone but other nodes wrote to
   * the journal.
   */
  save(): Promise<void>;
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
  topology: Topology,
  self: NodeId,
): Promise<Membership> {
  const wanted = membersOf(topology, self);
  const found = await read({ disk, crc32, log });
  const conflict = found === null ? null : conflictOf(found, wanted, topology, self);
  if (conflict !== null) {
    throw errorFrom("config", {
      kind: "unusable-directory",
      subject: disk.root,
      action: `use "${disk.root}"`,
      text: conflict,
    });
  }
  const retained = found === null ? wanted : withOldNames(wanted, found, self);
  const write = async (members: Members): Promise<void> => {
    try {
      await disk.replace(membersFile, checkedText({ format, ...members }, crc32));
    } catch (error) {
      // A full disk must not prevent a node from starting.
      if (!isDiskFull(error)) throw error;
      log(`The disk is full: "${disk.root}/${membersFile}" will be written at the next start`);
    }
  };
  const writers = new Set<NodeId>();
  return {
    note: (record) => {
      if (found === null) { for (const writer of writersOf(record)) writers.add(writer); }
    },
    save: async () => {
      checkWriters(writers, topology, disk.root);
      if (!same(retained, found)) await write(retained);
    },
    replaced: !same(retained, wanted),
    wasDamaged: found === null && (await disk.list()).includes(membersFile),
    completeReplacement: () => write(wanted),
  };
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
  const { order, groups, meta } = facts as unknown as Members;
  return { order, groups, ...(meta === undefined ? {} : { meta }) };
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
    const ownsAll = groups.some(({ id, keys: [range] }) =>
      id === group.id && range?.from === "" && range.to === null
    );
    const lines = `acceptors = ${JSON.stringify(retained.map(({ name }) => name))}${
      ownsAll ? ' and keys = { from = "" }' : ""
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
  const entries: readonly Entry[] = "entries" in record
    ? record.entries
    : "entry" in record
    ? [record.entry]
    : [];
  const ballots = [...entries.map(({ ballot }) => ballot), ..."ballot" in record ? [record.ballot] : []];
  const origins = entries.flatMap(({ batches }) => batches.map(({ origin }) => origin));
  return [...ballots.filter((ballot) => ballot !== 0).map(ballotNode), ...origins.map(originNode)];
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
