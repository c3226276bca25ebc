/** A busy client sends its writes for several groups to a follower, and no call overtakes another on the same data. */
import { expect } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import type { ClientOptions } from "../../../edge/client.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { CarillonError } from "../../../core/errors.ts";
import { globalPlatform } from "../../../edge/requests/platform.ts";
import { problemReply } from "../../../edge/protocols/http/reply.ts";
import { type Send, sendBy } from "../../../edge/requests/send.ts";
import { Cluster } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";
import { slow } from "../../harness/slow.ts";
import { elapse } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { recordedClient } from "./shards.ts";

onVirtualTime();

const eu = ["eu1", "eu2", "eu3"];
const { clock } = globalPlatform;
const refusal = problemReply(new CarillonError("overloaded", "Cannot accept", { retryable: true }));

/** A client that stays at the node `home`, where eu1 coordinates. It has learnt the groups of its keys and logs. */
async function start(home = "eu1", nodes = eu, options: ClientOptions = {}) {
  const cluster = await Cluster.start(
    withMeta(parseTopology({
      nodes: [...eu.map((name) => ({ name, region: "eu" })), { name: "us1", region: "us" }],
      groups: [
        { name: "eu", acceptors: eu, learners: eu, keys: [{ from: "", to: "u" }] },
        { name: "us", acceptors: ["us1"], learners: ["us1"], keys: [{ from: "u" }] },
      ],
    })),
    { delayMs: (from, to) => from === 4 !== (to === 4) ? 20 : 0 },
  );
  await cluster.settled();
  /** What happens to the requests for data, by node. */
  const faults = new Map<string, number | "refuse">();
  /** The nodes that have got a call on the other region. */
  const crossed: string[] = [];
  const around = (send: Send): Send => async (url, outgoing) => {
    if (!url.includes("/v1/")) return await send(url, outgoing);
    const node = eu.find((name) => url.startsWith(`${cluster.url(name)}/`))!;
    const { body = "" } = outgoing;
    if (/us[/-]/.test(typeof body === "string" ? body : new TextDecoder().decode(body))) crossed.push(node);
    const fault = faults.get(node) ?? 0;
    await cluster.sleep(fault === "refuse" ? 200 : fault);
    if (fault !== "refuse") return await send(url, outgoing);
    return await sendBy(() => Promise.resolve(new Response(refusal.body as string, refusal)))(url, outgoing);
  };
  // The first node that is probed draws the greatest weight.
  let draws = 2 ** 31;
  const recorded = recordedClient(
    cluster,
    [home, ...nodes.filter((node) => node !== home)],
    options,
    around,
    {
      ...globalPlatform,
      entropy: () => draws = Math.ceil(draws / 2),
      clock: { ...clock, soon: (act) => void elapse(0, "the tick ends").then(act) },
    },
  );
  const { client, client: { kv } } = recorded;
  for (const group of ["eu", "us"]) await client.log(`${group}-log`).create({ group });
  await recorded.warm("eu/");
  const cross = (key: string, value = "txn") => client.txn().put(key, value).put(`us/${key}`, value).commit();
  /** Makes the calls beside enough others. */
  const busy = async <T>(calls: () => Promise<T>): Promise<T> => {
    const others = Array.from({ length: 40 }, (_, at) => kv.put(`a/${at}`, ""));
    const [result] = await Promise.all([calls(), ...others]);
    return result;
  };
  await client.append(["eu-log", "us-log"], ["first"]);
  await cross("eu/first");
  await busy(() => Promise.all([cross("eu/second"), cross("eu/third")]));
  crossed.length = 0;
  return {
    ...{ cluster, client, kv, faults, crossed, cross, busy, nodesOf: recorded.nodesOf },
    textOf: async (key: string) => (await kv.get(key))?.text(),
    async [Symbol.asyncDispose]() {
      await client.close();
      await cluster[Symbol.asyncDispose]();
    },
  };
}

