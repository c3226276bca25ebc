/** etcd watches through elections and outages, on virtual time and through the JSON gateway. n4 has no replica. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../../../core/topology.ts";
import { progressMs } from "../../../../../edge/protocols/facades/etcd/watch.ts";
import { Cluster } from "../../../../harness/cluster.ts";
import { slow } from "../../../../harness/slow.ts";
import { until } from "../../../../harness/until.ts";

interface Result {
  readonly header: { readonly revision: string };
  readonly watch_id?: string;
  readonly created?: true;
  readonly events?: readonly { readonly kv: { value: string }; readonly prev_kv?: { value: string } }[];
}

const replicas = ["n1", "n2", "n3"];

function start(): Promise<Cluster> {
  const nodes = [...replicas, "n4"].map((name) => ({ name }));
  const groups = [{ name: "main", acceptors: replicas, learners: replicas, keys: [{ from: "" }] }];
  return Cluster.start(parseTopology({ nodes, groups }), {
    durability: "sync",
    options: (name) => ({ etcd: { host: "127.0.0.1", port: 2_370 + Number(name.slice(1)) } }),
  });
}

function post(cluster: Cluster, node: string, path: string, ...requests: object[]): Promise<Response> {
  const body = requests.map((request) => JSON.stringify(request)).join("");
  return fetch(`${cluster.node(node).etcdUrl}/v3/${path}`, { method: "POST", body });
}

/** Waits for a quorum first, so that the put is applied once. Returns its revision. */
async function put(cluster: Cluster, node: string, key: string, value: string): Promise<number> {
  await until("a quorum", async () => (await post(cluster, node, "kv/range", { key: btoa(key) })).ok);
  const response = await post(cluster, node, "kv/put", { key: btoa(key), value: btoa(value) });
  return Number((await response.json() as Result).header.revision);
}

class Watch {
  readonly results: Result[] = [];
  hasEnded = false;

  constructor(cluster: Cluster, node: string, ...requests: object[]) {
    void this.#read(post(cluster, node, "watch", ...requests)).catch(() => {}).then(() =>
      this.hasEnded = true
    );
  }

  /** `previous>value` for each event. */
  get events(): string[] {
    return this.results.flatMap(({ events = [] }) =>
      events.map(({ kv, prev_kv }) => `${atob(prev_kv?.value ?? "")}>${atob(kv.value)}`)
    );
  }

  /** The revisions of the reports of progress with this id. */
  progress(id: number): number[] {
    return this.results.filter(({ watch_id = "0", created, events }) =>
      watch_id === `${id}` && !created && !events
    )
      .map(({ header }) => Number(header.revision));
  }

  async #read(response: Promise<Response>): Promise<void> {
    let rest = "";
    for await (const chunk of (await response).body!) {
      const lines = (rest + new TextDecoder().decode(chunk)).split("\n");
      rest = lines.pop()!;
      this.results.push(...lines.flatMap((line) => JSON.parse(line).result ?? []));
    }
  }
}

slow.test("open watches, and those that are being created, wait through an outage", async () => {
  await using cluster = await start();
  const start_revision = await put(cluster, "n1", "k", "1");
  const request = { create_request: { key: btoa("k"), start_revision, prev_kv: true } };
  const watches = ["n1", "n4"].map((node) => new Watch(cluster, node, request));
  await until("the first event", () => watches.every(({ events }) => events.length === 1));
  await put(cluster, "n1", "k", "2");
  cluster.kill("n2", "n3");
  await cluster.sleep(3_000);
  const late = ["n1", "n4"].map((node) => new Watch(cluster, node, request, { progress_request: {} }));
  await cluster.sleep(25_000);
  await cluster.open("n2", "n3");
  await put(cluster, "n2", "k", "3");
  watches.push(...late);
  await until("all events", () => watches.every(({ events, hasEnded }) => hasEnded || events.length === 3));
  for (const { events, hasEnded } of watches) {
    expect([events, hasEnded]).toEqual([[">1", "1>2", "2>3"], false]);
  }
  await until("the progress responses", () => late.every((watch) => watch.progress(-1).length === 1));
});

test("at a node without the replica, a watch continues while each replica fails in turn", async () => {
  await using cluster = await start();
  await put(cluster, "n1", "k", "0");
  const watch = new Watch(cluster, "n4", { create_request: { key: btoa("k"), prev_kv: true } });
  await until("the watch is created", () => watch.results.length > 0);
  for (const [at, node] of replicas.entries()) {
    cluster.kill(node);
    await put(cluster, replicas[(at + 1) % 3]!, "k", `${at + 1}`);
    await until("the event", () => watch.events.length > at);
    await cluster.open(node);
  }
  expect(watch.events).toEqual(["0>1", "1>2", "2>3"]);
});

slow.test.each(["n1", "n4"])(
  "at %s, quiet watches are told of progress, but not without a quorum",
  async (node) => {
    await using cluster = await start();
    await put(cluster, "n1", "other", "");
    const requests = [["quiet", true], ["busy", true], ["quiet", false]] as const;
    const watch = new Watch(
      cluster,
      node,
      ...requests.map(([key, progress_notify]) => ({ create_request: { key: btoa(key), progress_notify } })),
    );
    const revisions: number[] = [];
    for (let at = 0; at < 6; at++) {
      revisions.push(await put(cluster, "n1", "busy", "x"));
      await cluster.sleep(0.3 * progressMs);
    }
    expect([0, 1, 2].map((id) => watch.progress(id).length)).toEqual([1, 0, 0]);
    expect(watch.progress(0)[0]).toBeGreaterThanOrEqual(revisions[3]!);
    expect(watch.progress(0)[0]).toBeLessThan(revisions[4]!);
    cluster.kill("n2", "n3");
    await cluster.sleep(3 * progressMs);
    expect([watch.progress(0).length, watch.hasEnded]).toEqual([1, false]);
  },
);
