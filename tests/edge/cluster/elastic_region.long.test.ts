/** A region grows, loses nodes and a host, and shrinks, by the commands that operators run, while a program keeps calling. */
import { expect, test } from "bun:test";
import { type Carillon, open } from "../../../mod.ts";
import { clusterConfig, newMachine, printedStart, succeed } from "../../harness/operator.ts";
import { RealCluster, type RealNode } from "../../harness/real_cluster.ts";
import { elapse, until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

const tenants = Array.from({ length: 12 }, (_, at) => `fra/tenant/${at}/`);
const policy = '[regions.fra]\nshards = "auto"\ntogether = ["fra/tenant/*/"]\nreplaceAfter = "5s"';
const hostOf = ({ name }: { name: string }) => `h${(Number(name.slice(1)) - 1) % 3}`;

/** Writers, a watch and contenders for locks. No call is repeated, except by the client itself. */
class Load {
  readonly problems: string[] = [];
  /** `KEY VERSION` of each acknowledged write, and of each change that the watch has had. */
  readonly written: string[] = [];
  readonly watched: string[] = [];
  readonly values = new Map<string, string>();
  locks = 0;
  stage = "start";
  readonly #holders = new Map<string, { token: string; isHeld: boolean }>();
  readonly #loops: Promise<void>[];
  #isOver = false;

  constructor(client: Carillon, rival: Carillon) {
    this.#watch(client).catch((error) => this.#isOver || this.#note(`the watch: ${error}`));
    this.#loops = [
      ...[0, 1, 2].map((writer) => this.#repeat(200, (turn) => this.#write(client, writer, turn))),
      ...[client, rival].flatMap((one) =>
        [1, 6, 9].map((tenant) => this.#repeat(500, () => this.#hold(one, `fra/tenant/${tenant}/leader`)))
      ),
    ];
  }

  async end() {
    this.#isOver = true;
    await Promise.all(this.#loops);
  }

  #note(problem: string) {
    this.problems.push(`${this.stage}: ${problem}`);
  }

  async #repeat(pauseMs: number, act: (turn: number) => Promise<void>) {
    for (let turn = 0; !this.#isOver; turn++) {
      await elapse(pauseMs, "the pace of the load");
      await act(turn).catch((error) => this.#note(String(error)));
    }
  }

  async #write({ kv }: Carillon, writer: number, turn: number) {
    const key = `${tenants[(5 * turn + writer) % tenants.length]}data/${writer}-${turn % 7}`;
    const result = await kv.put(key, String(turn), { idempotencyKey: `${writer}-${turn}` });
    this.written.push(`${key} ${result.ok && result.version}`);
    this.values.set(key, String(turn));
    const found = (await kv.get(key))?.text();
    if (found !== String(turn)) this.#note(`${key} is ${found} after a put of ${turn}`);
  }

  async #watch({ kv }: Carillon) {
    for await (const change of kv.watch({ prefix: "fra/tenant/" })) {
      if (change.kind !== "put" || !change.entry.key.includes("/data/")) continue;
      this.watched.push(`${change.entry.key} ${change.entry.version}`);
    }
  }

  async #hold({ kv }: Carillon, name: string) {
    await using lock = await kv.lock(name, { ttlMs: 20_000 });
    const before = this.#holders.get(name);
    if (before?.isHeld) this.#note(`${name} has two holders`);
    if (before && before.token >= lock.token) this.#note(`the token of ${name} has not risen`);
    const holder = { token: lock.token, isHeld: true };
    this.#holders.set(name, holder);
    this.locks++;
    await elapse(700, "work under the lock");
    if (lock.signal.aborted) this.#note(`${name} was lost`);
    holder.isHeld = false;
  }
}

async function invite(member: RealNode, node: RealNode) {
  const addresses = `--link 127.0.0.1:${node.linkPort} --http ${node.url}`;
  const { env, words } = printedStart(
    await succeed(member, `nodes invite ${node.name} --region fra ${addresses}`),
  );
  node.env = { ...env, CARILLON_NODE_HOST: hostOf(node) };
  node.args = words.slice(1).map((word) => word === `./${node.name}` ? node.directory : word);
  node.start();
}