for (const [home, follower] of [["eu1", "eu2"], ["eu2", "eu3"], ["eu3", "eu2"]] as const) {
  slow.test(`a busy client of ${home} sends its writes for several groups to ${follower}, and only those`, async () => {
    await using site = await start(home);
    const { client, crossed, cross, busy, nodesOf } = site;
    await busy(() => Promise.all([cross("eu/a"), cross("eu/b"), client.append(["eu-log", "us-log"], ["x"])]));
    expect(crossed).toEqual([follower]);
    expect(await nodesOf(() => cross("eu/alone"))).toEqual([home]);
    const others = () =>
      Promise.all([
        client.txn().put("eu/a", "").put("eu/b", "").commit(),
        client.txn().get("eu/c").get("us/c").commit(),
        client.txn().put("eu/d", "").put("us/d", "").multicast(["eu"], "").commit(),
      ]);
    expect(await nodesOf(() => busy(others))).toEqual([home]);
  });
}

for (
  const [when, nodes, options] of [["one URL", ["eu1"], { discover: true }], ["nearest: false", eu, {
    nearest: false,
  }]] as const
) {
  slow.test(`a client with ${when} stays at its node`, async () => {
    await using site = await start("eu1", [...nodes], options);
    expect(await site.nodesOf(() => site.busy(() => site.cross("eu/k")))).toEqual(["eu1"]);
  });
}

slow.test("a client that reads locally stays at its node", async () => {
  await using site = await start();
  await site.kv.get("eu/k", { consistency: "local" });
  expect(await site.nodesOf(() => site.busy(() => site.cross("eu/k")))).toEqual(["eu1"]);
});

slow.test("a write for several groups overtakes no earlier call on its keys, ranges or logs", async () => {
  await using site = await start();
  const { client, kv, faults, cross, busy, textOf } = site;
  faults.set("eu1", 300);
  const [, , read, , , , counted, , own, both] = await busy(() =>
    Promise.all([
      kv.put("us/eu/put", "put"),
      cross("eu/put"),
      kv.get("eu/get"),
      cross("eu/get"),
      kv.deleteRange({ prefix: "eu/deleted/" }),
      cross("eu/deleted/k"),
      kv.count({ start: "eu/counted/", end: "eu/counted/z" }),
      cross("eu/counted/k"),
      client.log("eu-log").append("own"),
      client.append(["us-log", "eu-log"], ["both"]),
    ])
  );
  expect(site.crossed).not.toContain("eu2");
  expect([await textOf("us/eu/put"), read, counted.count]).toEqual(["txn", null, 0]);
  expect(await textOf("eu/deleted/k")).toBe("txn");
  expect(both[1]!.first).toBe(own.next);
});

slow.test("a scan that waits for such a write holds up nothing, and later writes stay at the client's node", async () => {
  await using site = await start();
  const { cluster, kv, faults, cross, busy, nodesOf } = site;
  faults.set("eu2", 300);
  const [, , tookMs] = await busy(() =>
    Promise.all([cross("eu/a"), kv.scan({ prefix: "eu/" }), cluster.time(() => kv.put("eu/z", ""))])
  );
  expect(tookMs).toBeLessThan(100);
  expect(await nodesOf(() => busy(() => cross("eu/b")))).toEqual(["eu1"]);
});

slow.test("a message does not overtake one whose transaction waits for such a write", async () => {
  await using site = await start();
  const { client, cross, busy } = site;
  const [, first, second] = await busy(() =>
    Promise.all([
      cross("eu/k"),
      client.txn().put("eu/k", "").multicast(["eu"], "first").commit(),
      client.multicast(["eu"], "second"),
    ])
  );
  expect(first.position < second.position).toBe(true);
});

