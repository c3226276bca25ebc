/**
 * Checks that regions are independent, also in latency. It runs on a quiet cluster and on its own data, so the commands that
 * each call conflicts with are known. No note is lost and none is late meanwhile, except for the fault under test.
 */
import type { CarillonError } from "../../core/errors.ts";
import type { Services } from "../../services/services.ts";
import { demand } from "../sim/oracle/violation.ts";
import type { Prng } from "../sim/prng.ts";
import type { Configuration } from "./configuration.ts";
import { drawPaths, pathsBetween } from "./cuts.ts";
import type { Layout } from "./layout.ts";
import type { Regions } from "./order.ts";
import type { Environment } from "./users.ts";

/** The longest that a call may take if it and its conflicting ancestors involve only reachable groups. */
const roundTripsMax = 3;
/** Added to that, and to the skew of the clocks, for ticks and the margin of a proposed timestamp. */
const slackMs = 100;
/** After a partial partition has begun, keys are free again within this time and twice the bound of a call. */
const detourMs = 2_500;
/** So many calls on the same data overlap that a round between the groups for each would exceed the bound. */
const burstCalls = 16;
/** By how much the loss of a region may delay a call that does not need it. */
export const pauseMsMax = 3_000;
/** The pause between two calls of the steady load. */
const loadMs = 70;

type Act = (services: Services) => Promise<unknown>;

export interface Stage extends Environment {
  readonly regions: Regions;
  readonly layout: Layout;
  readonly configuration: Configuration;
  readonly counts: Record<"bounded" | "bridged" | "spared" | "outages" | "probes" | "blocked", number>;
  /** No path is cut, nothing is parked, and the arbiter has forgotten everything. */
  readonly isQuiet: boolean;
  /** Whether the listener at the group's witness has received the message. */
  hasHeard(group: number, text: string): boolean;
}

export class Independence {
  readonly #stage: Stage;
  readonly #prng: Prng;
  readonly #a: number;
  readonly #b: number;
  readonly #c: number;
  readonly #boundMs: number;

