/** What an adapter other than HTTP gets from a `Service`: routing, admission and revocation. */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { runtime } from "#runtime";
import { Admission } from "../../../edge/access/admission.ts";
import type { Service } from "../../../edge/access/service.ts";
import type { Session } from "../../../edge/access/session.ts";
import { Tokens } from "../../../edge/access/tokens.ts";
import { PeerNetwork } from "../../harness/peer_network.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { startNodes, type TestCluster, type TestNode } from "../protocols/http/nodes.ts";

onVirtualTime();

function serviceAt({ access }: TestNode, token: string | null = null): Service {
  return (access.authenticate({ token, tokenField: "token" }) as Session).service;
}

async function first<T>(stream: AsyncIterable<T>, matches: (item: T) => boolean = () => true): Promise<T> {
  for await (const item of stream) if (matches(item)) return item;
  throw new Error("The stream has ended");
}

describe("routing", () => {
  // n1 replicates everything, n2 only the first group (with the catalog), and n3 only the second.
  const nodes = ["n1", "n2", "n3"].map((name) => ({ name, http: `http://${name}` }));
  const groups = [
    { name: "eu", acceptors: ["n1"], learners: ["n1", "n2"], keys: [{ to: "m" }] },
    { name: "us", acceptors: ["n1"], learners: ["n1", "n3"], keys: [{ from: "m" }] },
  ];
  let cluster: TestCluster;
  const at = (index: number, token = "root"): Service => serviceAt(cluster.nodes[index - 1]!, token);
  const peers = new PeerNetwork();
  const sent = peers.requests;
  beforeAll(async () => {
    cluster = await startNodes({ nodes, groups }, (name) => ({
      tokens: new Tokens(["root", "local"]),
      policy: { allows: ({ token }) => token === "root" || name === "n3" },
    }), { peers });
    await at(1).log("near").create({ group: "eu" });
    await at(1).log("far").create({ group: "us" });
  });
  afterAll(() => cluster[Symbol.asyncDispose]());

  test("keys are served by a node that has them, and only those leave the node", async () => {
    const { kv } = at(3);
    sent.length = 0;
    await kv.put("zoe", "here");
    await kv.put("ada", "there");
    expect(sent).toEqual(["3>1 method"]);
    expect((await kv.get("ada"))!.text()).toBe("there");
    expect((await kv.scan()).entries.map(({ key }) => key)).toEqual(["ada", "zoe"]);
    expect(await first(kv.watch({ key: "ada" }))).toMatchObject({ kind: "put" });
    expect((await kv.increment("count", 2)).value).toBe(2);
    await (await kv.lock("a")).release();
  });

  test("logs, queues, messages, commands and backups are served by a node that has them", async () => {
    const service = at(3);
    const log = service.log("near");
    await log.append("job");
    expect((await log.read()).records.map((record) => record.text())).toEqual(["job"]);
    expect((await service.logs()).map(({ name }) => name)).toEqual(["far", "near"]);
    for await (const job of log.consume("worker")) {
      await job.done();
      break;
    }
    expect(await log.consumer("worker").info()).toMatchObject({ done: 1 });
    const { position } = await service.multicast(["eu"], "hello");
    expect(await first(service.deliveries(["eu"], { after: "start" }))).toMatchObject({ position });
    const commands = service.commands(["eu"], { after: "start" });
    expect(await first(commands, (event) => "position" in event && event.position === position))
      .toMatchObject({ group: "eu" });
    const backup = await service.backup();
    expect([backup.position >= position, backup.isPartial]).toEqual([true, false]);
    expect(Buffer.concat(await Array.fromAsync(backup.chunks())).includes("near")).toBe(true);
    expect((await service.status()).node).toBe("n3");
  });

  test("a transaction of one group is sent to a replica, by its keys and by the groups of its logs", async () => {
    const hopsOf = async (index: number, key: string, log: string): Promise<string[]> => {
      sent.length = 0;
      expect(await at(index).txn().put(key, "x").append(log, "x").commit()).toMatchObject({ ok: true });
      return sent.filter((request) => request.endsWith(" txn"));
    };
    expect(await hopsOf(2, "a", "near")).toEqual([]);
    expect(await hopsOf(2, "z", "far")).toEqual(["2>1 txn"]);
    expect(await hopsOf(3, "a", "near")).toEqual(["3>1 txn"]);
    expect(await hopsOf(3, "z", "far")).toEqual([]);
    // Each group orders its own part.
    expect([await hopsOf(2, "a", "far"), await hopsOf(2, "z", "near")]).toEqual([[], []]);
    await expect(at(2).txn().append("none", "x").commit()).rejects.toMatchObject({ code: "not-found" });
    const init = {
      method: "POST",
      headers: { authorization: "Bearer root" },
      body: '{"ops":[{"append":"far","text":"x"}]}',
    };
    const { status, headers } = await cluster.nodes[1]!.request("/v1/txn", init);
    expect([status, headers.get("carillon-served-by"), headers.get("carillon-via")]).toEqual([
      200,
      "n1",
      "n2",
    ]);
  });

  test("only the node that is called authorizes the caller", async () => {
    expect(await at(3, "local").kv.put("ada", "x")).toMatchObject({ ok: true });
    sent.length = 0;
    await expect(at(2, "local").kv.put("zoe", "x")).rejects.toMatchObject({ code: "forbidden" });
    expect(sent).toEqual([]);
  });
});

test("each call is admitted, except those that monitor the node", async () => {
  const admission = new Admission(runtime.clock, { requestsMax: 1, watchesMax: 1 });
  let isDraining = false;
  await using cluster = await startNodes(
    { nodes: [{ name: "n1" }] },
    () => ({ admission, draining: () => isDraining }),
  );
  const service = serviceAt(cluster.nodes[0]!);
  const { kv } = service;
  const calls = await Promise.allSettled([kv.put("a", "1"), kv.put("b", "2"), service.status()]);
  expect(calls).toMatchObject([{ status: "fulfilled" }, { reason: { code: "overloaded" } }, {
    status: "fulfilled",
  }]);
  const watch = kv.watch({})[Symbol.asyncIterator]();
  expect(() => kv.watch({})).toThrow("limit of 1 watches");
  expect(admission.stats()).toMatchObject({ requests: 0, streams: 1 });
  await watch.return!();
  isDraining = true;
  await expect(kv.delete("a")).rejects.toMatchObject({ code: "draining", outcome: "none" });
  expect((await kv.get("a"))!.text()).toBe("1");
  expect(admission.stats()).toMatchObject({ requests: 0, streams: 0 });
});

test("removing a token ends its streams, and refuses its later calls", async () => {
  const [tokens, admission] = [new Tokens(["old", "new"]), new Admission(runtime.clock)];
  await using cluster = await startNodes({ nodes: [{ name: "n1" }] }, () => ({ tokens, admission }));
  const node = cluster.nodes[0]!;
  const { kv } = serviceAt(node, "old");
  const watch = kv.watch({})[Symbol.asyncIterator]();
  expect((await watch.next()).value).toMatchObject({ kind: "caught-up" });
  const next = watch.next();
  tokens.change(["new"]);
  await expect(next).rejects.toMatchObject({ code: "unauthenticated" });
  await expect(kv.get("a")).rejects.toMatchObject({ code: "unauthenticated" });
  expect(() => serviceAt(node, "old")).toThrow("the token is not one of this node's");
  expect([admission.stats().streams, node.streams()]).toEqual([0, 0]);
});
