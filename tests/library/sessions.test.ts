/** Sessions. n1 alone votes in `eu` and n2 in `us`. n3 and n4 replicate both, 200 ms away. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../core/topology.ts";
import { withMeta } from "../../edge/cluster/document/document.ts";
import { open } from "../../mod.ts";
import { Cluster } from "../harness/cluster.ts";
import { failure } from "../harness/failure.ts";
import { slow } from "../harness/slow.ts";

async function start(): Promise<Cluster> {
  const learners = ["n1", "n2", "n3", "n4"];
  const topology = withMeta(parseTopology({
    nodes: learners.map((name) => ({ name })),
    groups: [
      { name: "eu", keys: [{ to: "m" }], acceptors: ["n1"], learners },
      { name: "us", keys: [{ from: "m" }], acceptors: ["n2"], learners },
    ],
  }));
  const delayMs = (from: number, to: number): number => from > 2 === to > 2 ? 1 : 200;
  const cluster = await Cluster.start(topology, { delayMs });
  await cluster.settled();
  await cluster.node(1).txn().put("a", "old").put("z", "old").commit();
  await cluster.sleep(1_000);
  return cluster;
}

const session = { consistency: "session" } as const;

slow.test("a client that fails over reads its own write, without passing a position", async () => {
  await using cluster = await start();
  await using client = await open([cluster.url(2), cluster.url(3)], { nearest: false });
  await client.kv.put("a", "new");
  cluster.kill(2);
  expect((await cluster.node(3).kv.get("a", { consistency: "local" }))?.text()).toBe("old");
  expect((await client.kv.get("a", session))?.text()).toBe("new");
});

slow.test("a token carries every kind of write to every kind of read elsewhere", async () => {
  await using cluster = await start();
  await cluster.node(1).log("audit").create({ group: "eu" });
  for (const far of [cluster.node(3), await cluster.client(3)]) {
    const user = (await cluster.client(1)).session();
    const there = () => far.session(user.sessionToken());
    await user.kv.put("b", "1");
    expect((await there().kv.get("b"))?.text()).toBe("1");
    await user.kv.delete("b");
    expect(await there().kv.getMany(["b", "c"])).toEqual([null, null]);
    await user.txn().put("b", "2").put("y", "2").commit();
    expect((await there().kv.scan()).entries.map(({ key }) => key)).toEqual(["a", "b", "y", "z"]);
    await user.transact((tx) => tx.delete("b"));
    expect((await there().kv.count({ end: "m" })).count).toBe(1);
    await user.kv.deleteRange({ start: "y", end: "z" });
    expect((await Array.fromAsync(there().kv.list({ limit: 1 }))).map(({ key }) => key)).toEqual(["a", "z"]);
    const [appended] = await user.append(["audit"], ["one"]);
    expect((await there().log("audit").read()).tail).toBe(appended!.next);
    const name = `new-${appended!.next}`;
    await user.log(name).create({ group: "eu" });
    expect((await there().log(name).info()).name).toBe(name);
  }
});

slow.test("a session does not go back behind a deletion that it has read", async () => {
  await using cluster = await start();
  const user = cluster.node(1).session();
  await cluster.node(1).kv.delete("a");
  expect(await user.kv.get("a")).toBeNull();
  expect(await cluster.node(3).session(user.sessionToken()).kv.get("a")).toBeNull();
});

slow.test("linearizable reads of several keys are part of the session", async () => {
  await using cluster = await start();
  const current = { consistency: "linearizable" } as const;
  for (const handle of [await cluster.client(1), cluster.node(1).session()]) {
    for (
      const read of [
        async () => (await handle.kv.getMany(["a"], current))[0],
        async () => (await Array.fromAsync(handle.kv.list({ ...current, prefix: "a" })))[0] ?? null,
      ]
    ) {
      await cluster.node(1).kv.put("a", "old");
      await cluster.sleep(1_000);
      await cluster.node(1).kv.delete("a");
      expect(await read()).toBeNull();
      expect(await cluster.node(3).session(handle.sessionToken()).kv.get("a")).toBeNull();
    }
  }
});

slow.test("a session sees its transaction while that is still parked at the replica", async () => {
  await using cluster = await start();
  const user = cluster.node(3).session();
  for (const text of ["1", "2", "3"]) {
    await user.txn().put("a", text).put("z", text).commit();
    for (const node of [3, 1]) {
      expect((await cluster.node(node).session(user.sessionToken()).kv.get("a"))?.text()).toBe(text);
    }
  }
});

slow.test("a read is local once the replica has the session, and other sessions do not hold it up", async () => {
  await using cluster = await start();
  const [far, user] = [cluster.node(3), cluster.node(1).session()];
  await user.kv.put("a", "new");
  const resumed = far.session(user.sessionToken());
  await resumed.kv.getMany(["a", "z"]);
  cluster.partition([3]);
  await cluster.sleep(3_000);
  expect(await cluster.time(() => resumed.kv.getMany(["a", "z"]))).toBe(0);
  await user.kv.put("a", "newer");
  expect(await cluster.time(() => Promise.all([resumed.kv.get("a"), far.session().kv.get("a")]))).toBe(0);
  expect((await failure(far.session(user.sessionToken()).kv.get("a"))).code).toBe("no-quorum");
  expect((await failure(resumed.kv.get("a", { consistency: "linearizable" }))).code).toBe("no-quorum");
  expect((await failure(resumed.kv.get("a", { maxStalenessMs: 1_000 }))).code).toBe("no-quorum");
});

slow.test("a read does not wait for the group of the position, which is down and had a fast clock", async () => {
  await using cluster = await start();
  cluster.machine(2).clock.step(800);
  const user = cluster.node(2).session();
  cluster.isolate([2]);
  await user.kv.put("z", "new");
  cluster.kill(2);
  const { kv } = cluster.node(1).session(user.sessionToken());
  expect(await cluster.time(() => Promise.all([kv.get("a"), kv.scan({ end: "m" })]))).toBe(0);
});

slow.test("a forged token costs a quorum read, and moves no clock", async () => {
  await using cluster = await start();
  const forged = "0fffffffffffff000100";
  for (const node of [cluster.node(3), await cluster.client(3)]) {
    const { kv } = node.session(forged);
    expect(await cluster.time(() => kv.get("a"))).toBeLessThan(410);
    expect(await cluster.time(() => kv.scan())).toBeLessThan(1_000);
    expect((await kv.add("b/", "1")).version < "01").toBe(true);
    expect(() => node.session("cookie")).toThrow("as a position");
  }
});

slow.test("plain HTTP keeps a session by sending back one header", async () => {
  await using cluster = await start();
  let token = "new";
  const send = async (node: number, key: string, init: RequestInit = {}): Promise<string> => {
    const headers = { "carillon-session": token };
    const response = await fetch(`${cluster.url(node)}/v1/kv/${key}`, { ...init, headers });
    token = response.headers.get("carillon-session")!;
    return response.ok ? await response.text() : String(response.status);
  };
  expect(await cluster.time(() => send(3, "a"))).toBeLessThan(10);
  await send(1, "a", { method: "PUT", body: "new" });
  const written = token;
  // The last command of this group is older than the session.
  expect([await send(2, "z"), token]).toEqual(["old", written]);
  expect(await send(3, "a")).toBe("new");
  await send(1, "a", { method: "DELETE" });
  expect(await send(4, "a?consistency=session")).toBe("404");
  token = "cookie";
  expect(await send(1, "z")).toBe("400");
});

slow.test("an embedded node's own session includes that it has found a key absent", async () => {
  await using cluster = await start();
  const node = cluster.node(2);
  const { kv } = node;
  for (
    const read of [() => kv.get("a"), () => kv.getMany(["a"]), () => Array.fromAsync(kv.list({ end: "b" }))]
  ) {
    await cluster.node(1).kv.put("a", "old");
    await cluster.sleep(1_000);
    await cluster.node(1).kv.delete("a");
    await read();
    expect(await cluster.node(3).session(node.sessionToken()).kv.get("a")).toBeNull();
  }
});

slow.test("a strict read sees an acknowledged write, whatever else would let it be stale", async () => {
  await using cluster = await start();
  const [near, far] = [cluster.node(1), cluster.node(3)];
  await near.log("audit").create({ group: "eu" });
  await cluster.sleep(300);
  const { position: old } = await far.kv.read("a");
  const users = [far.session(), far.session(old), (await cluster.client(3)).session(old)];
  await near.txn().put("b", "1").append("audit", "1").commit();
  const weak = [{}, session, { ...session, after: old }, { consistency: "local" }, {
    maxStalenessMs: 60_000,
  }] as const;
  const byLibrary = users.flatMap((user) =>
    weak.map((one) => ({ ...one, strict: true })).flatMap((options) => [
      user.kv.get("b", options).then((entry) => entry !== null),
      user.kv.scan(options).then(({ entries }) => entries.length === 3),
      user.kv.count({ prefix: "b", ...options }).then(({ count }) => count === 1),
      user.log("audit").read(options).then(({ tail }) => tail === 1),
    ])
  );
  const headers = { "carillon-strict": "true", "carillon-session": old };
  const expected = {
    "kv/b?": /^1$/,
    "kv?prefix=b&": /"b"/,
    "count?prefix=b&": /"count":1/,
    "logs/audit?": /"next":1/,
  };
  const byHttp = Object.entries(expected).flatMap(([path, pattern]) =>
    ["consistency=session", "consistency=local", "max-staleness=1m"].map(async (query) => {
      const text = await (await fetch(`${cluster.url(3)}/v1/${path}${query}`, { headers })).text();
      return pattern.test(text) || text;
    })
  );
  const results = await Promise.all([...byLibrary, ...byHttp]);
  expect(results).toEqual(results.map(() => true));
});

test("a session's token does not override a later position of the read", async () => {
  await using cluster = await start();
  const client = await cluster.client(3);
  const { position: old } = await client.kv.read("a");
  const { position: after } = await cluster.node(1).kv.delete("a");
  const headers = { "carillon-session": old, "carillon-position": after };
  expect(
    await Promise.all([
      client.kv.get("a", { session: old, after }),
      fetch(`${cluster.url(3)}/v1/kv/a`, { headers }).then(({ status }) => status),
    ]),
  ).toEqual([null, 404]);
});
