/** Whole hosts are serviced in turn, or lose their disks, while a client writes (tests/world/README.md). */
import { CarillonError } from "../../../core/errors.ts";
import type { Millis, NodeId } from "../../../core/ids.ts";
import { drainNode } from "../../../edge/cluster/changes/membership.ts";
import type { ClusterDocument } from "../../../edge/cluster/document/document.ts";
import { demand } from "../../sim/oracle/violation.ts";
import type { Prng } from "../../sim/prng.ts";
import type { Api } from "../fronts.ts";
import type { Machine } from "../machine.ts";
import { tenants } from "../work/routed.ts";
import type { World } from "../world.ts";
import { ownerOf } from "./residency.ts";
import { shardsIn } from "./shards.ts";

/** From the return of the last host. */
const yesWithinMs: Millis = 15_000;
const retryForMs: Millis = 10_000;
const attempt = { timeoutMs: 1_000 } as const;
/** A repair begins 2 to 4 s after the silence. */
const longMs: Millis = 7_000;
const pollMs: Millis = 100;

interface Host {
  readonly name: string;
  readonly machines: readonly Machine[];
}

export async function checkMaintenance(world: World, prng: Prng): Promise<void> {
  const { loop, loop: { queue }, coverage } = world;
  const hosts = prng.shuffle(await hostsOf(world));
  const writer = new Writer(world, "maintenance");
  const away = new Set<Host>();
  let [stoppedAt, returnedAt] = [0, queue.now];
  const drained = hosts.filter(() => prng.chance(0.4));
  const setDrained = async (host: Host, isDrained: boolean): Promise<void> => {
    if (!drained.includes(host)) return;
    await world.operator.until("the drain", () => {
      // A node that has just returned empty knows no hosts, and the call of one that stops never ends.
      const { id } = prng.pick(host.machines);
      const names = host.machines.map((machine) => `n${machine.id}`).join();
      return world.operator.at(id).components.agent.control.change(drainNode(names, isDrained), false);
    });
  };
  const untilYes = async ({ name }: Host): Promise<void> => {
    for (;; await loop.sleep(pollMs)) {
      const { id } = prng.pick([...world.machines.values()].filter(({ incarnation }) => incarnation?.up));
      const { answer, reasons } = await world.operator.at(id).components.agent.control.stops.mayStop(name);
      if (answer === "yes") return;
      demand(
        answer === "not-yet" && (away.size > 0 || queue.now < returnedAt + yesWithinMs),
        "maintenance",
        () => `n${id} answers ${answer} for host ${name}: ${reasons.map(({ text }) => text).join("; ")}`,
      );
    }
  };
  const service = async (host: Host, forMs: Millis): Promise<void> => {
    world.say(() =>
      `host ${host.name} stops, ${Math.round(queue.now - returnedAt)} ms after the last return`
    );
    takeDown(world, host, prng.pick(["power", "kill", "wipe"]));
    away.add(host);
    stoppedAt = queue.now;
    await loop.sleep(forMs);
    // An early return must not hide that the others could not serve.
    while (writer.servedSince <= stoppedAt) await loop.sleep(pollMs);
    bringBack(world, host);
    away.delete(host);
    returnedAt = queue.now;
    await setDrained(host, false);
    coverage.add("hosts: serviced");
  };
  const long = prng.int(hosts.length - 1);
  const services: Promise<void>[] = [];
  for (const [turn, host] of hosts.entries()) {
    await setDrained(host, true);
    await untilYes(host);
    services.push(service(host, turn === long ? prng.range(0.5, 1) * longMs : prng.range(0, 1_000)));
  }
  await Promise.all(services);
  await untilYes(hosts[0]!);
  await writer.verify();
}

