/**
 * Sets a copy of the data directory aside before the node discards writes that no peer may have (docs/design/recovery.md).
 * The copy is a data directory itself. Only an operator deletes it.
 */
import type { GroupId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { groupName, hasGroup, type Topology } from "../../../core/topology.ts";
import type { GroupView, NodeView } from "../../../core/view.ts";
import type { Replica } from "../../../services/replica/replica.ts";
import type { Clock, Disk, SnapshotRule } from "../../runtime.ts";
import { describeSystemError } from "../../runtime/system_errors.ts";
import type { Journal } from "../../storage/journal/journal.ts";
import { asidePrefix, timedName } from "../../storage/journal/quarantine.ts";
import { segmentName, segmentNumbers } from "../../storage/journal/segments.ts";

/** Never changed in place. Keys are left out, so that the copy cannot be started as a second node by accident. */
const sharedFiles =
  /^(data-[0-9a-f]+|checkpoint-.*(?<!\.part)|unconfirmed-\d+|members|cluster|cluster-\d+-[0-9a-f]{8}|takeover)$/;
/** After a failure, because an attempt may copy the whole journal. */
const retryMs = 10_000;
/** While there are copies, to notice their deletion. */
const listMs = 1_000;

export interface AsideOptions {
  readonly disk: Disk | null;
  readonly journal: Journal;
  readonly clock: Clock;
  readonly topology: Topology;
  /** Includes the configuration group. */
  readonly view: () => NodeView;
  readonly log: (message: string) => void;
}

export class Aside {
  readonly #options: AsideOptions;
  /** The logs that the last copy holds. Groups often roll back together, and one copy serves them all. */
  #held: readonly string[] = [];
  #last: Promise<unknown> = Promise.resolve();
  #failure: { readonly error: Error; readonly until: number } | null = null;
  #copies: readonly string[] = [];
  #cancelListing: (() => void) | null = null;
  #closed = false;

  constructor(options: AsideOptions) {
    this.#options = options;
  }

  /** The names of the copies in the data directory. */
  get copies(): readonly string[] {
    return this.#copies;
  }

  /** Resolves when a durable copy holds these groups. If it rejects, nothing of them may be discarded. */
  keep(groups: readonly GroupId[]): Promise<void> {
    const kept = this.#last.then(() => this.#keep(groups));
    this.#last = kept.catch(() => {});
    return kept;
  }

  /** Call before adopting a configuration, which may have given up a group whose directory has since returned. */
  async keepLost({ lostGroups = [] }: Topology, replicas: readonly Replica[]): Promise<void> {
    const { disk, topology, view } = this.#options;
    if (disk?.snapshot === undefined) return;
    const lost = lostGroups.map(({ id }) => id).filter((id) =>
      hasGroup(topology, id) && view().groups.some(({ group, last }) => group === id && last > 0)
    );
    // Such a group may have a quorum of old directories, and would acknowledge writes until it is dropped.
    for (const replica of replicas.filter(({ home, withheld }) => lost.includes(home) && withheld === null)) {
      replica.withhold(
        `group ${replica.name} was given up, and must be set aside first, which needs disk space`,
      );
    }
    if (lost.length > 0) await this.keep(lost);
  }

  /** Logs the copies that earlier processes have left. */
  async remind(): Promise<void> {
    const { disk, log } = this.#options;
    if (disk?.snapshot === undefined) return;
    await this.#list(disk);
    for (const name of this.#copies) {
      log(
        `"${disk.root}/${name}" holds writes that the cluster has lost; delete it once you no longer need them`,
      );
    }
  }

  async close(): Promise<void> {
    this.#closed = true;
    this.#cancelListing?.();
    await this.#last;
  }

  async #list(disk: Disk): Promise<void> {
    const { clock } = this.#options;
    const names = await disk.list().catch(() => this.#copies);
    this.#copies = names.filter((name) => name.startsWith(asidePrefix)).sort();
    this.#cancelListing?.();
    if (this.#closed || this.#copies.length === 0) return;
    this.#cancelListing = clock.wakeAt(clock.now().mono + listMs, () => void this.#list(disk));
  }

  async #keep(groups: readonly GroupId[]): Promise<void> {
    const { disk, journal, clock, topology, view, log } = this.#options;
    const logs = view().groups;
    const wanted = logs.filter((one) => groups.includes(one.group) && one.last > 0);
    if (disk?.snapshot === undefined || wanted.every((one) => this.#held.includes(markOf(one)))) return;
    if (this.#failure !== null && clock.now().mono < this.#failure.until) throw this.#failure.error;
    const names = wanted.map(({ group }) => groupName(topology, group)).join(", ");
    const taken = await disk.list();
    const first = timedName(asidePrefix, clock.now());
    let name = first;
    for (let count = 2; taken.includes(name); count++) name = `${first}-${count}`;
    try {
      await checkSpace(disk, taken);
      await journal.sync();
      journal.retire();
      await disk.snapshot(name, ruleFor(journal.openSegment));
    } catch (cause) {
      const error = new Error(
        `this node's writes to group ${names} must be set aside first: ${describeSystemError(cause)}`,
      );
      this.#failure = { error, until: clock.now().mono + retryMs };
      throw error;
    }
    MARK: mark?.("recovery: the data directory is set aside");
    this.#held = logs.map(markOf);
    await this.#list(disk);
    log(
      `Group ${names} has continued without writes that this node holds. A copy of the data directory is set aside ` +
        `in "${disk.root}/${name}"; delete it once you no longer need them`,
    );
  }
}

/** An attempt that fills the disk would make the node's other groups refuse writes. */
async function checkSpace(disk: Disk, files: readonly string[]): Promise<void> {
  const space = await disk.space?.();
  if (!space) return;
  // A segment may have been deleted since.
  const sizes = segmentNumbers(files).map((number) => disk.size(segmentName(number)).catch(() => 0));
  const missing = (await Promise.all(sizes)).reduce((sum, size) => sum + size, 0) - space.freeBytes;
  if (missing > 0) throw new Error(`free another ${Math.ceil(missing / 2 ** 20)} MiB in "${disk.root}"`);
}

function markOf({ group, logBallot, last, abandoned }: GroupView): string {
  return [group, logBallot, last, abandoned?.number].join();
}

/** A node that runs on the copy recycles segments, so it must share none. */
function ruleFor(openSegment: number): SnapshotRule {
  return (file) => {
    const [segment] = segmentNumbers([file]);
    if (segment !== undefined) return segment < openSegment ? "copy-later" : "copy";
    return file === "superblock" ? "copy" : sharedFiles.test(file) ? "link" : "skip";
  };
}
