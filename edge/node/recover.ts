/** Opens a node's data directory and restores the core from its journal. */
import { CarillonError } from "../../core/errors.ts";
import { baseLevel, currentLevel } from "../../services/call/levels/command_levels.ts";
import type { Hold } from "../../services/call/levels/upgraded.ts";
import type { NodeId } from "../../core/ids.ts";
import { defaultLimits, type Limits } from "../../core/limits.ts";
import { CoreNode, type Durability } from "../../core/node.ts";
import { allGroups, type Topology } from "../../core/topology.ts";
import type { Journal, JournalEvents, Recovery } from "../storage/journal/journal.ts";
import { checkMembers, membersFile, type Membership } from "../storage/journal/members.ts";
import { openJournal } from "../storage/journal/open.ts";
import type { Disk, Runtime } from "../runtime.ts";
import { notAsSet, withoutData } from "./membership/founding.ts";
import { readHold } from "./disk/hold.ts";
import { unconfirmedMarker } from "./disk/markers.ts";

export interface RecoverOptions {
  readonly runtime: Runtime;
  readonly topology: Topology;
  readonly self: NodeId;
  /** The data directory, created if missing. Required unless durability is `memory`. */
  readonly data?: string;
  readonly durability: Durability;
  /** The cluster's stored configuration defines the acceptors, so the `members` file is not checked. */
  readonly isGoverned?: boolean;
  /** The result of `checkMembers`, if the caller has needed it for the topology. */
  readonly membership?: Membership | null;
  /** A `DiskRegistry` will tell whether an empty node is new. Without one, only the other acceptors are asked. */
  readonly hasRegistry?: boolean;
  /** The setting `cluster.id`. Not with durability `memory`. */
  readonly clusterId?: string | undefined;
  readonly limits?: Partial<Limits>;
  /** Default 16 MiB. */
  readonly segmentBytes?: number;
  /** Receives log messages for the operator. */
  readonly log: (message: string) => void;
}

export interface Recovered {
  readonly core: CoreNode;
  /** Distinguishes this process from the node's earlier ones. Never 0. */
  readonly incarnation: number;
  /** Null with durability `memory`, as is the membership. */
  readonly disk: Disk | null;
  readonly membership: Membership | null;
  readonly journal: Journal;
  readonly recovery: Recovery;
  readonly levelHold: Hold;
}

/**
 * Throws CarillonError `config` (the directory is in use, or was used by another node or with other members)
 * or `corrupt` (the journal is damaged, and no other node has the same records).
 */
export async function recoverNode(options: RecoverOptions, events: JournalEvents): Promise<Recovered> {
  const { runtime, topology, self, durability, log } = options;
  const incarnation = runtime.entropy() || 1;
  const empty = newCore(options, incarnation);
  const disk = durability === "memory" ? null : await openData(options);
  const membership = disk === null || options.isGoverned
    ? null
    : options.membership ?? await checkMembers({ disk, crc32: runtime.crc32, log }, topology, self);
  const journal = await newJournal(options, disk, events);
  try {
    const { clusterId } = options;
    if (clusterId !== undefined && (journal.clusterId ?? clusterId) !== clusterId) {
      throw notAsSet(clusterId, `"${disk!.root}" belongs`, journal.clusterId!);
    }
    for (const notice of await disk?.protect?.() ?? []) log(notice);
    const { core, recovery } = await restore(options, { journal, membership, empty, incarnation });
    if (clusterId !== undefined && topology.nodes.length === 1 && recovery.records === 0) {
      throw withoutData(disk!.root, clusterId);
    }
    await membership?.save();
    // Otherwise the release gate marks the directory, before the first peer can help to write a command.
    if (journal.level < baseLevel && writesAlone(options)) await journal.markLevel(currentLevel);
    if (distrustsEmpty(options) && await isUnconfirmed(disk, recovery)) core.distrust();
    if (recovery.truncated) core.loseEnd();
    if (recovery.rejoining) core.forget(recovery.lost);
    for (const { id } of allGroups(topology)) {
      core.restoreTrimmed(id, journal.oldest(id) - 1, recovery.damage.length > 0);
    }
    tellTorn(recovery, options);
    for (const file of recovery.repaired ?? []) {
      log(`The file "${options.data}/${file}" was damaged, and is repaired`);
    }
    const more = membership?.wasDamaged ? { repaired: [...recovery.repaired ?? [], membersFile] } : {};
    const levelHold = {
      ...await readHold(disk, journal.level),
      ...disk && { markedLevel: () => journal.level },
    };
    return { core, incarnation, disk, membership, journal, levelHold, recovery: { ...recovery, ...more } };
  } catch (error) {
    await journal.close();
    throw error;
  }
}

/** Whether this node can become a coordinator, or decide, without another acceptor. */
function writesAlone({ topology, self }: RecoverOptions): boolean {
  return allGroups(topology).some(({ acceptors, q2 }) =>
    acceptors.includes(self) && (q2 === 1 || q2 === acceptors.length)
  );
}

