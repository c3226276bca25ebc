/**
 * One region is killed, frozen or cut off while commands for several groups are in flight, and comes back. Meanwhile the other
 * regions work, write large values and restart their nodes. `npm run bench -- outage` is the long form.
 */
import { type Carillon, CarillonError } from "../../../mod.ts";
import type { RealNode } from "../real_cluster.ts";
import { pairsOf, type Regions, restart } from "../regions.ts";
import { demand } from "../../sim/oracle/violation.ts";
import { elapse, until } from "../until.ts";
import { LocalLoad } from "./local_load.ts";
import { PairLoad } from "./pair_load.ts";
import { describeIncident, Timings } from "./timings.ts";

export const modes = ["killed", "frozen", "cut"] as const;
export type Mode = typeof modes[number];

export interface Outage {
  /** `cut` needs a middlebox around the region. */
  readonly mode: Mode;
  readonly lost: string;
  /** It lasts longer if the writes or restarts take longer. */
  readonly forMs: number;
  readonly bytes: number;
  /** These are restarted meanwhile, one at a time. */
  readonly restarted: readonly RealNode[];
}

export interface OutageReport {
  /** Requests that the outage must not affect. */
  readonly served: Timings;
  /** Requests that need the lost region, and must be refused. */
  readonly refused: Timings;
  readonly lastedMs: number;
  readonly writtenBytes: number;
  readonly journalBytesMax: number;
  readonly restartMsMax: number;
  /** From the region's return until commands of every kind succeed again. */
  readonly recoveryMs: number;
  /** Commands whose outcome a client did not know. */
  readonly doubted: number;
  /** Messages that one group had trimmed before they were decided. */
  readonly trimmedMessages: number;
}

const servedMsMax = 1_000;
/** A node refuses after two seconds of silence. The rest is for late timers and the response. */
const refusedMsMax = 2_250;
const probeEveryMs = 250;
/** The pause of cross-region senders in the middle of the outage, which keeps the load light. */
const calmMs = 300;

export function startPairs(regions: Regions): Promise<PairLoad[]> {
  return Promise.all(pairsOf(regions.names).map((pair) => PairLoad.start(regions, pair)));
}