export async function checkHostLoss(world: World, prng: Prng): Promise<void> {
  const { loop, coverage, operator, faults } = world;
  const [absent, ...others] = prng.shuffle(await hostsOf(world)) as [Host, ...Host[]];
  await operator.until("all nodes to vote", () => faults.dataLoss.membersRecovered);
  const writer = new Writer(world, "host-loss");
  writer.owedFrom = Infinity;
  await loop.sleep(prng.range(300, 3_000));
  if (prng.chance(0.85)) {
    takeDown(world, absent, "power");
    await loop.sleep(prng.range(prng.pick([0, 0.7]), 1) * longMs);
    if (prng.chance(0.3)) bringBack(world, absent);
    await loop.sleep(prng.range(0, 1_500));
  }
  const votesOn = ({ machines }: Host): number => {
    const isHere = (node: NodeId): boolean => machines.some(({ id }) => id === node);
    return Math.max(...shardsIn(world.topology).map(({ acceptors }) => acceptors.filter(isHere).length));
  };
  const [lost] = others.sort((a, b) => votesOn(b) - votesOn(a));
  takeDown(world, lost!, "wipe");
  coverage.add("hosts: lost");
  for (const host of prng.shuffle([absent, lost!])) {
    await loop.sleep(prng.range(0, 1_000));
    bringBack(world, host);
  }
  writer.owedFrom = loop.queue.now;
  await writer.verify();
}

/** Resolves when the cluster knows them. */
async function hostsOf(world: World): Promise<Host[]> {
  const { domains } = world.plan.sharding!;
  const machines = [...world.machines.values()].filter(({ id }) => id in domains);
  await world.operator.until(
    "the hosts",
    () =>
      machines.every(({ id, incarnation }) =>
        incarnation?.up && !incarnation.leaving &&
        (world.topology as ClusterDocument).nodes.some((node) => node.id === id && node.host !== undefined)
      ),
  );
  return [...new Set(machines.map(({ id }) => domains[id]!.host!))]
    .map((name) => ({ name, machines: machines.filter(({ id }) => domains[id]!.host === name) }));
}

function takeDown(world: World, { machines }: Host, how: "power" | "kill" | "wipe"): void {
  for (const machine of machines) {
    // After healing, a wipe restarts nothing.
    if (how === "wipe") world.faults.dataLoss.wipe(machine, 0);
    else world.crash(machine, how);
  }
  world.errors.causes.observe(false);
}

function bringBack(world: World, { machines }: Host): void {
  for (const machine of machines) if (machine.incarnation === null) world.start(machine);
}

/** In each round, the real client writes a new key to every shard, and lists the logs, which needs the configuration group. */
class Writer {
  /** When the last complete round began. */
  servedSince: Millis = 0;
  /** Retries before this time are free. */
  owedFrom: Millis = 0;
  readonly #world: World;
  readonly #oracle: "maintenance" | "host-loss";
  readonly #client: Api;
  readonly #acknowledged: string[] = [];
  readonly #running: Promise<void>;
  #isOver = false;

  constructor(world: World, oracle: "maintenance" | "host-loss") {
    this.#world = world;
    this.#oracle = oracle;
    this.#client = world.fronts.ownClient();
    this.#running = this.#run().catch((error) => world.loop.fail(error));
  }

  async verify(): Promise<void> {
    this.#isOver = true;
    await this.#running;
    await Promise.all(this.#acknowledged.map(async (key) => {
      const entry = await this.#retried(`read "${key}"`, () => this.#client.kv.get(key, attempt));
      demand(entry !== null, this.#oracle, () => `the acknowledged key "${key}" is lost`);
    }));
  }

  async #run(): Promise<void> {
    const { loop } = this.#world;
    for (let round = 0; !this.#isOver; round++) {
      const began = loop.queue.now;
      const all = [...tenants, "z-"].map((prefix) => `${prefix}${this.#oracle}-${round}`);
      const keys = new Map(all.map((key) => [ownerOf(this.#world.topology, key), key]));
      await Promise.all([
        this.#retried("list the logs", () => this.#client.logs(attempt)),
        ...[...keys.values()].map(async (key) => {
          await this.#retried(`write "${key}"`, () => this.#client.kv.put(key, "", attempt));
          this.#acknowledged.push(key);
        }),
      ]);
      this.servedSince = began;
      await loop.sleep(2 * pollMs);
    }
  }

  async #retried<T>(what: string, call: () => Promise<T>): Promise<T> {
    const { loop } = this.#world;
    for (const began = loop.queue.now;; await loop.sleep(pollMs)) {
      try {
        return await call();
      } catch (error) {
        if (!(error instanceof CarillonError)) throw error;
        demand(
          loop.queue.now < Math.max(began, this.owedFrom) + retryForMs,
          this.#oracle,
          () => `a client cannot ${what} within ${retryForMs} ms: ${error.message}`,
        );
      }
    }
  }
}
