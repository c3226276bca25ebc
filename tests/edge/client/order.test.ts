/** A client's writes keep their order, although it sends them to nodes whose clocks differ. */
import { expect, test } from "bun:test";
import { CarillonError } from "../../../core/errors.ts";
import { formatPosition, parsePosition } from "../../../core/position.ts";
import type { Send } from "../../../edge/requests/send.ts";
import type { Session } from "../../../mod.ts";
import type { Cluster } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";
import { reaching } from "../../harness/marks.ts";
import { slow } from "../../harness/slow.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { high, low, recordedClient, twoShards } from "./shards.ts";

onVirtualTime();

/** The clocks of `high` are ahead. */
async function skewed(ms: number): Promise<Cluster> {
  const cluster = await twoShards();
  await cluster.node("a1").log("early").create({ group: "low" });
  for (const node of high) cluster.machine(node).clock.step(ms);
  return cluster;
}

function later(position: string, ms: number): string {
  const parsed = parsePosition(position)!;
  return formatPosition({ ...parsed, major: parsed.major + ms * 1_000 });
}

async function put(session: Session, key: string): Promise<string> {
  const result = await session.kv.put(key, "");
  return result.ok ? result.version : "";
}

function putAt(cluster: Cluster, node: string, key: string, headers: Record<string, string>) {
  return fetch(`${cluster.url(node)}/v1/kv/${key}`, { method: "PUT", body: "", headers });
}

slow.test(
  "successive writes to two shards keep their order under clock skew",
  reaching(["order: a write waits for its client's position"], async () => {
    await using cluster = await skewed(10);
    await using recorded = recordedClient(cluster, cluster.names);
    const { client, warm } = recorded;
    await warm("a", "z");
    await client.log("early").append("");
    const seconds: Record<string, () => Promise<string>> = {
      put: () => put(client, "a"),
      batch: async () => (await Promise.all([put(client, "a"), put(client, "b")])).sort()[0]!,
      transaction: async () => (await client.txn().put("a", "").put("b", "").commit()).position,
      append: async () => (await client.log("early").append("")).position,
      session: () => put(client.session(), "a"),
    };
    const reversed: string[] = [];
    for (const [name, second] of Object.entries(seconds)) {
      for (let pair = 0; pair < 4; pair++) {
        const first = await put(client, "z");
        if (await second() < first) reversed.push(name);
        await cluster.sleep(37);
      }
    }
    expect(reversed).toEqual([]);
  }),
);

slow.test("a write follows what its client has read or watched, and needs nothing of the other group", async () => {
  await using cluster = await skewed(200);
  await using recorded = recordedClient(cluster, cluster.names);
  const { client, warm } = recorded;
  await warm("a", "z");
  await using watcher = recordedClient(cluster, ["b1", "a1"], { nearest: false });
  cluster.partition(high);
  const written = await put(cluster.node("b1"), "z");
  await client.kv.get("z");
  expect(await put(client, "a") > written).toBe(true);

  const watch = watcher.client.kv.watch({ key: "y" })[Symbol.asyncIterator]();
  await watch.next();
  const watched = await put(cluster.node("b1"), "y");
  while ((await watch.next()).value.kind !== "put");
  await watch.return?.();
  cluster.kill(...high);
  await watcher.client.kv.get("a");
  expect(await put(watcher.client, "a") > watched).toBe(true);
});

slow.test("a session keeps its order in another process: by HTTP, through a forward, and embedded", async () => {
  await using cluster = await skewed(200);
  cluster.partition(high);
  const seconds: Record<string, (token: string) => Promise<string>> = {
    http: async (token) =>
      (await putAt(cluster, "a1", "a", { "carillon-session": token })).headers.get("carillon-position")!,
    client: async (token) => put((await cluster.client("a2")).session(token), "a"),
    transaction: async (token) =>
      (await (await cluster.client("a2")).session(token).txn().put("a", "").commit()).position,
    embedded: (token) => put(cluster.node("a3").session(token), "a"),
  };
  for (const [name, second] of Object.entries(seconds)) {
    const token = await put(cluster.node("b1"), "z");
    expect([name, await second(token) > token]).toEqual([name, true]);
  }
});

