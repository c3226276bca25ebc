/** The ticket shop on real processes, under steady sales, while one region after the other is lost. */
import { audit } from "../../../examples/tickets/audit.ts";
import { announcements, type Answer, buy, openShop, type Purchase } from "../../../examples/tickets/shop.ts";
import { Regions } from "../regions.ts";
import { elapse, until } from "../until.ts";

const names = ["fra", "iad", "sin"];
/** One way. */
const delays = new Map([["fra-iad", 44], ["fra-sin", 79], ["iad-sin", 125]]);
/** A `mute` region receives but cannot send, and a `deaf` one the reverse. Their number is coprime to that of the regions. */
export const faults = ["killed", "frozen", "cut", "mute", "deaf"] as const;
type Fault = typeof faults[number];

export interface Plan {
  readonly outages: readonly { readonly lost: string; readonly fault: Fault }[];
  readonly outageMs: number;
  readonly nodesEach: number;
  readonly command: readonly string[];
  readonly onOutage?: (report: OutageReport) => void;
}

/** The times are the longest of the healthy regions, from the loss until all sales succeed again. */
export interface OutageReport {
  readonly lost: string;
  readonly fault: Fault;
  /** Between two answers to one local buyer, of which each region has several. */
  readonly pauseMs: number;
  /** Between two announcements. */
  readonly listenerPauseMs: number;
  /** Between two answers to a buyer of the other healthy region. */
  readonly crossPauseMs: number;
  /** Purchases that involve only healthy regions, and those of them that were `unavailable`. */
  readonly calls: number;
  readonly failed: number;
  /** Purchases that needed the lost region, were in flight at the loss, and had their answer before it returned. */
  readonly inFlight: number;
  readonly answered: number;
  readonly recoveryMs: number;
  /** The slowest of the `calls`. */
  readonly slowest: string;
}

export interface Report {
  readonly outages: readonly OutageReport[];
  readonly answers: Readonly<Partial<Record<Answer, number>>>;
  /** Empty if the audit is exact. */
  readonly differences: readonly string[];
}

/** A loop of purchases. `entry`: the region whose nodes it prefers. */
interface Buyer {
  readonly entry: string;
  readonly venue: string;
  readonly home: string;
  readonly calls: { readonly beganMs: number; endedMs: number; answer?: Answer }[];
}

const thinkMs = 25;

/** Fifteen outages have every fault in every region. */
export function inTurn(count: number): Plan["outages"] {
  return Array.from(
    { length: count },
    (_, at) => ({ lost: names[at % 3]!, fault: faults[at % faults.length]! }),
  );
}

