/**
 * The `members` file, which records what a directory is used with until its cluster has stored a configuration. Promises and votes are
 * valid only within the acceptor set in which they were given, so a start with a different set is rejected. Other edits of the
 * configuration file are undone, since they would hide data.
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
import { hasGroup, type Topology } from "../../../core/topology.ts";
import type { FormerRoles } from "../../cluster/document/former_roles.ts";
import { type Layout, layoutOf, withLayout } from "../../cluster/document/layout.ts";
import { checkedText, readCheckedText } from "../../formats/checked_text.ts";
import type { Disk } from "../../runtime.ts";
import { isDiskFull } from "../../runtime/system_errors.ts";
import type { Crc32 } from "./frame.ts";

export const membersFile = "members";
const format = 1;
const fileBytesMax = 16 << 20;
const undo = 'restore the previous file, start the node, and then run "carillon config apply FILE"';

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
  /** Releases before 0.5.0 have recorded none. Without `nodes`, 0.5.0 has copied only the owners from the cluster. */
  readonly layout?: Omit<Layout, "nodes"> & Partial<Layout>;
  /** The replicas that edits of the file have dropped under 0.5.0. */
  readonly formerRoles?: FormerRoles;
  /** The directory began empty in a cluster, so `layout` is only that of its file. */
  readonly isUnconfirmed?: true;
}

/** The membership record of a directory, after it has been validated against the configuration. */
export interface Membership {
  /** What the node runs with: the configuration, without the edits since the directory was first used. */
  readonly topology: Topology;
  readonly formerRoles: FormerRoles;
  /** After `save`: nothing shows that the cluster has ever run with this topology. */
  readonly isUnconfirmed: boolean;
  /** A release before 0.5.0 has used the directory, so edits cannot be undone, and the file applies. */
  readonly isUnrecorded: boolean;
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
  /** The file existed but was unreadable. */
  readonly wasDamaged: boolean;
}

interface Tools {
  readonly disk: Disk;
  readonly crc32: Crc32;
  readonly log: (message: string) => void;
}

/** Read-only. Throws CarillonError `config` if the directory was used with different members. */
export async function checkMembers(
  { disk, crc32, log }: Tools,
  file: Topology,
  self: NodeId,
): Promise<Membership> {
  const found = await read({ disk, crc32, log });
  const undone = found === null ? file : asRecorded(file, found, self);
  const topology = undone ?? file;
  const conflict = (found && conflictOf(found, topology, self)) ??
    (undone === null ? `it was used with other nodes or groups than this configuration has; ${undo}` : null);
  if (conflict !== null) {
    throw errorFrom("config", {
      kind: "unusable-directory",
      subject: disk.root,
      action: `use "${disk.root}"`,
      text: conflict,
    });
  }
  const writers = new Set<NodeId>();
  const isUnconfirmed = (): boolean =>
    found === null ? file.nodes.length > 1 && writers.size === 0 : !isConfirmed(found);
  const isUnrecorded = found !== null && found.layout === undefined;
  return {
    topology,
    isUnrecorded,
    formerRoles: found?.formerRoles ?? {},
    get isUnconfirmed() {
      return isUnconfirmed();
    },
    note: (record) => {
      if (found === null) writersOf(record).forEach((writer) => writers.add(writer));
    },
    save: async () => {
      checkWriters(writers, file, disk.root);
      const members: Members = {
        ...membersOf(topology, self),
        // The file may have an edit that the operator must be able to take back.
        ...!(isUnrecorded && file.nodes.length > 1) && { layout: layoutOf(topology) },
        ...found?.formerRoles && { formerRoles: found.formerRoles },
        ...isUnconfirmed() && { isUnconfirmed: true },
      };
      if (same(members, found)) return;
      await disk.replace(membersFile, checkedText({ format, ...members }, crc32)).catch((error) => {
        // A full disk must not prevent a node from starting.
        if (!isDiskFull(error)) throw error;
        log(`The disk is full: "${disk.root}/${membersFile}" will be written at the next start`);
      });
    },
    wasDamaged: found === null && (await disk.list()).includes(membersFile),
  };
}

function isConfirmed({ layout, isUnconfirmed }: Members): boolean {
  return isUnconfirmed !== true && (layout === undefined || layout.nodes !== undefined);
}

/** Null if the file has been edited in a way that cannot be undone. */
function asRecorded(file: Topology, found: Members, self: NodeId): Topology | null {
  if (found.layout === undefined || !isConfirmed(found)) return file;
  return withLayout(
    file,
    found.layout as Layout,
    ({ id, members }) => members.includes(self) && found.groups.every((group) => group.id !== id),
  );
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
  const { order, groups, meta, layout, formerRoles, isUnconfirmed } = facts as unknown as Members;
  return {
    order,
    groups,
    ...meta && { meta },
    ...layout && { layout },
    ...formerRoles && { formerRoles },
    ...isUnconfirmed && { isUnconfirmed },
  };
}

/** Returns the conflict between configuration and record, with its remedy, or null if the node may start. */
function conflictOf(found: Members, topology: Topology, self: NodeId): string | null {
  const wanted = membersOf(topology, self);
  for (const group of found.groups) {
    const now = wanted.groups.find(({ id }) => id === group.id);
    const conflict = now === undefined ? absent(group, found, topology, self) : changed(group, now, topology);
    if (conflict !== null) return conflict;
  }
  if (!same(found.order, wanted.order)) {
    return `it was used with cluster.merge = ${formatOrder(found.order)}, and this configuration has ${
      formatOrder(wanted.order)
    }; restore that setting`;
  }
  if (found.meta === undefined || wanted.meta === undefined || same(found.meta, wanted.meta)) return null;
  const named = (ids: readonly NodeId[]): string =>
    list(ids.map((id) => topology.nodes.find((node) => node.id === id)?.name ?? `node ${id}`));
  return `the acceptors of the configuration group are derived from the file: they are ${
    named(found.meta)
  }, and would become ${named(wanted.meta)}; ${undo}`;
}

/** A node that does not vote in the group may leave it. The group itself may have data, unless the directory's file was wrong. */
function absent(group: Group, found: Members, topology: Topology, self: NodeId): string | null {
  const { id, name, acceptors } = group;
  const { nodes } = topology;
  const mayLeave = hasGroup(topology, id) || !isConfirmed(found);
  if (mayLeave && acceptors.every((member) => member.id !== self)) return null;
  if (nodes.length === 1 && acceptors.length > 1) return alone(acceptors, nodes);
  return `it holds group "${name}", and this configuration has this node in no group with id ${id}; ${undo}`;
}

function changed(group: Group, now: Group, { nodes }: Topology): string | null {
  const ids = now.acceptors.map(({ id }) => id);
  const gone = group.acceptors.filter(({ id }) => !ids.includes(id));
  if (gone.length > 0 && nodes.length === 1) return alone(group.acceptors, nodes);
  if (group.name !== now.name) {
    return `its group ${group.id} is "${group.name}", and this configuration calls it "${now.name}"; ` +
      "restore its name, or its position in the list";
  }
  const named = (acceptors: readonly Member[]): string => list(acceptors.map(({ name }) => name));
  if (gone.length > 0 || now.acceptors.length > group.acceptors.length) {
    return `the acceptors of group "${group.name}" are ${
      named(group.acceptors)
    }, and this configuration has ${named(now.acceptors)}; ${undo}`;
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
