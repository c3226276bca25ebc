/** Reads of several groups, and calls through one node, while positions disagree with real time. On the virtual clock. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../core/topology.ts";
import { withMeta } from "../../edge/cluster/document/document.ts";
import { readKey, snapshot } from "../../edge/protocols/facades/deno/read.ts";
import { keyValueOf } from "../../edge/protocols/facades/etcd/layout.ts";
import { TxnRequest } from "../../edge/protocols/facades/etcd/messages.ts";
import { transact as etcdTxn } from "../../edge/protocols/facades/etcd/txn.ts";
import { decode, encode } from "../../edge/protocols/facades/protobuf.ts";
import { readFrame, readStamp, stampFrame } from "../../edge/network/forwarding/frames.ts";
import type { Entry } from "../../services/api.ts";
import { formatCursor } from "../../services/kv/cursor.ts";
import { headerBytes, kvService, stamp } from "../../services/machines/command.ts";
import { encodeReadLock } from "../../services/machines/kv/command.ts";
import { freesSpace } from "../../services/summary.ts";
import type { Services } from "../../services/services.ts";
import { arbiters, withArbiters } from "../harness/arbiter.ts";
import { Cluster } from "../harness/cluster.ts";
import { sample } from "../harness/exhaustive.ts";
import { slow } from "../harness/slow.ts";

const roundTripMs = 40;
const ab = { end: "c" };

/** n1, n2 and n3 order the keys that begin with a, b and c. `farMs`: the delay of messages to n3. */
async function inRegions(
  replicas: "home" | "all",
  act: (cluster: Cluster) => Promise<void>,
  { farMs = roundTripMs / 2, isSplit = false, hasEtcd = false, complete = withMeta } = {},
): Promise<void> {
  const names = ["n1", "n2", "n3"];
  const topology = complete(parseTopology({
    nodes: names.map((name) => ({ name })),
    groups: [
      isSplit ? [{ to: "a-u" }, { from: "a-u", to: "b" }] : [{ to: "b" }, ...hasEtcd ? [{ from: "e" }] : []],
      [{ from: "b", to: "c" }],
      [{ from: "c", ...hasEtcd && { to: "e" } }],
    ].map((keys, index) => ({
      name: "abc"[index]!,
      acceptors: [names[index]!],
      learners: replicas === "all" ? names : [names[index]!],
      keys,
    })),
  }));
  const delayMs = (_from: number, to: number): number => to === 3 ? farMs : roundTripMs / 2;
  await using cluster = await Cluster.start(topology, { delayMs });
  await cluster.sleep(4_000);
  await cluster.at(3).txn().put("a", "0").put("b", "0").commit();
  for (const node of cluster.ids) await cluster.at(node).kv.scan();
  await act(cluster);
}

function setAhead(cluster: Cluster, node: number, ms: number): void {
  const { multiGroup } = cluster.running(node).orderer;
  multiGroup.observe(multiGroup.clock().stamp + ms * 1_000);
}

/** Repeats `write` until the returned function is called, which resolves to its longest duration. */
function repeat(cluster: Cluster, write: (count: number) => Promise<unknown>): () => Promise<number> {
  let [isOver, longestMs] = [false, 0];
  const done = (async () => {
    for (let count = 1; !isOver; count++) {
      longestMs = Math.max(longestMs, await cluster.time(() => write(count)));
      await cluster.sleep(10);
    }
    return longestMs;
  })();
  return () => {
    isOver = true;
    return done;
  };
}

function writeBoth(cluster: Cluster): () => Promise<number> {
  return repeat(cluster, async (count) => {
    await cluster.at(2).kv.put("b", `${count}`);
    await cluster.at(1).kv.put("a", `${count}`);
  });
}

function lead([a, b]: readonly Entry[]): number {
  return Number(b!.text()) - Number(a!.text());
}

/** Each returns by how many writes group b is ahead of group a. */
const reads: Record<string, (services: Services) => Promise<number>> = {
  "scan": async ({ kv }) => lead((await kv.scan(ab)).entries),
  "reverse scan with a limit": async ({ kv }) =>
    lead((await kv.scan({ reverse: true, limit: 2 })).entries.toReversed()),
  "Deno snapshot": async (services) => {
    const both = ["a", "b"].map((key) => readKey(services.kv, new TextEncoder().encode(key)));
    return lead((await snapshot(services, both)).flatMap(({ entries }) => entries));
  },
};