function distrustsEmpty({ hasRegistry = false, topology }: RecoverOptions): boolean {
  return hasRegistry && topology.meta !== undefined && topology.nodes.length > 1;
}

/** Marks a journal before its first record, so that a restart does not make the node trust it. */
async function isUnconfirmed(disk: Disk | null, recovery: Recovery): Promise<boolean> {
  if (disk === null) return true;
  if (await unconfirmedMarker.isSet(disk, recovery.journal!)) return true;
  if (recovery.records > 0) return false;
  // The successor of a quarantined journal has a new id, and inherits the mark if there was one.
  if (recovery.lost && (await unconfirmedMarker.numbers(disk)).length === 0) return false;
  await unconfirmedMarker.set(disk, recovery.journal!);
  return true;
}

/** Replays every record into the core. A damaged journal is quarantined if other nodes hold the same records. */
async function restore(
  options: RecoverOptions,
  { journal, membership, empty, incarnation }: {
    readonly journal: Journal;
    readonly membership: Membership | null;
    readonly empty: CoreNode;
    readonly incarnation: number;
  },
): Promise<{ readonly core: CoreNode; readonly recovery: Recovery }> {
  try {
    const recovery = await journal.recover((record) => {
      empty.restore(record);
      membership?.note(record);
    });
    return { core: empty, recovery };
  } catch (error) {
    if (!isReplicated(options) || !(error instanceof CarillonError) || error.code !== "corrupt") throw error;
    options.log(`${error.message}; quarantining the journal and recovering from the other nodes`);
    // The first core received records before the damage was found, so it is replaced.
    return { core: newCore(options, incarnation), recovery: await journal.quarantine() };
  }
}

/** A ballot has space for 2^37 rounds, which allows a hundred million incarnations. */
const skippedRoundsMax = 1_024;

function newCore(
  { runtime, topology, self, durability, limits }: RecoverOptions,
  incarnation: number,
): CoreNode {
  return new CoreNode({
    id: self,
    // Copy it, because the core must see changes in the order of its inputs.
    topology: { ...topology },
    limits: { ...defaultLimits, ...limits },
    durability,
    seed: runtime.entropy(),
    incarnation,
    skippedRounds: incarnation % skippedRoundsMax,
  });
}

function openData({ runtime, self, data, durability }: RecoverOptions): Promise<Disk> {
  if (data === undefined) {
    throw new CarillonError(
      "config",
      `Cannot start node ${self}: durability "${durability}" needs a data directory`,
    );
  }
  return runtime.openDisk(data);
}

function newJournal(options: RecoverOptions, disk: Disk | null, events: JournalEvents): Promise<Journal> {
  const { runtime, topology, self, durability, segmentBytes } = options;
  return openJournal({
    disk,
    clock: runtime.clock,
    crc32: (bytes, seed) => runtime.crc32(bytes, seed),
    entropy: () => runtime.entropy(),
    durability,
    cluster: topology.cluster,
    node: self,
    ...events,
    replicated: isReplicated(options),
    distrustsEmpty: distrustsEmpty(options),
    ...(segmentBytes === undefined ? {} : { segmentBytes }),
  });
}

/**
 * Whether, in every group in which this node votes, another acceptor holds each decided entry. If so, whatever the
 * journal loses can be fetched again.
 */
function isReplicated({ topology, self }: RecoverOptions): boolean {
  return topology.groups.every(({ acceptors, q2 }) => !acceptors.includes(self) || q2 >= 2);
}

function tellTorn({ records, torn, truncated }: Recovery, { log, data }: RecoverOptions): void {
  if (truncated) {
    return log(
      `The end of the journal in "${data}" was damaged, and is truncated; the node votes again once all other acceptors have responded`,
    );
  }
  if (torn === null) return;
  log(
    `Truncated ${torn.bytes} bytes after byte ${torn.offset} of "${data}/${torn.file}": they were being written when the node stopped (${records} records are intact)`,
  );
}

/** Buffers journal events until there is a listener, because the journal is read before the host can be created. */
export class EarlyEvents implements JournalEvents {
  #listener: JournalEvents | null = null;
  #waiting: ((listener: JournalEvents) => void)[] = [];

  readonly onFailure: JournalEvents["onFailure"] = (error) =>
    this.#dispatch((listener) => listener.onFailure(error));
  readonly onSpace: JournalEvents["onSpace"] = (full) => this.#dispatch((listener) => listener.onSpace(full));
  readonly onDamage: JournalEvents["onDamage"] = (damage) =>
    this.#dispatch((listener) => listener.onDamage(damage));

  /** Delivers the buffered events to `listener`, and all later ones immediately. */
  passTo(listener: JournalEvents): void {
    this.#listener = listener;
    for (const tell of this.#waiting.splice(0)) tell(listener);
  }

  #dispatch(tell: (listener: JournalEvents) => void): void {
    if (this.#listener === null) this.#waiting.push(tell);
    else tell(this.#listener);
  }
}