/** Stops the loads in the end. Throws if a node does not come back, or if the data is wrong afterwards. */
export async function rideOut(
  regions: Regions,
  pairs: readonly PairLoad[],
  outage: Outage,
): Promise<OutageReport> {
  const { mode, lost, forMs, bytes, restarted } = outage;
  const healthy = regions.names.filter((name) => name !== lost);
  const [served, refused] = [new Timings(servedMsMax), new Timings(refusedMsMax)];
  const enter = (phase: string | null): void => void (served.phase = refused.phase = phase);
  // A region that is cut off serves its own users too.
  const locals = await Promise.all(
    [...healthy, ...mode === "cut" ? [lost] : []].map(async (name) =>
      LocalLoad.start(name, await regions.client(regions.nodesOf(name)), served)
    ),
  );
  const written = (): number => locals.reduce((sum, { writtenBytes }) => sum + writtenBytes, 0);
  const clients = new Map(
    await Promise.all(
      regions.cluster.nodes.map(async (node) => [node, await regions.client([node])] as const),
    ),
  );
  let restarting: RealNode | null = null;
  let [isOut, journalBytesMax, restartMsMax] = [false, 0, 0];

  async function probe(region: string, began: number): Promise<void> {
    const load = pairs.find(({ pair }) => pair.includes(region) && pair.includes(lost))!;
    for (let turn = 0; isOut; turn++) {
      await elapse(probeEveryMs, "probe interval");
      const nodes = regions.nodesOf(region).filter((node) => node !== restarting);
      const node = nodes[turn % nodes.length]!;
      const client = clients.get(node)!;
      // Until a key counts as blocked, a write to it is parked and has an unknown outcome.
      const withWrites = performance.now() - began > refusedMsMax;
      const probes = probesOf(client, load, region, lost, { withWrites, isSparse: regions.isSparse });
      await Promise.all(
        probes.map((probe) => expectRefusal(refused, probe, region, lost, () => node === restarting)),
      );
      const status = await client.status().catch(() => null);
      journalBytesMax = Math.max(journalBytesMax, status?.journalBytes ?? 0);
    }
  }

  /** `end` waits until commands of every kind succeed again, and returns the time of the region's return. */
  async function begin(): Promise<{ began: number; end: () => Promise<number> }> {
    enter(`${lost} is ${mode}`);
    const began = performance.now();
    const bringBack = await takeAway(regions, lost, mode);
    isOut = true;
    const probers = healthy.map((region) => probe(region, began));
    const end = async (): Promise<number> => {
      isOut = false;
      await Promise.all(probers);
      enter(`${lost} returns`);
      const returned = performance.now();
      await bringBack();
      await Promise.all(pairs.map((load) => load.progress(2)));
      return returned;
    };
    return { began, end };
  }

  /** The transfers that were in flight are decided without the lost region. */
  async function writeSharedKeys(): Promise<void> {
    await Promise.all(healthy.map((region) => {
      const load = pairs.find(({ pair }) => pair.includes(region) && pair.includes(lost))!;
      return clients.get(regions.nodesOf(region)[0]!)!.kv.increment(load.accountIn(region), 0);
    }));
  }

  try {
    await Promise.all(pairs.map((load) => load.progress(4)));
    for (const load of pairs.filter(({ pair }) => !pair.includes(lost))) {
      load.pauseMs = calmMs;
      // Messages wait for earlier messages of their group, so these may be blocked.
      load.onAttempt = (kind, region, ms, error) => {
        if (kind === "message") return;
        if (error === undefined) served.took(`${kind} between healthy regions`, region, ms);
        else served.failed(`${kind} between healthy regions`, region, error);
      };
    }

    const taken = await begin();
    for (const load of locals) load.write(bytes / locals.length, forMs);
    // The restarts begin after the pause, since they would be a second fault.
    await elapse(refusedMsMax, "the commands in flight are parked and decided");
    await writeSharedKeys();
    const { began } = taken;
    for (const [index, node] of restarted.entries()) {
      const dueAt = began + forMs * (index + 1) / (restarted.length + 1);
      await elapse(Math.max(0, dueAt - performance.now()), "restarts are spread over the outage");
      enter(`${node.name} restarts`);
      restarting = node;
      const stopped = performance.now();
      await restart(node);
      restartMsMax = Math.max(restartMsMax, performance.now() - stopped);
      restarting = null;
      enter(`${node.name} has restarted`);
    }
    await until(
      `${bytes} bytes are written`,
      () => performance.now() >= began + forMs && written() >= bytes,
      2 * forMs + 60_000,
    );
    const returned = await taken.end();
    const recoveryMs = performance.now() - returned;
    await Promise.all([...locals, ...pairs].map((load) => load.stop()));
    enter(null);
    const trimmedMessages = await verify([...clients.values()], pairs);
    return {
      served,
      refused,
      lastedMs: returned - began,
      writtenBytes: written(),
      journalBytesMax,
      restartMsMax,
      recoveryMs,
      doubted: pairs.reduce((sum, { doubted }) => sum + doubted, 0),
      trimmedMessages,
    };
  } catch (error) {
    throw new OutageFailure(error, [served, refused]);
  } finally {
    isOut = false;
    for (const load of pairs) load.abandon();
    for (const load of locals) void load.stop();
  }
}

/** The first failed requests often explain why the run could not continue. */
class OutageFailure extends Error {
  constructor(cause: unknown, timings: readonly Timings[]) {
    const earlier = timings.flatMap(({ failures }) => failures.slice(0, 5)).map(describeIncident);
    // The error of a node that is not ready has all of its output.
    const [first, ...others] = (cause as Error).message.split("\n");
    super([`${timings[0]!.phase ?? "afterwards"}: ${first}`, ...others.slice(-10), ...earlier].join("\n"), {
      cause,
    });
  }
}