for (const replicas of sample(1, ["home", "all"] as const)) {
  for (const [name, read] of Object.entries(reads)) {
    slow.test(`a ${name} shows no write without one that had completed at another node (${replicas})`, () =>
      inRegions(replicas, async (cluster) => {
        const stop = writeBoth(cluster);
        for (const node of cluster.ids) {
          setAhead(cluster, 2, 200);
          expect(await read(cluster.at(node))).toBeOneOf([0, 1]);
        }
        await stop();
      }));
  }

  slow.test(`a count is one that the range has had (${replicas})`, () =>
    inRegions(replicas, async (cluster) => {
      await Promise.all(Array.from({ length: 200 }, (_, index) => cluster.at(1).kv.put(`a${index + 1}`, "")));
      const stop = repeat(cluster, async (count) => {
        await cluster.at(2).kv.put(`b${count}`, "");
        await cluster.at(1).kv.delete(`a${count}`);
      });
      for (const node of cluster.ids) {
        setAhead(cluster, 2, 200);
        expect((await cluster.at(node).kv.count(ab)).count).toBeOneOf([202, 203]);
      }
      await stop();
    }));

  slow.test(`a scan delays writers only if it shows several groups that are being written (${replicas})`, () =>
    inRegions(replicas, async (cluster) => {
      // Half a round trip is rounded down, whatever the resolution of the timers adds to it.
      const roundTrips = async (options = {}): Promise<number> =>
        Math.round(
          await cluster.time(() => cluster.at(1).kv.scan({ ...ab, ...options })) / roundTripMs - 0.01,
        );
      const quiet = await roundTrips();
      const one = repeat(cluster, () => cluster.at(1).kv.put("a", "1"));
      const oneWritten = await roundTrips();
      const other = repeat(cluster, () => cluster.at(2).kv.put("b", "1"));
      const session = await roundTrips({ consistency: "session" });
      await roundTrips({ limit: 1 });
      expect(Math.max(await one(), await other())).toBeLessThan(1);
      const both = writeBoth(cluster);
      const bothWritten = await roundTrips();
      const repeated = await roundTrips();
      // To the microsecond: a write that meets the lock as it is taken waits for the whole round trip.
      expect(await both()).toBeLessThan(roundTripMs + 0.001);
      await cluster.sleep(2_000);
      const again = repeat(cluster, () => cluster.at(1).kv.put("a", "1"));
      await roundTrips();
      expect(await again()).toBeLessThan(1);
      // The table in docs/reference/http.md.
      const documented = replicas === "home" ? [2, 3, 6, 6, 3] : [1, 2, 2, 5, 3];
      [session, quiet, oneWritten, bothWritten, repeated].forEach((trips, index) =>
        expect(trips).toBeLessThanOrEqual(documented[index]!)
      );
    }));

  slow.test(`the read locks of concurrent scans do not queue up (${replicas})`, () =>
    inRegions(replicas, async (cluster) => {
      const calls = Array.from({ length: 100 }, async (_, index) => {
        await cluster.sleep(5 * index);
        const write = () => Promise.all([cluster.at(1).kv.put("a", "1"), cluster.at(2).kv.put("b", "1")]);
        return (await Promise.all([cluster.time(write), cluster.at(3).kv.scan(ab)]))[0];
      });
      expect(Math.max(...await Promise.all(calls))).toBeLessThan(5 * roundTripMs);
    }));

  slow.test(`a region that is lost during a scan does not block the writes of another (${replicas})`, () =>
    inRegions(replicas, async (cluster) => {
      const stop = writeBoth(cluster);
      const scan = cluster.at(3).kv.scan({ ...ab, timeoutMs: 20_000 }).catch((error) => error);
      await whenLocked(cluster);
      cluster.isolate([2]);
      await cluster.sleep(2_000);
      expect(await cluster.time(() => cluster.at(1).kv.put("a-later", ""))).toBeLessThan(1);
      expect(await stop()).toBeWithin(500, 1_250);
      expect(await scan).toMatchObject({ outcome: "none", retryable: true });
    }));
}

/** Resolves when n1 has received the next multi-group command. */
async function whenLocked(cluster: Cluster): Promise<void> {
  for await (const { kind } of cluster.at(1).commands(["a"])) if (kind === "txn") return;
}

