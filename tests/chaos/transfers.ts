/**
 * `bun tests/chaos/transfers.ts --troubles 50`: transactions over three groups, while processes are killed and links cut.
 * Some clients transfer money: every reader sees the sum 0, and in the end each transfer has been applied once. Others append
 * to lists, and read them together or one by one: their history must be strictly serializable.
 */
import { type Carillon, CarillonError, type Entry, open } from "../../mod.ts";
import { builtCommand, RealCluster } from "../harness/real_cluster.ts";
import { anySeed, CommandLine, formatCounts } from "../harness/arguments.ts";
import { demand } from "../sim/oracle/violation.ts";
import { Prng } from "../sim/prng.ts";
import { ListOrder } from "../world/check/list_order.ts";
import { elapse } from "../harness/until.ts";
import { allFaults, runNemesis } from "./nemesis.ts";

const groups = [
  `[groups.g1]\nacceptors = ["n1", "n2", "n3"]\nkeys = { from = "", to = "m" }`,
  `[groups.g2]\nacceptors = ["n2", "n3", "n1"]\nkeys = { from = "m", to = "t" }`,
  `[groups.g3]\nacceptors = ["n3", "n1", "n2"]\nkeys = { from = "t" }`,
];
const accounts = ["a", "b", "n", "o", "y", "z"].map((letter) => `${letter}-money`);
const lists = ["a", "n", "z"].map((letter) => `${letter}-list`);
const withTimeout = { timeoutMs: 1_000 };

class Users {
  readonly counts = { transfers: 0, sums: 0, appends: 0, reads: 0, failed: 0 };
  readonly #prng = new Prng(anySeed());
  readonly #order = new ListOrder();
  readonly #balances = new Map(accounts.map((key) => [key, 0]));
  readonly #clients: readonly Carillon[];
  #marks = 0;

  /** `clients`: one for each node. */
  constructor(clients: readonly Carillon[]) {
    this.#clients = clients;
  }

  async run(isOver: () => boolean): Promise<void> {
    const acts = [this.#transfer, this.#sum, this.#append, this.#read];
    await Promise.all(this.#clients.flatMap((client) =>
      acts.map(async (act) => {
        while (!isOver()) {
          await act.call(this, client).catch((error) => this.#failed(error));
          await elapse(this.#prng.range(0, 20), "load pacing");
        }
      })
    ));
    for (const client of this.#clients) {
      const found = (await together(client, accounts, {})).map(amountOf).join();
      const expected = [...this.#balances.values()].join();
      demand(
        found === expected,
        "transfers",
        () => `the accounts have ${found}, and the transfers make ${expected}`,
      );
      await this.#note(lists, () => together(client, lists, {}));
    }
    this.#order.check();
  }

  /** Retries at random nodes until the transfer succeeds. */
  async #transfer(first: Carillon): Promise<void> {
    const [from, to] = this.#prng.sample(accounts, 2) as [string, string];
    const amount = this.#prng.between(1, 100);
    const options = { ...withTimeout, idempotencyKey: `transfer ${++this.#marks}` };
    for (let client = first;; client = this.#prng.pick(this.#clients)) {
      const made = await client.txn().sum(from, -amount).sum(to, amount).commit(options).catch((error) =>
        this.#failed(error)
      );
      if (made?.ok) break;
    }
    this.#balances.set(from, this.#balances.get(from)! - amount).set(to, this.#balances.get(to)! + amount);
    this.counts.transfers++;
  }

  async #sum(client: Carillon): Promise<void> {
    const entries = this.#prng.chance(0.5)
      ? await together(client, accounts)
      : (await client.kv.scan(withTimeout)).entries.filter(({ key }) => accounts.includes(key));
    const amounts = entries.map(amountOf);
    demand(amounts.reduce((sum, one) => sum + one, 0) === 0, "transfers", () => `a reader sees ${amounts}`);
    this.counts.sums++;
  }

  async #append(client: Carillon): Promise<void> {
    const keys = this.#prng.sample(lists, this.#prng.between(1, lists.length));
    const element = (++this.#marks).toString(36);
    const txn = client.txn();
    for (const [index, entry] of (await together(client, keys)).entries()) {
      txn.check(keys[index]!, entry?.version ?? null).put(
        keys[index]!,
        entry === null ? element : `${entry.text()},${element}`,
      );
    }
    const call = { who: `the writer of ${element}`, calledAt: performance.now() };
    try {
      if (!(await txn.commit(withTimeout)).ok) return;
      this.#order.appended({ ...call, answeredAt: performance.now() }, element, keys);
      this.counts.appends++;
    } catch (error) {
      if ((error as CarillonError).outcome !== "none") {
        this.#order.appended({ ...call, answeredAt: Infinity }, element, keys);
      }
      throw error;
    }
  }

  async #read(client: Carillon): Promise<void> {
    await this.#note(lists, () => together(client, lists));
    for (const key of this.#prng.sample(lists, 2)) {
      await this.#note([key], async () => [await this.#prng.pick(this.#clients).kv.get(key, withTimeout)]);
    }
  }

  async #note(keys: readonly string[], read: () => Promise<(Entry | null)[]>): Promise<void> {
    const calledAt = performance.now();
    const texts = (await read()).map((entry) => entry?.text());
    this.#order.saw({ who: "a reader", calledAt, answeredAt: performance.now() }, keys, texts);
    this.counts.reads++;
  }

  async #failed(error: unknown): Promise<null> {
    if (!(error instanceof CarillonError) || error.code === "internal" || error.code === "bad-request") {
      throw error;
    }
    this.counts.failed++;
    await elapse(50, "back-off");
    return null;
  }
}

async function together(
  client: Carillon,
  keys: readonly string[],
  options: object = withTimeout,
): Promise<(Entry | null)[]> {
  const txn = client.txn();
  for (const key of keys) txn.get(key);
  const read = await txn.commit(options);
  if (!read.ok) throw new Error("A transaction without checks has failed one");
  return read.results.map((result) => result.kind === "get" ? result.entry : null);
}

function amountOf(entry: Entry | null): number {
  return entry?.json<number>() ?? 0;
}

/** Throws at the first violation. */
export async function transferThrough(troubles: number): Promise<Users["counts"]> {
  await using cluster = await RealCluster.start({ groups, middlebox: true, command: builtCommand() });
  await using stack = new AsyncDisposableStack();
  const users = new Users(
    await Promise.all(cluster.nodes.map(async ({ url }) => stack.use(await open(url)))),
  );
  let isOver = false;
  const parts = [
    users.run(() => isOver),
    runNemesis(cluster, allFaults, (count) => isOver || count === troubles),
  ];
  await Promise.all(parts.map((part) => part.finally(() => isOver = true)));
  return users.counts;
}

if (import.meta.main) {
  const troubles = new CommandLine("transfer", { values: ["troubles"], flags: [] }).whole("troubles") ?? 50;
  console.log(`${troubles} troubles, no violation: ${formatCounts(await transferThrough(troubles))}`);
}