/** Returns the function that ends the outage. */
async function takeAway(regions: Regions, lost: string, mode: Mode): Promise<() => Promise<void>> {
  const { cluster } = regions;
  const nodes = regions.nodesOf(lost);
  if (mode === "killed") await Promise.all(nodes.map((node) => node.kill()));
  for (const node of nodes) {
    if (mode === "frozen") node.signal("SIGSTOP");
    // Links within the region do not pass the middlebox.
    if (mode === "cut") cluster.middlebox.isolate(node.name);
  }
  return async () => {
    if (mode === "cut") cluster.middlebox.heal();
    for (const node of nodes) {
      if (mode === "killed") node.start();
      if (mode === "frozen") node.signal("SIGCONT");
    }
    await cluster.ready();
  };
}

interface Probe {
  readonly what: string;
  /** False for data that is blocked only if a command on it was in flight. */
  readonly mustFail: boolean;
  /** It goes to a replica in the lost region, and so may also fail with `unreachable`. */
  readonly isForwarded?: boolean;
  readonly act: () => Promise<unknown>;
}

const blockedWrite = "write of a blocked key";

function probesOf(
  client: Carillon,
  load: PairLoad,
  region: string,
  lost: string,
  { withWrites, isSparse }: { readonly withWrites: boolean; readonly isSparse: boolean },
): Probe[] {
  const account = load.accountIn(region);
  const reads: Probe[] = [
    { what: "read of a blocked key", mustFail: false, act: () => client.kv.get(account) },
    {
      what: "read of a blocked log",
      mustFail: false,
      act: () => client.log(load.logIn(region)).read({ from: "tail-1" }),
    },
    {
      what: "read of the lost group",
      mustFail: true,
      isForwarded: isSparse,
      act: () => client.kv.get(`${lost}/plain`),
    },
  ];
  return !withWrites ? reads : [
    ...reads,
    { what: blockedWrite, mustFail: false, act: () => client.kv.increment(account, 0) },
    {
      what: "transaction with the lost group",
      mustFail: true,
      act: () => client.txn().put(`${region}/refused`, "").put(`${lost}/refused`, "").commit(),
    },
  ];
}

/** `isExcused`: the node that was asked has been stopped meanwhile. */
async function expectRefusal(
  timings: Timings,
  { what, mustFail, isForwarded, act }: Probe,
  region: string,
  lost: string,
  isExcused: () => boolean,
): Promise<void> {
  const began = performance.now();
  try {
    await act();
    if (mustFail) timings.failed(what, region, new Error("it succeeded"));
  } catch (error) {
    if (isExcused()) return;
    const { code, outcome, message } = error as CarillonError;
    const isRefusal = code === "no-quorum" || isForwarded === true && code === "unreachable";
    const isRight = error instanceof CarillonError && isRefusal && outcome === "none" &&
      new RegExp(`group ${lost}\\b`).test(message);
    if (isRight) timings.took(what, region, performance.now() - began);
    else timings.failed(what, region, new Error(`${code}, outcome ${outcome}: ${message}`));
  }
}

/** `clients`: one for each node. Returns the number of messages that could not be compared. */
async function verify(clients: readonly Carillon[], pairs: readonly PairLoad[]): Promise<number> {
  let trimmed = 0;
  for (const load of pairs) trimmed += await load.verifyMessages();
  const contents = await Promise.all(clients.map(async (client) => {
    await Promise.all(pairs.map((load) => load.verify(client)));
    const entries = await Array.fromAsync(client.kv.list({ keysOnly: true }));
    const logs = await client.logs();
    const metrics = await (await client.fetch(new Request("http://node/metrics"))).text();
    const mismatch = /^carillon_state_mismatches_total\S* [1-9].*/m.exec(metrics);
    demand(mismatch === null, "replicas", () => `a node reports ${mismatch![0]}`);
    return JSON.stringify([
      // These may still expire.
      entries.filter(({ key }) => !/\/(watched|mutex)/.test(key)).map(({ key, version }) => [key, version]),
      logs.map(({ name, next, bytes }) => [name, next, bytes]),
    ]);
  }));
  const other = contents.findIndex((content) => content !== contents[0]);
  demand(other < 0, "replicas", () => `n${other + 1} has other keys or logs than n1`);
  return trimmed;
}
