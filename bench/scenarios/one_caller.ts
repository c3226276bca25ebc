/**
 * A loop that awaits one call after another, and the same servers at a light and at a full load. All clusters run
 * throughout and take short turns, so that a change in the machine's speed affects them alike.
 */
import { type Application, startApplication } from "../load/application.ts";
import { measure } from "../load/measure.ts";
import type { Run } from "../programs/application.ts";
import { mean } from "../report/statistics.ts";
import type { Led } from "../systems/led.ts";
import { packetMeter, syncDisk } from "../systems/processes.ts";

const valueBytes = 1_024;
const pacedPerSecond = 40;
const saturatingCalls = 256;

/** In the order of measurement. Saturation is last, because it leaves background work. */
export const loads = {
  leader: "plain puts at the coordinator or leader",
  follower: "plain puts at another node",
  put: "puts through the npm client",
  get: "gets through the npm client",
  paced: `${pacedPerSecond} plain puts a second`,
  saturated: `single puts of ${saturatingCalls} callers`,
} as const;
export type Load = keyof typeof loads;

export interface Entrant {
  readonly title: string;
  readonly system: Led;
  /** A built package, to use in place of this checkout's library. */
  readonly library?: string | undefined;
}

export interface Plan {
  readonly loads: readonly Load[];
  readonly rounds: number;
  /** Of each system in a round. */
  readonly turns: number;
  /** Paced and saturated turns are four times as long, and half as many. */
  readonly turnMs: number;
}

const fields = ["perSecond", "p50Ms", "nodesMicros", "clientMicros", "packets", "switches"] as const;

/** CPU time, packets and the servers' context switches are for one call. NaN if a load does not count them. */
export type Figures = Readonly<Record<typeof fields[number], number>>;

/** The means of a system's turns in one round. */
export interface Sample extends Figures {
  readonly title: string;
  readonly load: Load;
}

/** One figure for each round. */
export function figuresOf(
  samples: readonly Sample[],
  title: string,
  load: Load,
  field: keyof Figures,
): number[] {
  return samples.filter((one) => one.title === title && one.load === load).map((one) => one[field]);
}

export async function measureOneCaller(
  entrants: readonly Entrant[],
  plan: Plan,
  { dir, say }: { readonly dir: string; say(line: string): void },
): Promise<Sample[]> {
  using stack = new DisposableStack();
  const all: Running[] = [];
  for (const entrant of entrants) {
    const application = stack.use(
      await startApplication(entrant.system, "node", valueBytes, entrant.library),
    );
    all.push({ ...entrant, application });
  }
  await syncDisk(dir);
  const samples: Sample[] = [];
  for (const load of (Object.keys(loads) as Load[]).filter((load) => plan.loads.includes(load))) {
    const able = all.filter(({ system }) =>
      system.name !== "bare" || ["leader", "paced", "saturated"].includes(load)
    );
    const isLong = load === "paced" || load === "saturated";
    const idlePackets = await idlePacketsPerSecond(plan.turnMs * (load === "paced" ? 10 : 1));
    for (const one of able) await takeTurn(one, load, plan.turnMs * 5, idlePackets);
    for (let round = 1; round <= plan.rounds; round++) {
      say(`${loads[load]}, round ${round}`);
      const turns = new Map(able.map((one): [Running, Figures[]] => [one, []]));
      for (let turn = 0; turn < plan.turns / (isLong ? 2 : 1); turn++) {
        for (const one of (round + turn) % 2 === 0 ? able : able.toReversed()) {
          turns.get(one)!.push(await takeTurn(one, load, plan.turnMs * (isLong ? 4 : 1), idlePackets));
        }
      }
      for (const [{ title }, own] of turns) {
        const means = Object.fromEntries(fields.map((field) => [field, mean(own.map((one) => one[field]))]));
        samples.push({ title, load, ...means as Figures });
      }
    }
  }
  return samples;
}

interface Running extends Entrant {
  readonly application: Application;
}

/** The clusters share one interface, so their heartbeats must be subtracted. */
async function idlePacketsPerSecond(forMs: number): Promise<number> {
  const packets = packetMeter();
  await Bun.sleep(forMs);
  return packets() * 1_000 / forMs;
}

async function takeTurn(
  { system, application }: Running,
  load: Load,
  forMs: number,
  idlePackets: number,
): Promise<Figures> {
  if (load === "saturated") return await saturate(system, forMs);
  const run: Run = {
    operation: load === "get" ? "get" : "put",
    forMs,
    load: load === "paced" ? { calls: 1, everyMs: 1_000 / pacedPerSecond } : { calls: 1 },
  };
  // A client may choose its node at random, so one client for all turns would measure its luck.
  // An npm client needs longer to settle on a node.
  const warmUpMs = load === "put" || load === "get" ? forMs * 0.6 : forMs / 4;
  await application.run({ ...run, forMs: warmUpMs, reconnect: await routeOf(system, load) });
  const packets = packetMeter();
  const ran = await application.run(run);
  return { ...ran, perSecond: ran.done, packets: (packets() / ran.seconds - idlePackets) / ran.done };
}

async function routeOf(system: Led, load: Load): Promise<NonNullable<Run["reconnect"]>> {
  if (load === "put" || load === "get") return "npm";
  const leader = load === "paced" ? null : await system.leader();
  const endpoints = system.endpoints.filter(({ port }) => (port === leader?.port) === (load === "leader"));
  return { plain: endpoints.map(({ host, port }) => `${host}:${port}`) };
}

/** Node's client would be the bottleneck, so this uses the lean generator. */
async function saturate(system: Led, measureMs: number): Promise<Figures> {
  const sample = await measure(system, {
    work: { dialect: system.dialect, transport: "h2", operation: "put", valueBytes },
    clients: saturatingCalls,
    connections: 3 / system.endpoints.length,
    keys: 10_000,
    warmUpMs: measureMs / 4,
    measureMs,
  });
  if (Object.keys(sample.failures).length > 0) {
    throw new Error(`Cannot measure ${system.name}: puts failed, ${JSON.stringify(sample.failures)}`);
  }
  return {
    perSecond: sample.operationsPerSecond,
    p50Ms: sample.p50Ms,
    nodesMicros: sample.systemMicros,
    clientMicros: sample.generatorMicros,
    packets: NaN,
    switches: NaN,
  };
}
