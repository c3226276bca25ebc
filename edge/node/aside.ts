/**
 * Sets a copy of the data directory aside before the node discards writes that no peer may have (docs/decisions/0153).
 * The copy is a data directory itself. Only an operator deletes it.
 */
import type { GroupId } from "../../core/ids.ts";
import { groupName, hasGroup, type Topology } from "../../core/topology.ts";
import type { GroupView, NodeView } from "../../core/view.ts";
import type { Clock, Disk, SnapshotRule } from "../runtime.ts";
import { describeSystemError } from "../runtime/system_errors.ts";
import type { Journal } from "../storage/journal/journal.ts";
import { asidePrefix, timedName } from "../storage/journal/quarantine.ts";
import { segmentNumbers } from "../storage/journal/segments.ts";

/** Never changed in place. Keys are left out, so that the copy cannot be started as a second node by accident. */
const sharedFiles = /^(data-[0-9a-f]+|checkpoint-.*(?<!\.part)|unconfirmed-\d+|members|cluster|takeover)$/;
/** After a failure, because each attempt fills a nearly full disk again. */
const retryMs = 10_000;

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

  constructor(options: AsideOptions) {
    this.#options = options;
  }

  /** Resolves when a durable copy holds these groups. If it rejects, nothing of them may be discarded. */
  keep(groups: readonly GroupId[]): Promise<void> {
    const kept = this.#last.then(() => this.#keep(groups));
    this.#last = kept.catch(() => {});
    return kept;
  }

  /** Call before adopting a configuration, which may have given up a group whose directory has since returned. */
  async keepLost({ lostGroups = [] }: Topology): Promise<void> {
    const lost = lostGroups.map(({ id }) => id).filter((id) => hasGroup(this.#options.topology, id));
    if (lost.length > 0) await this.keep(lost);
  }

  /** Logs the copies that earlier processes have left. */
  async remind(): Promise<void> {
    const { disk, log } = this.#options;
    if (disk?.snapshot === undefined) return;
    for (const name of (await disk.list()).filter((name) => name.startsWith(asidePrefix))) {
      log(
        `"${disk.root}/${name}" holds writes that the cluster has lost; delete it once you no longer need them`,
      );
    }
  }

  async close(): Promise<void> {
    await this.#last;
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
    this.#held = logs.map(markOf);
    log(
      `Group ${names} has continued without writes that this node holds. A copy of the data directory is set aside ` +
        `in "${disk.root}/${name}"; delete it once you no longer need them`,
    );
  }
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