slow.test("the position holds when the node forwards the write to a group whose clocks are behind", async () => {
  await using cluster = await skewed(200);
  // A position that only the clocks of `high` have reached.
  const position = later(await put(cluster.node("a1"), "a"), 150);
  const response = await putAt(cluster, "b1", "a", { "carillon-after": position });
  expect(response.headers.get("carillon-via")).toBe("b1");
  expect(response.headers.get("carillon-position")! > position).toBe(true);
});

slow.test("a node waits at most a second, and never takes over a client's timestamp", async () => {
  await using cluster = await twoShards();
  const began = await put(cluster.node("a1"), "a");
  const send = (ms: number) => putAt(cluster, "a1", "b", { "carillon-after": later(began, ms) });
  for (const ms of [1_500, 3_600_000]) {
    expect(await (await send(ms)).json()).toMatchObject({ code: "behind", outcome: "none", retryable: true });
  }
  const batch = await fetch(`${cluster.url("a1")}/v1/batch`, {
    method: "POST",
    headers: { "carillon-after": later(began, 1_500) },
    body: JSON.stringify({ calls: [{ put: "b", text: "" }, { get: "b" }] }),
  });
  const results = (await batch.text()).trim().split("\n").map((line) => JSON.parse(line));
  expect(results.sort((a, b) => a.index - b.index)).toMatchObject([
    { error: { code: "behind", outcome: "none" } },
    { entry: null },
  ]);
  expect(await put(cluster.node("a1"), "a") < later(began, 200)).toBe(true);
  expect(await cluster.time(async () => expect((await send(900)).status).toBe(201))).toBeGreaterThan(600);
  expect((await putAt(cluster, "a1", "b", { "carillon-after": "soon" })).status).toBe(400);
});

slow.test("a write that has no time to wait goes to a node that need not, with a known outcome", async () => {
  await using cluster = await twoShards();
  const began = await put(cluster.node("a1"), "a");
  // As if only a2 had seen a position of a clock that is ahead.
  const position = later(began, 800);
  const ahead = (send: Send): Send => (url, outgoing) =>
    send(url, {
      ...outgoing,
      headers: {
        ...outgoing.headers,
        "carillon-after": url.startsWith(cluster.url("a1")) ? position : began,
      },
    });
  await using recorded = recordedClient(cluster, ["a1", "a2"], { nearest: false }, ahead);
  const write = (key: string) => recorded.client.kv.put(key, "", { timeoutMs: 200 });
  for (const keys of [["a"], ["b", "c"]]) {
    expect(await recorded.nodesOf(() => Promise.all(keys.map(write)))).toEqual(["a1", "a2"]);
  }
  const embedded = cluster.node("a1").session(position).kv.put("a", "", { timeoutMs: 200 });
  expect(await failure(embedded)).toMatchObject({ code: "behind", outcome: "none" });
});

test("a write that waits defers only those that may be later writes of its client", async () => {
  await using cluster = await twoShards();
  const began = await put(cluster.node("a1"), "a");
  const order = cluster.at("a1").clientOrder;
  const follow = (ms: number) => order.follow(parsePosition(later(began, ms))!);
  const ended: string[] = [];
  const first = follow(500)!.then(() => ended.push("first"));
  expect(follow(0)).toBeUndefined();
  await Promise.all([first, follow(500)!.then(() => ended.push("second"))]);
  expect(ended).toEqual(["first", "second"]);
  expect(follow(500)).toBeUndefined();
});

slow.test("a position from the far future blocks neither a client nor a session", async () => {
  await using cluster = await twoShards();
  let aheadMs = 0;
  // As if the response came from the cluster that this one has replaced.
  const shifting = (send: Send): Send => async (url, outgoing) => {
    const answer = await send(url, outgoing);
    const header = (name: string) =>
      name === "carillon-position" ? later(answer.header(name)!, aheadMs) : answer.header(name);
    return { ...answer, header };
  };
  await using recorded = recordedClient(cluster, ["a1", "a2"], {}, shifting);
  const { client, sent } = recorded;
  for (const [ms, withinMs] of [[86_400_000, 100], [3_000, 4_000]] as const) {
    aheadMs = ms;
    await client.kv.get("a");
    aheadMs = 0;
    expect(await cluster.time(() => Promise.all([put(client, "a"), put(client, "b")]))).toBeLessThan(
      withinMs,
    );
  }
  const now = await put(client, "a");
  const from = sent.length;
  const session = client.session(later(now, 86_400_000));
  await session.kv.get("a");
  expect(await put(session, "a") < later(now, 1_000)).toBe(true);
  // The token of one session does not reach the client's other writes.
  await put(client, "a");
  expect(sent.slice(from).filter(({ headers }) => headers["carillon-after"]! > later(now, 1_000))).toEqual(
    [],
  );
});