slow.test("a scan does not rely on a read lock that a group has given up", () =>
  inRegions("home", async (cluster) => {
    const stop = writeBoth(cluster);
    // Both groups grant the lock, but neither learns that the other has. The reader's votes are late.
    const scan = cluster.at(3).kv.scan(ab);
    await whenLocked(cluster);
    const heal = cluster.isolate([1]);
    await cluster.sleep(1_200);
    await stop();
    heal();
    expect((await scan).entries[0]!.version).toBe((await cluster.at(1).kv.get("a"))!.version);
  }));

slow.test("a read lock behind a blocked transaction does not block the rest of its range", () =>
  inRegions("home", async (cluster) => {
    const stop = writeBoth(cluster);
    await cluster.at(1).txn().put("a-held", "").put("c", "").commit();
    const scan = cluster.at(1).kv.scan(ab).catch((error) => error);
    // The transaction is sent while the scan checks its first attempt.
    await cluster.sleep(2.5 * roundTripMs);
    cluster.isolate([3, ...arbiters]);
    cluster.at(1).txn().put("a-held", "").put("c", "").commit().catch(() => {});
    await cluster.sleep(3_000);
    expect(await stop()).toBeWithin(500, 1_250);
    expect(await scan).toMatchObject({ code: "no-quorum", outcome: "none" });
  }, { complete: withArbiters }));

/** Lets n1's clock jump past the timestamp that it has just proposed. */
async function orderEarly(cluster: Cluster): Promise<void> {
  const ordered = whenLocked(cluster);
  await cluster.sleep(1);
  setAhead(cluster, 1, 500);
  await Promise.all([cluster.at(1).kv.put("0", ""), ordered]);
}

const inA = { prefix: "a-" };
const shown = ({ entries }: { readonly entries: readonly Entry[] }): number =>
  entries.filter(({ key }) => key === "a-txn" || key === "a-write").length;

/** Each returns how many of the keys a-txn and a-write it shows. */
const ofTwo: Record<string, (services: Services) => Promise<number>> = {
  "scan of one group": async ({ kv }) => shown(await kv.scan(inA)),
  "scan of two groups": async ({ kv }) => shown(await kv.scan(ab)),
  "page that ends in its first group": async ({ kv }) =>
    shown(await kv.scan({ ...ab, start: "a-", limit: 3 })),
  "page after a cursor": async ({ kv }) =>
    shown(await kv.scan({ ...ab, limit: 3, cursor: formatCursor(false, "a") })),
  "count": async ({ kv }) => (await kv.count(inA)).count - 3,
  "Deno snapshot": async (services) => {
    const all = ["a-next", "a-txn", "a-write"].map((key) =>
      readKey(services.kv, new TextEncoder().encode(key))
    );
    return shown({ entries: (await snapshot(services, all)).flatMap(({ entries }) => entries) });
  },
};

/** Reads while a write overtakes a parked transaction. `a`: the prefix of their keys, in group a. */
async function overtake(cluster: Cluster, a: string, read: (node: number) => Promise<number>) {
  const { kv } = cluster.at(1);
  await cluster.at(1).txn().put(`${a}next`, "").put(`${a}y`, "").put(`${a}z`, "").put("c", "").commit();
  for (const node of [1, 2]) {
    await Promise.all([kv.delete(`${a}txn`), kv.delete(`${a}write`), cluster.at(3).kv.delete("c")]);
    await cluster.sleep(2_000);
    await cluster.at(1).txn().put(`${a}next`, "").put("c-next", "").commit();
    // Group a orders both transactions before they have reached group c.
    const first = cluster.at(1).txn().put(`${a}txn`, "").put("c", "").commit();
    await orderEarly(cluster);
    const reading = read(node);
    await cluster.sleep(2 * roundTripMs);
    const next = cluster.at(1).txn().put(`${a}txn`, "").put("c-next", "").commit();
    await orderEarly(cluster);
    await kv.put(`${a}write`, "");
    expect(await cluster.at(3).kv.get("c")).toBeNull();
    expect(await reading).toBe(2);
    await Promise.all([first, next]);
  }
}

for (const [name, read] of Object.entries(ofTwo)) {
  slow.test(`a ${name} shows no transaction without a write that has overtaken it`, () =>
    inRegions("home", (cluster) => overtake(cluster, "a-", (node) => read(cluster.at(node))), {
      farMs: 300,
    }));
}

