/** Records that a new group has begun, and replaces one that cannot; see changes/new_groups.ts. */
import type { GroupId, Millis, NodeId } from "../../../core/ids.ts";
import { mark } from "../../../core/mark.ts";
import { type GroupSpec, metaId } from "../../../core/topology.ts";
import { everyGroup, type NodeView } from "../../../core/view.ts";
import { type After, sleep } from "../../../services/call/activities.ts";
import { newGroupSets, withBegun, withReplaced } from "../changes/new_groups.ts";
import { incarnationsIn } from "../changes/regions/shards.ts";
import type { ClusterDocument } from "../document/document.ts";
import { forcedGroups } from "../recovery/recovery.ts";
import type { ConfigStore } from "../store/config_store.ts";

/** The first calls of a group wait for a poll, so the early ones are frequent. */
const pollMsMin: Millis = 10;
const pollMsMax: Millis = 250;
/** After this time, the group's own coordinator stands in for that of the configuration group. */
const stepInMs: Millis = 1_000;
/** Longer than a first election. It doubles with each replacement, since nodes that keep crashing would use up the ids. */
const replaceAfterMs: Millis = 4_000;

export interface GroupStarterOptions {
  readonly configStore: Pick<ConfigStore, "document" | "change">;
  readonly self: NodeId;
  readonly view: () => NodeView;
  readonly after: After;
  readonly log: (sentence: string) => void;
}

export class GroupStarter {
  readonly #options: GroupStarterOptions;
  /** By name: how often this node has replaced a group that has not begun since. */
  readonly #replacements = new Map<string, number>();

  constructor(options: GroupStarterOptions) {
    this.#options = options;
  }

  /** Resolves when the group and the others of its set are no longer new, or the signal aborts. */
  async start({ id, name }: GroupSpec, signal: AbortSignal): Promise<void> {
    const { configStore, self, view, after } = this.#options;
    for (let waitedMs = 0; !signal.aborted;) {
      const set = setOf(configStore.document!, id);
      if (set === undefined) return;
      const coordinators = new Map(everyGroup(view()).map(({ group, coordinator }) => [group, coordinator]));
      const leads = coordinators.get(metaId) === self;
      if (set.every((group) => coordinators.get(group.id))) {
        this.#replacements.delete(name);
        const acts = leads || waitedMs >= stepInMs && coordinators.get(id) === self;
        if (acts && await this.#change(id, withBegun)) return;
      } else if (leads && waitedMs >= replaceAfterMs * 2 ** (this.#replacements.get(name) ?? 0)) {
        if (await this.#replace(id, name)) return;
      }
      const ms = Math.min(pollMsMin + waitedMs / 10, pollMsMax);
      await sleep(after, ms, signal);
      waitedMs += ms;
    }
  }

  async #replace(id: GroupId, name: string): Promise<boolean> {
    const { self, view, log } = this.#options;
    if (!await this.#change(id, (current, set) => withReplaced(current, set, incarnationsIn(view(), self)))) {
      return false;
    }
    MARK: mark?.("new group: one that cannot begin is replaced", true, id);
    this.#replacements.set(name, (this.#replacements.get(name) ?? 0) + 1);
    log(`The new group ${name} is being replaced, because its nodes failed before it began. It had no data`);
    return true;
  }

  /** Returns whether `step` has changed the configuration. */
  async #change(
    id: GroupId,
    step: (current: ClusterDocument, set: readonly GroupSpec[]) => ClusterDocument,
  ): Promise<boolean> {
    const { configStore, view } = this.#options;
    const adopted = configStore.document!;
    let isChanged = false;
    const change = (current: ClusterDocument): ClusterDocument => {
      const set = setOf(current, id);
      // During a recovery, the configuration may be older than the group's data.
      const next = set === undefined || forcedGroups(adopted, view()).length > 0
        ? current
        : step(current, set);
      isChanged = next !== current;
      return next;
    };
    if (change(adopted) !== adopted) await configStore.change(change, { actor: "reconciler" });
    return isChanged;
  }
}

function setOf(document: ClusterDocument, id: GroupId): readonly GroupSpec[] | undefined {
  return newGroupSets(document).find((set) => set.some((group) => group.id === id));
}