slow.test("a client drops a far position that only nodes of 0.5.0 have refused", async () => {
  await using cluster = await twoShards();
  let aheadMs = 86_400_000;
  const shifting = (send: Send): Send => async (url, outgoing) => {
    const answer = await send(url, outgoing);
    const header = (name: string) =>
      name === "carillon-position" ? later(answer.header(name)!, aheadMs) : answer.header(name);
    return { ...answer, header };
  };
  for (const node of ["a1", "a2"]) {
    const order = cluster.at(node).clientOrder;
    const follow = order.follow.bind(order);
    order.follow = (...given) =>
      follow(...given)?.catch(({ message, facts: { foreign: _, ...facts } }: CarillonError) => {
        throw new CarillonError("behind", message, { retryable: true, retryAfterMs: 1_000, facts });
      });
  }
  await using recorded = recordedClient(cluster, ["a1", "a2"], {}, shifting);
  await recorded.client.kv.get("a");
  aheadMs = 0;
  expect(await cluster.time(() => put(recorded.client, "a"))).toBeLessThan(100);
});

slow.test("a region that has restarted while cut off drops no position of its cluster", async () => {
  const nodes = [...low, ...high].map((name) => ({ name, region: name[0]! }));
  await using cluster = await twoShards({ nodes }, { durability: "sync" });
  await using recorded = recordedClient(cluster, ["b1", "a1"], { nearest: false });
  await put(recorded.client, "z");
  const heal = cluster.partition(low);
  cluster.kill(...low);
  await cluster.sleep(80_000);
  await cluster.open(...low);
  await cluster.sleep(5_000);
  const token = await put(recorded.client, "z");
  expect(token > later(await put(cluster.node("a1"), "a"), 60_000)).toBe(true);

  const refusal = { code: "behind", outcome: "none", retryable: true };
  expect(await failure(put(cluster.node("a1").session(token), "a"))).toMatchObject(refusal);
  expect(await (await putAt(cluster, "a1", "a", { "carillon-session": token })).json()).toMatchObject(
    refusal,
  );
  await cluster.stop("b1");
  expect(await failure(put(recorded.client, "a"))).toMatchObject(refusal);
  heal();
  await cluster.sleep(5_000);
  expect(await put(cluster.node("a1").session(token), "a") > token).toBe(true);
  expect(await put(recorded.client, "a") > token).toBe(true);
});

slow.test("a position is foreign only once every group has been asked, and moves no clock", async () => {
  await using cluster = await twoShards();
  const began = await put(cluster.node("a1"), "a");
  const send = async () =>
    await (await putAt(cluster, "a1", "a", { "carillon-after": later(began, 3_600_000) })).json();
  const resumes = high.map((node) => cluster.pause(node));
  expect(await send()).toMatchObject({ code: "behind", foreign: false });
  for (const resume of resumes) resume();
  await cluster.sleep(3_000);
  expect(await send()).toMatchObject({ code: "behind", outcome: "none", foreign: true });
  expect(await put(cluster.node("a1"), "a") < later(began, 10_000)).toBe(true);
});

slow.test("a group's lead delays no write, and under the merge rr no position does", async () => {
  const groups = [
    { name: "low", acceptors: low, learners: low, keys: [{ from: "", to: "m" }] },
    { name: "high", acceptors: high, learners: high, keys: [{ from: "m" }], leadMs: 500 },
  ];
  {
    await using cluster = await twoShards({ groups });
    const after = await put(cluster.node("b1"), "z");
    const write = async () => {
      const response = await putAt(cluster, "a1", "a", { "carillon-after": after });
      expect(response.headers.get("carillon-position")! > after).toBe(true);
    };
    expect(await cluster.time(write)).toBeLessThan(100);
  }
  await using cluster = await twoShards({ merge: "rr" });
  expect((await putAt(cluster, "a1", "a", { "carillon-after": "0fffffffffffff000100" })).status).toBe(201);
});
