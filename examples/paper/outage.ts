/** One region is cut off under steady traffic between all three. The other two continue, and it agrees when it returns. */
import { setTimeout as sleep } from "node:timers/promises";
import { type Carillon, CarillonError } from "@carillon/carillon";
import { type Cluster, type Region, regions } from "./cluster.ts";
import { commonOrder } from "./order.ts";

const routes = [["fra", "iad"], ["iad", "sin"], ["sin", "fra"]] as const;

export async function showOutage(cluster: Cluster): Promise<void> {
  const { position } = await cluster.fra.multicast(regions, "open");
  const listeners = Promise.all(regions.map((region) => listen(cluster[region], region, position)));
  const pay = (from: Region, to: Region, id: number): Promise<unknown> =>
    cluster[from].txn().sum(`${from}/balance`, -1).sum(`${to}/balance`, 1)
      .multicast([from, to], `${from}>${to} ${id}`).commit();

  // Each region pays the next one, again and again.
  let isPaying = true;
  const tallies = routes.map(() => ({ committed: 0, failed: 0, slowestMs: 0 }));
  const payers = routes.map(async ([from, to], at) => {
    const tally = tallies[at]!;
    for (let id = 0; isPaying; id++) {
      const started = performance.now();
      try {
        await pay(from, to, id);
        tally.committed++;
        tally.slowestMs = Math.max(tally.slowestMs, performance.now() - started);
      } catch (error) {
        if (!(error instanceof CarillonError)) throw error;
        tally.failed++;
        await sleep(100);
      }
    }
  });
  const printRow = (label: string, cells: readonly string[]): void =>
    console.log(label.padEnd(16) + cells.map((cell) => cell.padStart(9)).join(""));
  const watch = async (label: string, seconds: number): Promise<void> => {
    for (let second = 0; second < seconds; second++) {
      const before = tallies.map(({ committed }) => committed);
      await sleep(1_000);
      printRow(second === 0 ? label : "", tallies.map(({ committed }, at) => `${committed - before[at]!}`));
    }
  };

  printRow("commits a second", routes.map((route) => route.join(">")));
  await watch("all are up", 2);
  const reconnect = cluster.cutOff("sin");
  await watch("sin is cut off", 5);
  reconnect();
  await watch("sin is back", 4);
  isPaying = false;
  await Promise.all(payers);
  const { failed, slowestMs } = tallies[0]!;
  console.log(`Of fra>iad, ${failed} failed, and the slowest took ${(slowestMs / 1_000).toFixed(1)} s.\n`);

  await cluster.fra.multicast(regions, "stop");
  const received = await listeners;
  const payments = commonOrder(received);
  const count = (pattern: string): number => payments.filter((text) => text.includes(pattern)).length;
  const stored = regions.map((region) => cluster[region].kv.get(`${region}/balance`));
  printRow("", regions);
  printRow("balance", (await Promise.all(stored)).map((entry) => entry!.text()));
  printRow("by the messages", regions.map((region) => `${count(`>${region}`) - count(`${region}>`)}`));
  // Each payment names two regions.
  const missed = 2 * payments.length - received.flat().length;
  console.log(
    `One order of ${payments.length} payments agrees with all three listeners, which missed ${missed}.`,
  );
}

async function listen(node: Carillon, region: Region, after: string): Promise<string[]> {
  const texts: string[] = [];
  for await (const event of node.deliveries([region], { after })) {
    if (event.kind !== "message") continue;
    if (event.text() === "stop") break;
    texts.push(event.text());
  }
  return texts;
}