/** Waits until the region has this many shards with keys, each on three running nodes, and nothing is changing. */
function settled({ nodes }: RealCluster, count: number, { mayLend = false } = {}) {
  let state = "";
  return until(() => `${count} whole shards; there are ${state}`, async () => {
    await elapse(500, "a poll");
    const running = nodes.filter(({ running }) => running);
    const { groups, pending } = await clusterConfig(running[0]!);
    state = JSON.stringify([
      groups.map(({ name, acceptors, learners, keys }) => [name, acceptors, learners, keys]),
      pending,
    ]);
    const replicas = groups.flatMap(({ learners }) => learners);
    const areWhole = groups.every(({ acceptors, learners, keys }) =>
      keys.length > 0 && learners.length === 3 &&
      acceptors.toSorted().join() === learners.toSorted().join() &&
      new Set(learners.map((name) => hostOf({ name }))).size === 3
    );
    return groups.length === count && areWhole && pending.length === 0 &&
      replicas.every((name) => running.some((node) => node.name === name)) &&
      (mayLend || new Set(replicas).size === replicas.length) && groups;
  }, 120_000);
}

test(
  "under load, a region grows to nine nodes, loses two of a shard and a host, and shrinks to three",
  async () => {
    await using cluster = await RealCluster.start({
      regions: ["fra", "fra", "fra"],
      groups: [policy],
      beforeStart: (nodes) =>
        Promise.resolve(nodes.forEach((node) => node.env = { CARILLON_NODE_HOST: hostOf(node) })),
    });
    for (let id = 4; id <= 9; id++) await newMachine(cluster, `n${id}`);
    const { nodes } = cluster;
    const named = (name: string) => nodes.find((node) => node.name === name)!;
    await using client = await open(nodes.map(({ url }) => url));
    await using rival = await open(nodes.map(({ url }) => url).reverse());
    const load = new Load(client, rival);
    await elapse(3_000, "the first writes");

    load.stage = "growth";
    for (const node of nodes.slice(3)) await invite(nodes[0]!, node);
    await cluster.ready();
    const shards = await settled(cluster, 3);
    for (const { from } of shards.flatMap(({ keys }) => keys)) {
      expect(from).not.toMatch(
        /^fra\/tenant\/\d+\/./,
      );
    }

    // Without a repair between them, these two deaths would stop the shard.
    for (const name of shards[0]!.acceptors.slice(0, 2)) {
      load.stage = `the death of ${name}`;
      await named(name).kill();
      await settled(cluster, 3, { mayLend: true });
    }

    load.stage = "the loss of a host";
    const host = hostOf({ name: shards[0]!.acceptors[2]! });
    await Promise.all(nodes.filter((node) => hostOf(node) === host).map((node) => node.kill()));
    await until("the repairs are blocked", async () => {
      await elapse(500, "a poll");
      const { unmet } = await client.admin.unmet();
      return shards.every(({ name }) =>
        unmet.some(({ kind, subject }) => kind === "repair-blocked" && subject === name)
      );
    }, 120_000);
    for (const { acceptors } of (await client.admin.config()).groups) {
      expect(new Set(acceptors.map((name) => hostOf({ name }))).size).toBe(3);
    }

    load.stage = "the return";
    for (const node of nodes) if (!node.running) node.start();
    await cluster.ready();
    await settled(cluster, 3);

    // The founders leave too.
    for (const name of ["n1", "n2", "n3", "n4", "n5", "n6"]) {
      load.stage = `the removal of ${name}`;
      await succeed(named("n9"), `nodes remove ${name}`);
      await until(`${name} has left`, () => !named(name).running, 120_000);
    }
    await settled(cluster, 1);

    await load.end();
    await until("the watch has the last write", () => load.watched.length >= load.written.length).catch(
      () => {},
    );
    expect(load.problems).toEqual([]);
    expect(load.watched).toEqual(load.written.toSorted((a, b) => a.slice(-20) < b.slice(-20) ? -1 : 1));
    const entries = await Array.fromAsync(client.kv.list({ prefix: "fra/tenant/" }));
    expect(new Map(entries.map((entry) => [entry.key, entry.text()]))).toEqual(load.values);
    expect(load.locks).toBeGreaterThan(100);
    expect((await client.admin.check()).findings).toEqual([]);
  },
  400_000,
);