export async function sellThroughOutages(plan: Plan): Promise<Report> {
  const { outages, outageMs, nodesEach, command, onOutage } = plan;
  await using regions = await Regions.start(names, {
    command,
    middlebox: true,
    isSparse: true,
    nodesEach,
    delays,
  });
  const auditor = await regions.client(regions.cluster.nodes);
  await openShop(auditor, names);

  const told = new Map<Purchase, Answer>();
  const heard = new Map(names.map((name) => [name, [] as string[]]));
  const heardMs = new Map(names.map((name) => [name, [] as number[]]));
  const [selling, listening] = [new AbortController(), new AbortController()];
  const errors: unknown[] = [];
  const reports: OutageReport[] = [];
  const nextSeat = new Map(names.map((name) => [name, 0]));
  let nextId = 0;

  async function listen(region: string): Promise<void> {
    const client = await regions.client(regions.nodesOf(region));
    for await (const { id } of announcements(client, region, listening.signal)) {
      heard.get(region)!.push(id);
      heardMs.get(region)!.push(performance.now());
    }
  }

  async function shop({ entry, venue, home, calls }: Buyer, index: number): Promise<void> {
    const own = regions.nodesOf(entry);
    // Buyers of several regions outlive their entry region, and ask the others what has become of their purchase.
    const others = venue === home ? [] : regions.cluster.nodes.filter((node) => !own.includes(node));
    const nodes = [...new Set([own[index % own.length]!, ...own, ...others])];
    let [client, openedAfter] = [await regions.client(nodes), 0];
    while (!selling.signal.aborted) {
      // A client stays at the node to which it has failed over, and the next outage may take that one.
      if (openedAfter < reports.length) {
        await client.close();
        [client, openedAfter] = [await regions.client(nodes), reports.length];
      }
      // Every fourth buyer wants the same seat as the one before.
      const number = nextSeat.get(venue)! + (Math.random() < 0.25 ? 0 : 1);
      nextSeat.set(venue, number);
      const wallet = `${home}/wallets/${Math.floor(Math.random() * 5)}`;
      const purchase = {
        id: `p${nextId++}`,
        seat: `${venue}/seats/${number}`,
        wallet,
        price: 1 + nextId % 90,
      };
      const call: Buyer["calls"][number] = { beganMs: performance.now(), endedMs: Infinity };
      calls.push(call);
      told.set(purchase, call.answer = await buy(client, purchase));
      call.endedMs = performance.now();
      await elapse(call.answer === "unavailable" ? 10 * thinkMs : thinkMs, "a buyer's pause");
    }
  }

  const buyers = names.flatMap((venue) =>
    names.flatMap((home): Buyer[] =>
      (venue === home ? [venue, venue] : names).map((entry) => ({ entry, venue, home, calls: [] }))
    )
  );
  const guarded = (running: Promise<void>): Promise<unknown> => running.catch((error) => errors.push(error));
  const [listeners, shoppers] = [names.map(listen).map(guarded), buyers.map(shop).map(guarded)];
  const allSell = (): Promise<unknown> => {
    const sinceMs = performance.now();
    const idle = (): Buyer[] =>
      buyers.filter(({ calls }) =>
        !calls.some(({ beganMs, answer }) => beganMs > sinceMs && answer === "sold")
      );
    return until(() => `these buyers succeed: ${idle().map(describe).join(", ")}`, () => {
      if (errors.length > 0) throw errors[0];
      return idle().length === 0;
    }, 60_000);
  };

  try {
    await allSell();
    for (const { lost, fault } of outages) {
      await elapse(2_000, "steady sales");
      const lostMs = performance.now();
      const bringBack = await takeAway(regions, lost, fault);
      await elapse(outageMs, "the outage");
      const backMs = performance.now();
      await bringBack();
      await allSell();
      const endMs = performance.now();
      const longest = (all: readonly (readonly number[])[]): number =>
        Math.max(...all.map((times) => longestGap(times, lostMs, endMs)));
      const needsLost = ({ venue, home }: Buyer): boolean => venue === lost || home === lost;
      const healthy = buyers.filter((buyer) => !needsLost(buyer) && buyer.entry !== lost);
      const answersOf = ({ calls }: Buyer): number[] =>
        calls.filter(({ answer }) => answer !== "unavailable").map(({ endedMs }) => endedMs);
      const calls = healthy.flatMap(({ calls }) => calls).filter(({ endedMs }) => endedMs > lostMs);
      const inFlight = buyers.filter((buyer) => needsLost(buyer) && buyer.venue !== buyer.home)
        .flatMap(({ calls }) => calls).filter(({ beganMs, endedMs }) => beganMs < lostMs && endedMs > lostMs);
      reports.push({
        lost,
        fault,
        pauseMs: longest(healthy.filter(({ venue, home }) => venue === home).map(answersOf)),
        listenerPauseMs: longest(names.filter((name) => name !== lost).map((name) => heardMs.get(name)!)),
        crossPauseMs: longest(healthy.filter(({ venue, home }) => venue !== home).map(answersOf)),
        calls: calls.length,
        failed: calls.filter(({ answer }) => answer === "unavailable").length,
        inFlight: inFlight.length,
        answered: inFlight.filter(({ endedMs }) => endedMs < backMs).length,
        recoveryMs: endMs - backMs,
        slowest: slowestOf(healthy, lostMs),
      });
      onOutage?.(reports.at(-1)!);
    }
    selling.abort();
    await Promise.all(shoppers);
    // Its announcement follows all others, so the listeners have then received everything.
    for (const region of names) {
      const last = {
        id: `last-${region}`,
        seat: `${region}/seats/last`,
        wallet: `${region}/wallets/0`,
        price: 1,
      };
      told.set(last, await buy(auditor, last));
      await until(
        `the listener of ${region} has the last sale`,
        () => heard.get(region)!.includes(last.id),
        30_000,
      );
    }
    if (errors.length > 0) throw errors[0];
    const counts = [...Map.groupBy(told.values(), (answer) => answer)].map((
      [answer, all],
    ) => [answer, all.length]);
    return {
      outages: reports,
      answers: Object.fromEntries(counts),
      differences: await audit(auditor, told, heard),
    };
  } finally {
    selling.abort();
    listening.abort();
    await Promise.all(listeners);
  }
}

/** Returns the function that ends the outage. Clients still reach a region that is cut off. */
async function takeAway(regions: Regions, lost: string, fault: Fault): Promise<() => Promise<void>> {
  const { cluster } = regions;
  const nodes = regions.nodesOf(lost);
  if (fault === "killed") await Promise.all(nodes.map((node) => node.kill()));
  for (const node of nodes) {
    if (fault === "frozen") node.signal("SIGSTOP");
    for (const { name } of cluster.nodes.filter((other) => !nodes.includes(other))) {
      if (fault === "cut" || fault === "mute") cluster.middlebox.cut(node.name, name);
      if (fault === "cut" || fault === "deaf") cluster.middlebox.cut(name, node.name);
    }
  }
  return async () => {
    cluster.middlebox.heal();
    for (const node of nodes) {
      if (fault === "killed") node.start();
      if (fault === "frozen") node.signal("SIGCONT");
    }
    await cluster.ready();
  };
}

function longestGap(timesMs: readonly number[], fromMs: number, toMs: number): number {
  const all = [fromMs, ...timesMs.filter((ms) => ms > fromMs && ms < toMs), toMs];
  return all.reduce((longest, ms, at) => Math.max(longest, ms - (all[at - 1] ?? ms)), 0);
}

function slowestOf(buyers: readonly Buyer[], lostMs: number): string {
  const [first] = buyers.flatMap((buyer) =>
    buyer.calls.filter(({ endedMs }) => endedMs > lostMs && endedMs < Infinity)
      .map(({ beganMs, endedMs }) => ({ buyer, from: beganMs - lostMs, to: endedMs - lostMs }))
  ).sort((a, b) => (b.to - b.from) - (a.to - a.from));
  return `${describe(first!.buyer)}, from ${Math.round(first!.from)} to ${Math.round(first!.to)} ms`;
}

function describe({ entry, venue, home }: Buyer): string {
  return `seats of ${venue} with wallets of ${home} through ${entry}`;
}