slow.test("an etcd Txn shows no transaction without a write that has overtaken it", () =>
  inRegions("home", (cluster) =>
    overtake(cluster, "etcd/keys/", async (self) => {
      const service = cluster.at(self);
      const revisions = { keyValueOf: (entry: Entry) => keyValueOf(entry, null) };
      const facade = { own: { service }, header: () => ({}), revisions };
      const call = {
        facade,
        headerAt: facade.header,
        kv: service.kv,
        authorize: () => {},
        options: () => ({}),
      };
      const success = ["write", "txn"].map((key) => ({
        request_range: { key: new TextEncoder().encode(key) },
      }));
      const request = decode(TxnRequest, encode(TxnRequest, { success }));
      const { responses } = await etcdTxn(call as never, request);
      return responses.flatMap((one) => one.response_range!.kvs).length;
    }), { farMs: 300, hasEtcd: true }));

test("two partitions of one group are read at one position", () =>
  inRegions("home", async (cluster) => {
    const txn = cluster.at(1).txn().put("a-z", "").put("c", "").commit();
    await whenLocked(cluster);
    const scan = cluster.at(1).kv.scan(inA);
    await cluster.sleep(1);
    await cluster.at(1).txn().put("a-txn", "").put("a-write", "").commit();
    expect(shown(await scan)).toBeOneOf([0, 2]);
    await txn;
  }, { isSplit: true }));

/** Overlapping transactions of groups a and c, so that one is always parked. */
async function transact(cluster: Cluster): Promise<() => Promise<unknown>> {
  const stop = repeat(cluster, (n) => {
    cluster.at(1).txn().put(`a-${n % 16}`, "").put(`c${n % 16}`, "").commit().catch(() => {});
    return Promise.resolve();
  });
  await cluster.sleep(200);
  return stop;
}

for (const replicas of sample(1, ["home", "all"] as const)) {
  slow.test(`steady transactions neither starve the reads of their range, nor slow others (${replicas})`, () =>
    inRegions(replicas, async (cluster) => {
      const stop = await transact(cluster);
      const writer = repeat(cluster, () => cluster.at(1).kv.put("a-write", ""));
      for (const read of [() => cluster.at(1).kv.scan(inA), () => cluster.at(2).kv.count(inA)]) {
        expect(await cluster.time(read)).toBeLessThan(10 * roundTripMs);
      }
      expect(await cluster.time(() => cluster.at(1).kv.scan({ prefix: "a-w" }))).toBeLessThan(1);
      expect(await cluster.time(() => cluster.at(2).kv.count({ prefix: "a-w" }))).toBeLessThan(
        roundTripMs + 1,
      );
      expect(await writer()).toBeWithin(1, 2 * roundTripMs);
      await stop();
    }));

  slow.test(`a contended scan completes while disks are full (${replicas})`, () =>
    inRegions(replicas, async (cluster) => {
      const stop = writeBoth(cluster);
      for (const node of cluster.ids) await cluster.at(node).kv.scan({ end: "c" });
      await stop();
      for (const node of cluster.ids) cluster.running(node).disks.setFull(true);
      expect(await cluster.at(1).kv.put("a", "").catch((error) => error)).toMatchObject({
        code: "disk-full",
      });
      // The nodes remember the contention.
      for (const node of cluster.ids) {
        expect((await Promise.all([whenLocked(cluster), reads["scan"]!(cluster.at(node))]))[1]).toBe(0);
      }
    }));
}

slow.test("the read lock of one group expires if a transaction ahead of it is blocked", () =>
  inRegions("home", async (cluster) => {
    const stop = await transact(cluster);
    const writer = repeat(cluster, () => cluster.at(1).kv.put("a-write", ""));
    const { multiGroup } = cluster.running(1).orderer;
    const propose = multiGroup.propose.bind(multiGroup);
    multiGroup.propose = (part, refused) => {
      if (part.groups.length === 1) cluster.isolate([3, ...arbiters]);
      propose(part, refused);
    };
    const scan = cluster.at(1).kv.scan(inA).catch((error) => error);
    await cluster.sleep(3_000);
    expect(await writer()).toBeWithin(500, 1_250);
    expect(await scan).toMatchObject({ code: "no-quorum", outcome: "none" });
    await stop();
  }, { complete: withArbiters }));