  constructor(stage: Stage, prng: Prng, groups: readonly number[]) {
    [this.#stage, this.#prng] = [stage, prng];
    [this.#a, this.#b, this.#c] = prng.sample(groups, 3) as [number, number, number];
    this.#boundMs = roundTripsMax * stage.regions.roundTripMs + stage.regions.skewMs + slackMs;
  }

  async check(): Promise<void> {
    this.#stage.regions.calm();
    if (this.#stage.configuration.arbitrates && this.#prng.chance(0.4)) return await this.#underLoad();
    await (this.#prng.chance(0.6) ? this.#withoutRegion() : this.#acrossCut());
  }

  /** Region c is lost while all three have sales and messages in common, and returns. The others may only pause. */
  async #underLoad(): Promise<void> {
    const [a, b, c, prng] = [this.#a, this.#b, this.#c, this.#prng];
    const { loop, regions, layout, counts, isPaced } = this.#stage;
    for (const group of isPaced ? [a, b, c] : []) regions.logs.get(group)!.queuedMs = prng.pick([5, 8, 15]);
    const routes = [[a], [b], [a, b], [a, c], [b, c], [a, b, c]];
    // A call for one group would be forwarded, perhaps to a replica in c, and then be in flight there.
    const entries = routes.map((groups) => prng.pick(this.#stage.entryNodes(groups, groups.length > 1)));
    await Promise.all(routes.map((groups, at) => this.#warm(entries[at]!, groups)));
    const sales: { readonly id: string; readonly groups: readonly number[]; readonly outcome: string }[] = [];
    const send = async (turn: number, copy: number): Promise<void> => {
      const [groups, node] = [routes[turn % routes.length]!, entries[turn % routes.length]!];
      const [id, isSale, began] = [`probe ${turn}.${copy}`, prng.chance(0.6), loop.queue.now];
      const act: Act = (services) =>
        isSale
          ? groups.reduce(
            (txn, group) => txn.sum(`${group}/probe/sold`).append(`probe${group}`, id),
            services.txn(),
          )
            .commit()
          : services.multicast(groups.map((group) => `g${group}`), id);
      const isSpared = !groups.includes(c) && !layout.nodesIn(c).includes(node);
      const error = isSpared
        ? await this.#bounded(`with g${c} lost (${how}), ${id} for ${groups}`, node, act, pauseMsMax)
        : await this.#try(node, act);
      if (isSale) return void sales.push({ id, groups, outcome: error?.outcome ?? "applied" });
      if (error !== null) return;
      await loop.sleep(Math.max(began + pauseMsMax - loop.queue.now, 0) + this.#boundMs);
      const deaf = groups.find((group) => group !== c && !this.#stage.hasHeard(group, id));
      demand(
        deaf === undefined,
        "independence",
        () => `with g${c} lost (${how}), g${deaf} has not delivered ${id}`,
      );
    };
    const how = prng.pick(["down", "down and cut", "cut", "mute", "deaf"] as const);
    const [lostAt, calls] = [prng.between(6, 12), [] as Promise<void>[]];
    let bringBack = (): void => {};
    for (let turn = 0; turn < lostAt + 2_500 / loadMs; turn++) {
      if (turn === lostAt) bringBack = this.#lose(c, how);
      for (let copy = 0; copy < (isPaced ? 4 : 1); copy++) {
        calls.push(send(turn, copy).catch((error) => loop.fail(error)));
      }
      await loop.sleep(prng.range(0, 2 * loadMs));
    }
    await loop.sleep(pauseMsMax + this.#boundMs);
    bringBack();
    await Promise.all(calls);
    for (let quiet = 0; quiet < 3; quiet = this.#stage.isQuiet ? quiet + 1 : 0) await loop.sleep(400);
    const logs = new Map<number, readonly string[]>();
    for (const group of [a, b, c]) {
      const { records } = await this.#stage.at(
        layout.witnessOf(group),
        (node) => node.log(`probe${group}`).read({ from: 0, limit: 1_000 }),
      );
      logs.set(group, records.map((record) => record.text()));
    }
    for (const { id, groups, outcome } of sales) {
      const found = groups.map((group) => logs.get(group)!.filter((text) => text === id).length);
      const expected = outcome === "unknown" ? Math.min(found[0]!, 1) : outcome === "none" ? 0 : 1;
      demand(
        found.every((count) => count === expected),
        "serial",
        () => `${id} for ${groups} has the outcome ${outcome}, and the logs have it ${found} times`,
      );
    }
    counts.spared++;
  }

  /** Returns the repair. A mute region sends nothing, and a deaf one receives nothing. */
  #lose(group: number, how: "down" | "down and cut" | "cut" | "mute" | "deaf"): () => void {
    const { loop, regions, layout, configuration } = this.#stage;
    const [log, inside] = [regions.logs.get(group)!, layout.nodesIn(group)];
    const outside = layout.topology.nodes.map(({ id }) => id).filter((id) => !inside.includes(id));
    if (how.startsWith("down")) log.downSince = loop.queue.now;
    if (this.#prng.chance(1 / 3)) configuration.elect();
    const mend = regions.cuts.add([
      ...how === "down" || how === "deaf" ? [] : pathsBetween(inside, outside),
      ...how === "down" || how === "mute" ? [] : pathsBetween(outside, inside),
    ]);
    return () => {
      mend();
      log.comeBack();
    };
  }

  /** Region c is lost while a has a transaction and a message in common with it. That must not delay a and b. */
  async #withoutRegion(): Promise<void> {
    const [a, b, c, prng] = [this.#a, this.#b, this.#c, this.#prng];
    const { loop, regions, layout } = this.#stage;
    const entryOf = (groups: readonly number[]): number =>
      prng.pick(this.#stage.entryNodes(groups, true).filter((node) => !layout.nodesIn(c).includes(node)));
    const [entries, doomed] = [[entryOf([a, b]), entryOf([a, b])], entryOf([a, c])];
    await Promise.all([this.#warm(doomed, [a, c]), ...entries.map((node) => this.#warm(node, [a, b]))]);

    regions.logs.get(c)!.downSince = loop.queue.now;
    if (prng.chance(0.5)) this.#isolate(layout.nodesIn(c));
    void this.#try(doomed, (node) => node.txn().sum(`${a}/probe/lost`).sum(`${c}/probe/lost`).commit());
    void this.#try(doomed, (node) => node.multicast([`g${a}`, `g${c}`], "probe lost"));
    await loop.sleep(regions.roundTripMs + regions.skewMs);
    // In a, this follows the undecided message. That must not spread to b.
    void this.#try(entries[0]!, (node) => node.multicast([`g${a}`, `g${b}`], "probe chained"));
    await loop.sleep(prng.pick([this.#boundMs, 1_500, 2_500]));

    const transfer = (node: Services) => node.txn().sum(`${a}/probe/hot`, -1).sum(`${b}/probe/hot`, 1);
    const [what, act] = prng.pick<[string, Act]>([
      ["a transfer between hot keys", (node) => transfer(node).commit()],
      ["a transfer with a get", (node) => transfer(node).get(`${b}/probe/hot`).commit()],
      ["a transfer with an append", (node) => transfer(node).append(`probe${a}`, "x").commit()],
      ["an append to two logs", (node) => node.append([`probe${a}`, `probe${b}`], ["x"])],
    ]);
    const burst = Array.from({ length: burstCalls }, async (_, index) => {
      await loop.sleep(index * regions.roundTripMs / burstCalls);
      await this.#bounded(`without g${c}, ${what}`, entries[index % 2]!, act);
    });
    const message = this.#bounded(`without g${c}, a message for g${b}`, layout.witnessOf(b), async (node) => {
      await node.multicast([`g${b}`], "probe local");
      for (let ms = 0; !this.#stage.hasHeard(b, "probe local") && ms <= this.#boundMs; ms += 10) {
        await loop.sleep(10);
      }
    });
    await Promise.all([...burst, message]);
  }

  /** Regions a and b are cut from each other, while the entry node of a transaction on both reaches both. */
  async #acrossCut(): Promise<void> {
    const [a, b, prng] = [this.#a, this.#b, this.#prng];
    const { loop, regions, layout, counts } = this.#stage;
    const sides = [...layout.nodesIn(a), ...layout.nodesIn(b)];
    const entry = prng.pick(this.#stage.entryNodes([a, b], true).filter((node) => !sides.includes(node)));
    await this.#warm(entry, [a, b]);
    const paths = drawPaths(prng, layout, a, b);
    regions.cuts.add(paths);
    await loop.sleep(prng.pick([0, 1_500]));
    const write: Act = (node) => node.txn().sum(`${a}/probe/cut`).sum(`${b}/probe/cut`).commit();
    const errors = await Promise.all(
      Array.from({ length: prng.pick([1, 4]) }, () => this.#try(entry, write)),
    );
    if (errors.includes(null)) counts.bridged++;
    // Another node that reaches both must do as well.
    if (layout.isApart && prng.chance(0.5)) this.#isolate([entry]);
    await loop.sleep(detourMs + this.#boundMs);
    const what = `after a transaction at n${entry} across the cut ${
      paths.map((path) => path.join(">"))
    }, a get`;
    await Promise.all(
      [a, b].map((group) =>
        this.#bounded(what, layout.witnessOf(group), ({ kv }) => kv.get(`${group}/probe/cut`))
      ),
    );
  }

  #isolate(nodes: readonly number[]): void {
    const all = this.#stage.layout.topology.nodes.map(({ id }) => id);
    this.#stage.regions.cuts.add([...pathsBetween(nodes, all), ...pathsBetween(all, nodes)]);
  }

  /** The first command of a node for some groups has to find their replicas. */
  async #warm(node: number, groups: readonly number[]): Promise<void> {
    await this.#stage.loop.sleep(this.#prng.range(0, 20));
    await this.#stage.at(node, (services) => services.append(groups.map((group) => `probe${group}`), ["x"]));
    await this.#stage.loop.sleep(this.#boundMs);
  }

  async #bounded(what: string, node: number, act: Act, pauseMs: number = 0): Promise<null> {
    const { loop: { queue }, counts } = this.#stage;
    const began = queue.now;
    const error = await this.#try(node, act);
    const ms = Math.round(queue.now - began);
    demand(
      error === null && ms <= this.#boundMs + pauseMs,
      "independence",
      () =>
        `${what} at n${node} takes ${ms} ms, and may take ${Math.round(this.#boundMs + pauseMs)}: ${
          error?.message ?? "it succeeds"
        }`,
    );
    counts.bounded++;
    return null;
  }

  #try(node: number, act: Act): Promise<CarillonError | null> {
    return this.#stage.at(node, act).then(() => null, (error: CarillonError) => error);
  }
}