for (const fault of [300, "refuse"] as const) {
  const what = fault === "refuse" ? "that its follower refuses" : "at a slow follower";
  slow.test(`no later call on its data overtakes a write ${what}, and other calls do not wait`, async () => {
    await using site = await start();
    const { cluster, client, kv, faults, cross, busy, textOf } = site;
    faults.set("eu2", fault);
    await busy(async () => {
      const first = [cross("eu/put"), cross("eu/get"), cross("eu/range/k"), cross("eu/txn")];
      const both = client.append(["eu-log", "us-log"], ["both"]);
      const later = [
        kv.put("eu/put", "put"),
        kv.deleteRange({ prefix: "eu/range/" }),
        // These two follow a call that waits.
        kv.put("eu/range/other", "kept"),
        client.txn().put("eu/txn", "second").put("eu/next", "second").commit(),
        kv.put("eu/next", "third"),
      ];
      const [read, own] = [textOf("eu/get"), client.log("eu-log").append("own")];
      expect(await cluster.time(() => kv.count({ prefix: "eu/unrelated/" }))).toBeLessThan(100);
      await Promise.all([...first, ...later]);
      expect([await read, (await own).next]).toEqual(["txn", (await both)[0]!.next + 1]);
    });
    expect(site.crossed[0]).toBe("eu2");
    expect(
      await Promise.all(["put", "range/k", "range/other", "txn", "next"].map((key) => textOf(`eu/${key}`))),
    )
      .toEqual(["put", undefined, "kept", "second", "third"]);
  });
}

slow.test("a call that waits for a write at a follower keeps its timeout and its signal", async () => {
  await using site = await start();
  const { kv, faults, cross, busy, textOf } = site;
  faults.set("eu2", 2_000);
  const [, ...errors] = await busy(() => {
    const stop = new AbortController();
    const calls = Promise.all([
      cross("eu/k"),
      failure(kv.put("eu/k", "late", { timeoutMs: 500 })),
      failure(kv.put("eu/k", "cancelled", { signal: stop.signal })),
    ]);
    stop.abort();
    return calls;
  });
  expect(errors).toMatchObject([{ code: "overloaded", outcome: "none" }, {
    code: "cancelled",
    outcome: "none",
  }]);
  expect(await textOf("eu/k")).toBe("txn");
});

slow.test("a frozen follower holds up other calls for a second, and gets no further ones", async () => {
  await using site = await start();
  const { cluster, client, kv, cross, busy, nodesOf } = site;
  const resume = cluster.pause("eu2");
  let stuck;
  const tookMs = await busy(() => {
    stuck = client.txn().put("eu/k", "").put("us/k", "").commit({ idempotencyKey: "once" });
    return cluster.time(() => kv.get("eu/k"));
  });
  expect(tookMs).toBeWithin(1_000, 1_400);
  expect(await nodesOf(() => busy(() => cross("eu/later")))).toEqual(["eu1"]);
  resume();
  await stuck;
});

slow.test("when the follower dies, its writes keep their order", async () => {
  await using site = await start();
  const { cluster, client, kv, faults, crossed, busy, textOf } = site;
  faults.set("eu2", 100);
  const calls = busy(() =>
    Promise.all([
      client.txn().put("eu/k", "txn").put("us/k", "txn").commit({ idempotencyKey: "once" }),
      kv.put("eu/k", "put"),
    ])
  );
  await cluster.sleep(50);
  cluster.kill("eu2");
  await calls;
  expect([await textOf("eu/k"), await textOf("us/k"), crossed.splice(0)[0]]).toEqual(["put", "txn", "eu2"]);
});

slow.test("the writes after a follower's death go to the next", async () => {
  await using site = await start();
  const { cluster, client, crossed, cross, busy } = site;
  cluster.kill("eu2");
  await busy(() => client.txn().put("eu/k", "").put("us/k", "").commit({ idempotencyKey: "once" }));
  crossed.length = 0;
  await busy(() => cross("eu/later"));
  expect(crossed).toEqual(["eu3"]);
});
