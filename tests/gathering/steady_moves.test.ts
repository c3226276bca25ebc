/** Reads and watches of all tenants finish while their moves overlap without a pause, and the moves continue. */
import { expect } from "bun:test";
import { withMeta } from "../../edge/cluster/document/document.ts";
import { parseCluster } from "../../edge/cluster/regions/input.ts";
import { pauseMsMax, PauseRequest } from "../../services/move/steps/move_pause.ts";
import { nodesIn } from "../edge/cluster/regional.ts";
import { tenant } from "../edge/cluster/tenants.ts";
import { Cluster } from "../harness/cluster.ts";
import { reaching } from "../harness/marks.ts";
import { slow } from "../harness/slow.ts";
import { until } from "../harness/until.ts";

const homes = ["fra", "iad", "sin"];
const topology = withMeta(parseCluster({
  nodes: nodesIn({ fra: 1, iad: 1, sin: 1 }),
  regions: homes.map((name) => ({ name })),
}));
const tenants = 60;
const all = { prefix: "tenant/" };

/** Each tenant has a key, and writes it again after its move. A move takes over a second, and one begins every 150 ms. */
async function startMoving() {
  const cluster = await Cluster.start(topology, { delayMs: () => 40 });
  await cluster.settled();
  const nodes = cluster.names.map((name) => cluster.node(name));
  const put = async (home: number, at: number): Promise<string> =>
    (await nodes[home]!.kv.put(`${tenant(at)}a`, "v") as { version: string }).version;
  const written = await Promise.all(
    Array.from({ length: tenants }, (_, at) => put(0, at)),
  );
  const state = { moved: 0, isOver: false };
  const move = async (at: number): Promise<void> => {
    const { region } = await nodes[0]!.locate(tenant(at));
    const home = (homes.indexOf(region!) + 1 + at % 2) % homes.length;
    await nodes[home]!.place(tenant(at), homes[home]!, { timeoutMs: 60_000 });
    written.push(await put(home, at));
    state.moved++;
  };
  const moving = (async () => {
    const moves: Promise<void>[] = [];
    for (let next = 0; !state.isOver; next++) {
      const before = moves[next - tenants];
      moves.push(Promise.resolve(before).then(() => move(next % tenants)));
      await cluster.sleep(150);
    }
    await Promise.all(moves);
  })();
  const movesContinue = async (): Promise<void> => {
    const { moved } = state;
    await until("more tenants have moved", () => state.moved >= moved + 10, 30_000);
  };
  await movesContinue();
  const stop = (): Promise<void> => (state.isOver = true, moving);
  const close = (): Promise<void> => stop().finally(() => cluster[Symbol.asyncDispose]());
  return { cluster, kv: nodes[1]!.kv, written, movesContinue, stop, [Symbol.asyncDispose]: close };
}

slow.test(
  "a count and a first page of all tenants finish while moves overlap",
  reaching(["move: a reader asks for a pause", "move: waits for a reader"], async () => {
    await using moving = await startMoving();
    expect((await moving.kv.count(all)).count).toBe(tenants);
    await moving.movesContinue();
    expect((await moving.kv.scan(all)).entries).toHaveLength(tenants);
    await moving.movesContinue();
  }),
);

slow.test("a watch of all tenants keeps up while moves overlap, and has every change once", async () => {
  await using moving = await startMoving();
  const { kv, written } = moving;
  const after = written.slice(0, tenants).toSorted().at(-1)!;
  const stop = new AbortController();
  const follow = (options: { after?: string }) => {
    const seen = { versions: [] as string[], caughtUp: 0 };
    const ended = (async () => {
      for await (const change of kv.watch(all, { ...options, signal: stop.signal })) {
        if (change.kind === "put") seen.versions.push(change.entry.version);
        else seen.caughtUp++;
      }
    })().catch((error) => stop.signal.aborted || Promise.reject(error));
    return Object.assign(seen, { ended });
  };
  const [resumed, fresh] = [follow({ after }), follow({})];
  await until("both have caught up", () => resumed.caughtUp > 0 && fresh.caughtUp > 0, 15_000);
  await moving.movesContinue();
  const latest = written.at(-1)!;
  await until("a recent write has arrived", () => resumed.versions.includes(latest), 10_000);
  await moving.stop();
  const expected = written.slice(tenants).toSorted();
  await until(
    "all writes have arrived",
    () => [resumed, fresh].every(({ versions }) => versions.includes(expected.at(-1)!)),
    10_000,
  );
  expect(resumed.versions).toEqual(expected);
  expect(new Set(fresh.versions).size).toBe(fresh.versions.length);
  stop.abort();
  await Promise.all([resumed.ended, fresh.ended]);
});

slow.test("a reader that never finishes delays a move only once", async () => {
  await using cluster = await Cluster.start(topology, { delayMs: () => 40 });
  await cluster.settled();
  const [name] = cluster.names as [string];
  const node = cluster.node(name);
  await node.place(tenant(0), "iad");
  const request = new PauseRequest(cluster.at(name).context, [{ from: "", to: null }]);
  request.begin();
  const first = node.place(tenant(1), "sin");
  await cluster.sleep(1_000);
  const tookMs = await cluster.time(() => node.place(tenant(2), "sin"));
  await first;
  expect(tookMs).toBeWithin(pauseMsMax / 2, pauseMsMax + 3_000);
  request.end();
});
