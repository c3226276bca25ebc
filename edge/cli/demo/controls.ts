/**
 * The controls of a running demo: kill a node, fail over, cut off a region, repair everything, and run a transaction. The
 * terminal keys and the page's routes both use them. Changes are serialized.
 */
import { CarillonError } from "../../../core/errors.ts";
import { reworded } from "../../../core/reasons.ts";
import { type DemoState, type FailOver, nodesToFailOver, type Transfer } from "../../console/api/demo.ts";
import { didYouMean } from "../../util/suggest.ts";
import type { Fleet } from "./fleet.ts";
import type { DemoLayout, DemoNode } from "./layout.ts";
import { urlOfNode } from "./measure.ts";
import type { Users } from "./users.ts";

/** A completed action, reported on the terminal. */
export type Action =
  | { readonly kind: "killed"; readonly node: string; readonly pid: number }
  | { readonly kind: "failed-over" } & FailOver
  | { readonly kind: "transferred" } & Transfer
  | { readonly kind: "cut"; readonly region: string }
  | { readonly kind: "repaired"; readonly ms: number };

/** The nodes share this machine's CPUs, so more of them take longer to start. */
const readyWithinMs = 30_000;
const readyMsPerNode = 10_000;

export class Controls {
  readonly #layout: DemoLayout;
  readonly #fleet: Fleet;
  readonly #users: Users;
  readonly #report: (action: Action) => void;
  #last: Promise<unknown> = Promise.resolve();

  constructor(layout: DemoLayout, fleet: Fleet, users: Users, report: (action: Action) => void) {
    this.#layout = layout;
    this.#fleet = fleet;
    this.#users = users;
    this.#report = report;
  }

  /** Starts all nodes and resolves when they are ready. If one fails, throws with the end of its log. */
  start(): Promise<void> {
    return this.#serialize(async () => {
      await this.#fleet.start();
      const withinMs = Math.max(readyWithinMs, readyMsPerNode * this.#layout.nodes.length);
      await this.#fleet.ready(withinMs).catch((error) => {
        throw failedStart(error, this.#layout);
      });
    });
  }

  state(): DemoState {
    const nodes = this.#fleet.states();
    const regions = this.#layout.regions.map((name) => {
      const own = nodes.filter(({ region }) => region === name);
      return {
        name,
        cut: own.some(({ state }) => state === "frozen"),
        nodes: own.map((node) => ({ name: node.name, state: node.state, url: urlOfNode(node) })),
      };
    });
    const roundTrips = Object.fromEntries(
      [...this.#layout.delays].map(([pair, oneWayMs]) => [pair, oneWayMs * 2]),
    );
    return { regions, roundTrips };
  }

  running(): readonly DemoNode[] {
    return this.#fleet.running();
  }

  /** Throws `not-found`. */
  kill(name: string): Promise<void> {
    this.#checkNode(name);
    return this.#serialize(async () => {
      const { state, pid } = this.#fleet.states().find((node) => node.name === name)!;
      if (state === "killed") return;
      await this.#fleet.kill(name);
      this.#report({ kind: "killed", node: name, pid });
    });
  }

  /** Kills the coordinator of the region's group, and resolves once a write succeeds again. */
  failOver(region: string): Promise<FailOver> {
    this.checkRegion(region);
    return this.#serialize(async () => {
      const running = this.running().filter((node) => node.region === region).length;
      if (running < nodesToFailOver) {
        const remedy = this.#layout.nodes.length < nodesToFailOver * this.#layout.regions.length
          ? `start the demo with --nodes-per-region ${nodesToFailOver}`
          : "repair the demo first";
        throw new CarillonError(
          "bad-request",
          `Cannot fail over in ${region}: that needs ${nodesToFailOver} running nodes, and it has ${running}; ${remedy}`,
        );
      }
      const killed = await this.#users.coordinatorOf(region);
      this.#checkNode(killed);
      const started = performance.now();
      await this.#fleet.kill(killed);
      const coordinator = await this.#users.coordinatorOf(region);
      const result = { region, killed, coordinator, ms: Math.round(performance.now() - started) };
      this.#report({ kind: "failed-over", ...result });
      return result;
    });
  }

  async transfer(region: string): Promise<Transfer> {
    this.checkRegion(region);
    const result = await this.#users.transfer(region);
    this.#report({ kind: "transferred", ...result });
    return result;
  }

  /** Throws `not-found`. */
  cut(region: string): Promise<void> {
    this.checkRegion(region);
    return this.#serialize(() => {
      this.#fleet.cutOff(region);
      this.#report({ kind: "cut", region });
    });
  }

  /** Resolves once all nodes are ready again. */
  repair(): Promise<void> {
    return this.#serialize(async () => {
      const started = performance.now();
      await this.#fleet.repair();
      await this.#fleet.ready(readyWithinMs);
      this.#report({ kind: "repaired", ms: Math.round(performance.now() - started) });
    });
  }

  checkRegion(name: string): void {
    this.#check("region", name, this.#layout.regions);
  }

  checkGroup(name: string): void {
    this.#check("group", name, this.#layout.groups.map((group) => group.name));
  }

  #checkNode(name: string): void {
    this.#check("node", name, this.#layout.nodes.map((node) => node.name));
  }

  #check(what: string, name: string, names: readonly string[]): void {
    if (names.includes(name)) return;
    throw new CarillonError(
      "not-found",
      `Cannot find ${what} ${JSON.stringify(name.slice(0, 64))} in this demo: there are ${names.join(", ")}${
        didYouMean(name.slice(0, 64), names)
      }`,
      { facts: { [what]: name, [`${what}s`]: names } },
    );
  }

  #serialize<T>(work: () => T | Promise<T>): Promise<T> {
    const result = this.#last.then(work);
    this.#last = result.catch(() => {});
    return result;
  }
}

/** Adds a command to try. The usual ones would ask a node, and none runs after a failed start. */
export function failedStart(error: unknown, { nodes, regions }: DemoLayout): unknown {
  if (!(error instanceof CarillonError)) return error;
  if (error.code !== "timeout" || nodes.length === 1) {
    return reworded(error, { next: "carillon demo --help" });
  }
  const fewer = nodes.length > regions.length ? regions : regions.slice(0, regions.length > 2 ? 2 : 1);
  return reworded(error, {
    next: `carillon demo --regions ${fewer.join(",")} --nodes-per-region 1`,
    note: "fewer nodes start sooner on a slow machine",
  });
}
