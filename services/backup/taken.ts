/** A backup as the union of the views of all groups at one position. */
import { formatPosition, type Position } from "../../core/position.ts";
import type { Topology } from "../../core/topology.ts";
import type { Entry, Version } from "../api.ts";
import type { Context } from "../call/context.ts";
import { KvEntry } from "../kv/entry.ts";
import type { Backup } from "./backup.ts";
import { copiesAmong, type MovingEntries } from "./copies.ts";
import { type BackedUpLog, type Listing, logsOf } from "./logs.ts";
import { type Lack, type Missing, missingKeys } from "./missing.ts";
import type { GroupView } from "./view.ts";

export class Taken implements Backup {
  readonly position: Version;
  readonly groups: readonly string[];
  readonly missing?: Missing;
  readonly keys: number;
  readonly bytes: number;
  readonly logs: readonly BackedUpLog[];
  readonly #context: Context;
  readonly #views: readonly GroupView[];
  readonly #copies: ReadonlyMap<GroupView, readonly MovingEntries[]>;

  /** `topology`: a copy from before the quorum checks, so that the views have every move that it reflects. */
  constructor(
    context: Context,
    topology: Topology,
    position: Position,
    views: readonly GroupView[],
    listing: Listing,
    lack: Lack | null,
  ) {
    this.#context = context;
    this.#views = views;
    const moving = views.flatMap(({ keys }) => keys.moving);
    this.#copies = new Map(
      views.map((view) => [view, copiesAmong(view.keys.moving, moving)]),
    );
    const sizes = views.map((view) => view.keys.size(this.#copies.get(view)!));
    const parts = views.flatMap(({ logs }) => [...logs?.values() ?? []]);
    this.position = formatPosition(position);
    this.groups = context.orderer.topology.groups.map(({ name }) => name);
    this.keys = sizes.reduce((sum, { entries }) => sum + entries, 0);
    this.bytes = [...sizes, ...parts].reduce((sum, { bytes }) => sum + bytes, 0);
    const { logs, absent } = logsOf(context, views, listing);
    this.logs = logs;
    if (lack === null) return;
    const keys = missingKeys(topology, this.#copies);
    this.missing = { ...lack, keys, logs: absent.map(({ name, group }) => ({ name, group })) };
  }

  async *entries(): AsyncGenerator<readonly Entry[]> {
    for (const view of this.#views) {
      for await (const entries of view.keys.entries(this.#copies.get(view)!)) {
        yield entries.map((entry) => new KvEntry(entry, this.#context));
      }
    }
  }

  close(): void {
    for (const view of this.#views) view.close();
  }
}
