/**
 * Clients that watch keys, disconnect, and resume at another node after their last position. Each node also has
 * a watch that stays open as long as its process. They must see every change once and in order,
 * and their initial state and changes must match the writes.
 */
import type { NodeId } from "../../../core/ids.ts";
import type { Change, WatchRange } from "../../../services/api.ts";
import { defaultServiceLimits } from "../../../services/limits.ts";
import { parseRange } from "../../../services/machines/keys.ts";
import { demand } from "../../sim/oracle/violation.ts";
import type { Versions } from "../check/versions.ts";
import type { Client } from "../client.ts";
import type { Incarnation } from "../machine.ts";
import { follow, type Kit, type Users } from "./kit.ts";

type Watcher = Pick<Client, "name" | "node">;

interface WatchHistory {
  readonly who: string;
  readonly range: WatchRange;
  /** Key → version, as they were when the watcher had caught up, at `from`. */
  readonly begun: Map<string, string>;
  from: string;
  /** Versions of changes since, ascending. */
  readonly changes: string[];
  /** Everything up to here has been seen. */
  upTo: string;
  /** The position whose changes have been delivered only in part; "" if there is none. */
  part: string;
  readonly unreported: Map<string, readonly [key: string, version: string, value: string | null]>;
}

export class Watches implements Users {
  readonly counts = { changes: 0, resumed: 0 };
  readonly #kit: Kit;
  readonly #versions: Versions;
  readonly #histories: WatchHistory[] = [];
  readonly #residents = new Map<NodeId, WatchHistory>();

  constructor(kit: Kit) {
    this.#kit = kit;
    this.#versions = kit.versions;
  }

  begin(count: number): Promise<void>[] {
    return Array.from({ length: count }, (_, index) => this.#use(this.#kit.client(`watcher ${index + 1}`)));
  }

  started(incarnation: Incarnation): void {
    this.#reside(incarnation).catch((error) => this.#kit.world.loop.fail(error));
  }

  /** Starts a watch that sees the whole final state. */
  async finish(client: Client): Promise<void> {
    const history = this.#newHistory(client, {});
    while (history.from === "") {
      const source = client.source();
      if (source !== null) {
        await follow(
          this.#kit.world,
          source,
          { who: client.name, open: ({ kv }) => kv.watch({}) },
          (change) => this.#take(history, change, client) && history.from === "",
        );
      }
      await client.pause(20);
    }
  }

  checkSoFar(): void {
    this.check();
  }

  check(): void {
    for (const history of this.#histories) this.#checkHistory(history);
  }

  async #use(client: Client): Promise<void> {
    const { prng } = client;
    const { world } = this.#kit;
    const anything: readonly WatchRange[] = [{}, { prefix: "a-" }, { prefix: "z-" }, { key: "a-r0-0" }];
    let history = this.#newHistory(client, prng.pick(anything));
    while (!client.closing) {
      const source = client.source();
      if (source === null) {
        client.moveOn();
        await client.pause(20);
        continue;
      }
      const resume = history.from !== "";
      history.part = "";
      if (resume) this.counts.resumed++;
      else history = this.#newHistory(client, history.range);
      const leaving = prng.between(1, 60);
      const slow = prng.chance(0.3);
      let taken = 0;
      // There may never be a change, so a watcher also disconnects after a timeout.
      const aborter = new AbortController();
      const alarm = world.loop.queue.after(prng.range(200, 2_000), () => aborter.abort());
      const options = { signal: aborter.signal, ...(resume ? { after: history.upTo } : {}) };
      const error = await follow(world, source, {
        who: `${client.name} at n${client.node}`,
        open: ({ kv }) => kv.watch(history.range, options),
        options,
        expects: ["compacted"],
      }, async (change) => {
        const shouldContinue = this.#take(history, change, client);
        if (slow) await client.pause(10);
        return shouldContinue && ++taken < leaving && !client.closing;
      });
      world.loop.queue.cancel(alarm);
      if (error?.code === "compacted") {
        world.retention.compacted(
          {
            who: `${history.who} at n${client.node}`,
            position: history.upTo,
            range: parseRange(history.range, defaultServiceLimits),
          },
          error,
        );
        history = this.#newHistory(client, history.range);
      }
      client.moveOn();
      await client.pause(5);
    }
  }

  /** Only a watch that stays open meets the changes of its node's replicas and peers. It resumes after a restart. */
  async #reside(incarnation: Incarnation): Promise<void> {
    const { world } = this.#kit;
    const watcher = { name: "the resident watcher", node: incarnation.machine.id };
    const who = `${watcher.name} at n${watcher.node}`;
    const earlier = this.#residents.get(watcher.node);
    const history = earlier?.from ? earlier : this.#newHistory(watcher, {});
    this.#residents.set(watcher.node, history);
    history.part = "";
    const options = history === earlier ? { after: history.upTo } : {};
    const error = await follow(
      world,
      { api: incarnation.local!, incarnation },
      { who, open: ({ kv }) => kv.watch({}, options), options, expects: ["compacted"] },
      (change) => this.#take(history, change, watcher),
    );
    incarnation.after(100, () => this.started(incarnation));
    if (error?.code !== "compacted") return;
    this.#residents.delete(watcher.node);
    world.retention.compacted({ who, position: history.upTo }, error);
  }

