/** A partitioned bank without locks. Each region has one partition, which applies the messages of its group. */
import type { Carillon } from "@carillon/carillon";
import { type Cluster, type Region, regions } from "./cluster.ts";

/** Such as `fra/ada`. */
type Account = `${Region}/${string}`;

type Command =
  | { readonly kind: "transfer"; readonly from: Account; readonly to: Account; readonly amount: number }
  | { readonly kind: "audit"; readonly id: string };

type Reply = (id: string, sum: number) => void;

const accounts: readonly Account[] = ["fra/ada", "fra/bob", "iad/cy", "iad/dee", "sin/eve", "sin/fay"];
const regionOf = (account: Account): Region => account.split("/")[0] as Region;

/** Every account opens with 100, and may be overdrawn. */
async function serve(node: Carillon, region: Region, after: string, reply: Reply): Promise<void> {
  const balances = new Map(accounts.filter((one) => regionOf(one) === region).map((one) => [one, 100]));
  for await (const event of node.deliveries([region], { after })) {
    if (event.kind !== "message") continue;
    if (event.text() === "stop") return;
    const command = event.json() as Command;
    if (command.kind === "transfer") {
      const { from, to, amount } = command;
      if (balances.has(from)) balances.set(from, balances.get(from)! - amount);
      if (balances.has(to)) balances.set(to, balances.get(to)! + amount);
    } else {
      reply(command.id, sum([...balances.values()]));
    }
  }
}

export async function showBank(cluster: Cluster): Promise<void> {
  // The replies are function calls here. A real service sends them over the network.
  const replies = new Map<string, number[]>();
  const reply: Reply = (id, part) => replies.set(id, [...replies.get(id) ?? [], part]);
  const { position } = await cluster.fra.multicast(regions, "open");
  const partitions = regions.map((region) => serve(cluster[region], region, position, reply));

  const send = (at: Region, groups: readonly Region[], command: Command): Promise<unknown> =>
    cluster[at].multicast([...new Set(groups)], { json: command });
  const transfer = (from: Account, to: Account, amount: number): Promise<unknown> =>
    send(regionOf(from), [regionOf(from), regionOf(to)], { kind: "transfer", from, to, amount });
  const audit = (id: string): Promise<unknown> => send("fra", regions, { kind: "audit", id });
  const auditSeparately = async (id: string): Promise<void> => {
    for (const region of regions) await send("fra", [region], { kind: "audit", id });
  };

  // All owners keep paying random accounts during the audits.
  let [isAuditing, transfers] = [true, 0];
  const owners = accounts.map(async (from) => {
    for (; isAuditing; transfers++) await transfer(from, accounts[random(accounts.length)]!, 1 + random(50));
  });
  const rounds = [1, 2, 3, 4, 5, 6];
  for (const round of rounds) await Promise.all([audit(`one ${round}`), auditSeparately(`three ${round}`)]);
  isAuditing = false;
  await Promise.all(owners);
  await Promise.all([cluster.fra.multicast(regions, "stop"), ...partitions]);

  const totals = (name: string): string =>
    rounds.map((round) => sum(replies.get(`${name} ${round}`)!)).join(" ");
  console.log(`The bank holds 600. Its totals, during ${transfers} transfers:`);
  console.log(`one message to three groups:  ${totals("one")}`);
  console.log(`three separate messages:      ${totals("three")}`);
}

const sum = (numbers: readonly number[]): number => numbers.reduce((total, one) => total + one, 0);
const random = (below: number): number => Math.floor(Math.random() * below);