slow.test("a node that lags in one group reads both under contention", () =>
  inRegions("all", async (cluster) => {
    const link = cluster.running(1).link!;
    const send = link.send.bind(link);
    link.send = ({ to, message }) =>
      "group" in message && message.group === 1 ? undefined : send({ to, message });
    const stop = writeBoth(cluster);
    await cluster.sleep(3_000);
    expect([...cluster.running(3).orderer.laggingGroups()!]).toEqual([1]);
    for (const read of Object.values(reads)) {
      for (const node of cluster.ids) {
        setAhead(cluster, 2, 200);
        expect(await read(cluster.at(node))).toBeOneOf([0, 1]);
      }
    }
    expect(await stop()).toBeLessThan(4 * roundTripMs);
  }));

slow.test("a scan of one group is validated if a move splits its range meanwhile", () =>
  inRegions("home", async (cluster) => {
    const held = Promise.withResolvers<void>();
    const restore = cluster.interceptPeerCalls(3, (send) =>
      async function* (...request) {
        restore();
        await held.promise;
        yield* send(...request);
      });
    const scan = cluster.at(3).kv.scan({ start: "a", end: "b", timeoutMs: 30_000 });
    await cluster.sleep(1);
    await cluster.control(1).movePrefix("a/", "b", false);
    while (cluster.control(3).config().moves?.length !== 1) await cluster.sleep(10);
    while (cluster.control(3).config().moves?.length) await cluster.sleep(10);
    const stop = repeat(cluster, async (count) => {
      await cluster.at(2).kv.put("a/moved", `${count}`);
      await cluster.at(1).kv.put("a", `${count}`);
    });
    await cluster.sleep(20);
    held.resolve();
    await cluster.sleep(roundTripMs);
    setAhead(cluster, 2, 200);
    expect(lead((await scan).entries)).toBeOneOf([0, 1]);
    await stop();
  }));

slow.test("writes through one node get increasing positions, whichever node is ahead", () =>
  inRegions("home", async (cluster) => {
    const put = async (node: number, key: string): Promise<string> =>
      (await cluster.at(node).kv.put(key, "") as { version: string }).version;
    cluster.running(2).requests.serveWith(async () => new Response(await put(2, "b")));
    const outgoing = { method: "GET", headers: {}, signal: new AbortController().signal };
    const remote = [
      () => put(1, "b"),
      async () => await (await cluster.running(1).requests.send(2, "/", outgoing) as Response).text(),
      async () => (await cluster.at(1).txn().put("b", "").put("c", "").commit()).position,
    ];
    for (const write of remote) {
      for (const ahead of [1, 2]) {
        setAhead(cluster, ahead, 500);
        const positions = [await put(1, "a"), await write(), await put(1, "a")];
        expect(positions).toEqual(positions.toSorted());
      }
    }
  }));

test("read locks and timestamp frames keep their formats, and a full disk admits a read lock", () => {
  const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString("hex");
  const lock = stamp(encodeReadLock([{ from: "a", to: "b" }]), kvService, 1);
  expect([hex(lock.subarray(headerBytes)), freesSpace(lock)]).toEqual(["1300010001006101010062", true]);
  const frame = stampFrame(0x6_0504_8302_0100);
  expect(hex(frame)).toBe("0d0000000d000000000001028304050600");
  expect(readStamp(readFrame(frame.subarray(4)).payload)).toBe(0x6_0504_8302_0100);
});

test("the peer calls that validate a read keep their formats", () =>
  inRegions("home", async (cluster) => {
    const ask = async (name: string, more: string): Promise<string> => {
      const part = `"group":1,"ranges":[0,{"from":"a","to":"b"}]`;
      const json = Buffer.from(
        `{"kind":"call","name":"read.${name}","args":{${part}${more}},"groups":[0,1]}`,
      );
      const request = Buffer.concat([Uint8Array.of(1, json.length, 0, 0, 0), json]);
      const replies = cluster.running(2).peers.send(1, request, new AbortController().signal, false);
      return Buffer.concat(await Array.fromAsync(replies)).subarray(5).toString();
    };
    const [, at] = /^{"value":({"major":\d+,"group":\d+,"minor":\d+})}$/.exec(await ask("baseline", ""))!;
    expect(await ask("check", `,"at":${at},"since":${at}`)).toBe(`{"value":"unchanged"}`);
    await cluster.at(1).kv.put("a", "1");
    expect(await ask("check", `,"at":${at},"since":${at}`)).toBe(`{"value":"changed"}`);
    expect(await ask("needs-check", `,"at":${at}`)).toBe(`{"value":false}`);
    expect(await ask("held", `,"at":${at},"name":"none"`)).toBe(`{"value":false}`);
  }));