  #newHistory(client: Watcher, range: WatchRange): WatchHistory {
    const history: WatchHistory = {
      who: client.name,
      range,
      begun: new Map(),
      from: "",
      changes: [],
      upTo: "",
      part: "",
      unreported: new Map(),
    };
    this.#histories.push(history);
    return history;
  }

  #take(history: WatchHistory, change: Change, client: Watcher): boolean {
    this.counts.changes++;
    const who = `${history.who} at n${client.node}`;
    if (change.kind === "caught-up") {
      demand(
        change.position >= history.upTo,
        "watch",
        () => `${who} is told to be at ${change.position} after ${history.upTo}`,
      );
      if (history.from === "") history.from = change.position;
      history.upTo = change.position;
      return true;
    }
    const [key, version, value] = change.kind === "put"
      ? [change.entry.key, change.entry.version, change.entry.text()]
      : [change.key, change.position, null];
    // A transaction may delete a key and put it again, so only its last change is the key's version.
    history.unreported.set(`${version} ${key}`, [key, version, value]);
    if (!change.more) {
      for (const write of history.unreported.values()) this.#versions.write(...write, who);
      history.unreported.clear();
    }
    if (history.from === "") {
      // The initial entries come in any order, and the newest of each key counts.
      if (version > (history.begun.get(key) ?? "")) history.begun.set(key, version);
      return true;
    }
    demand(
      version > history.upTo && (history.part === "" || history.part === version),
      "watch",
      () =>
        `${who} is told of ${
          JSON.stringify(key)
        } at ${version} after it was told of ${history.upTo}, and a part of ${history.part || "nothing"}`,
    );
    history.changes.push(`${version} ${key}`);
    // A watcher that disconnects now receives this position again.
    if (change.more) history.part = version;
    else {
      history.part = "";
      history.upTo = version;
    }
    return true;
  }

  #checkHistory({ who, range, begun, from, changes, upTo }: WatchHistory): void {
    if (from === "") return;
    const inRange = (key: string): boolean =>
      range.key === undefined ? key.startsWith(String(range.prefix ?? "")) : key === range.key;
    const told = new Set(changes);
    const newest = new Map<string, { version: string; value: string | null }>();
    for (const { key, version, value } of this.#versions.writes(inRange)) {
      if (version <= from) newest.set(key, { version, value });
      else if (version <= upTo) {
        demand(
          told.has(`${version} ${key}`),
          "watch",
          () =>
            `${who} received everything from ${from} to ${upTo} except ${JSON.stringify(key)} at ${version}`,
        );
      }
    }
    for (const [key, { version, value }] of newest) {
      const seen = begun.get(key);
      demand(
        value === null
          ? seen === undefined || seen <= version
          : seen === version || this.#versions.mayBeDeleted(key, Infinity),
        "watch",
        () =>
          `${who} began at ${from} with ${JSON.stringify(key)} from ${
            seen ?? "never"
          }, which was last written at ${version}`,
      );
    }
  }
}
