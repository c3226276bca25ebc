/** Readers that reach across a recovery, a give-up or a restore are told that history was lost. */
import { expect, spyOn, test } from "bun:test";
import type { CarillonError } from "../../../core/errors.ts";
import { formatPosition, parsePosition } from "../../../core/position.ts";
import { hasGroup, parseTopology } from "../../../core/topology.ts";
import { setGroup } from "../../../edge/cluster/changes/membership.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import type { NodeOptions } from "../../../edge/node/options.ts";
import { storedKey } from "../../../edge/protocols/facades/deno/keys.ts";
import { Watch } from "../../../edge/protocols/facades/deno/messages.ts";
import { watch as denoWatch } from "../../../edge/protocols/facades/deno/watch.ts";
import { Revisions } from "../../../edge/protocols/facades/etcd/revisions.ts";
import * as pb from "../../../edge/protocols/facades/protobuf.ts";
import type { Platform, Timers } from "../../../edge/util/timer.ts";
import { open as connect } from "../../../mod.ts";
import type { Kv } from "../../../services/api.ts";
import { order } from "../../../services/call/order.ts";
import { passed } from "../../../services/call/ready.ts";
import { positionAt } from "../../../services/kv/as_of.ts";
import { orderInCatalog } from "../../../services/log/catalog_calls.ts";
import { announceRestore } from "../../../services/losses/announce.ts";
import { logService } from "../../../services/machines/command.ts";
import { counterKey, encodeCounter } from "../../../services/machines/kv/etcd_layout.ts";
import { EtcdRevisions } from "../../../services/machines/kv/etcd_revisions.ts";
import { Losses } from "../../../services/machines/kv/losses.ts";
import { encodeCreate } from "../../../services/machines/log/catalog.ts";
import { encodeDeleteLog } from "../../../services/machines/log/command.ts";
import * as announcements from "../../../services/losses/announce.ts";
import { ClusterCheck } from "../../../edge/cluster/check/check.ts";
import * as recoveryLosses from "../../../edge/cluster/recovery/losses.ts";
import stored from "../../data/lost_groups_2.json" with { type: "json" };
import { Cluster } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";
import { reaching } from "../../harness/marks.ts";
import { slow } from "../../harness/slow.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

/** Group `far` has the keys before "m", which include etcd's, and is ordered by n3 alone. */
async function start(learners: string[] = ["n3"], options: Partial<NodeOptions> = {}): Promise<Cluster> {
  const topology = withMeta(parseTopology({
    nodes: ["n1", "n2", "n3"].map((name) => ({ name })),
    groups: [
      { name: "far", acceptors: ["n3"], learners, keys: [{ to: "m" }] },
      { name: "near", acceptors: ["n1", "n2"], learners: ["n1", "n2"], keys: [{ from: "m" }] },
    ],
  }));
  const cluster = await Cluster.start(topology, {
    durability: "sync",
    delayMs: () => 1,
    options: (name) => ({ ...options, etcd: { host: "127.0.0.1", port: 2_370 + Number(name.slice(1)) } }),
  });
  await cluster.sleep(3_000);
  return cluster;
}

/** Only n3 gets the writes of group `far` from now on. n2 keeps an old copy. */
async function lag(cluster: Cluster): Promise<void> {
  await cluster.sleep(500);
  await cluster.stop("n2");
  await cluster.sleep(3_000);
}

async function recover(cluster: Cluster, how: "copy" | "give-up"): Promise<void> {
  await cluster.sleep(300);
  cluster.kill("n3");
  if (how === "copy") await cluster.open("n2");
  await cluster.sleep(5_000);
  const args = ["recover", "--lose", "n3", ...how === "copy" ? [] : ["--give-up", "far"]];
  expect(await cluster.carillon("n1", args)).toMatchObject({ code: 0 });
}

/** What a time turns into. Unlike the position of a command, it fits any history. */
function now(cluster: Cluster): string {
  return positionAt(cluster.at("n1").context, "1ms ago");
}

/** Reads a stream in the background. */
function follow<T>(stream: AsyncIterable<T>): { events: T[]; error?: CarillonError } {
  const seen: { events: T[]; error?: CarillonError } = { events: [] };
  (async () => {
    for await (const event of stream) seen.events.push(event);
  })().catch((error) => seen.error = error);
  return seen;
}

async function expectLost(kv: Kv, at: string): Promise<void> {
  const watched = async () =>
    void await kv.watch({ prefix: "a" }, { after: at })[Symbol.asyncIterator]().next();
  const reads = [
    kv.get("a", { at }),
    kv.scan({ at }),
    kv.count({ at }),
    kv.revert({ start: "a", end: "b" }, at),
    watched(),
  ];
  expect(await Promise.all(reads.map((read) => read.then(() => "served", ({ code }) => code)))).toEqual(
    reads.map(() => "compacted"),
  );
}

function etcd(cluster: Cluster, path: string, body: object): Promise<Response> {
  return fetch(`${cluster.node("n1").etcdUrl}/v3/${path}`, { method: "POST", body: JSON.stringify(body) });
}

async function revisionOf(cluster: Cluster, call: "put" | "range"): Promise<number> {
  return Number((await (await etcd(cluster, `kv/${call}`, { key: btoa("k") })).json()).header.revision);
}

slow.test("after a give-up, open and resumed readers are told, also after a restart from a checkpoint", async () => {
  await using cluster = await start(["n3"], { checkpoints: { everyMs: 500, restMs: 0, lookMs: 100 } });
  const node = cluster.node("n1");
  await node.kv.put("z", "kept");
  await node.kv.put("a", "lost");
  const { position } = await node.kv.read("a");
  const open = [node.kv.watch({ prefix: "" }), node.deliveries(["far"]), node.kv.watch({ key: "z" })].map(
    follow<unknown>,
  );
  await recover(cluster, "give-up");
  await expectLost(node.kv, position);
  const resumed = follow(node.deliveries(["far"], { after: position }));
  const fresh = [node.kv.watch({ prefix: "" }), node.deliveries(["far", "near"])].map(follow<unknown>);
  await cluster.sleep(1_000);
  expect([resumed, ...open].map(({ error }) => error?.code)).toEqual([
    "compacted",
    "compacted",
    "compacted",
    undefined,
  ]);
  expect(fresh.filter(({ error }) => error)).toEqual([]);
  expect((await node.kv.get("z", { at: position }))?.text()).toBe("kept");
  expect(await node.kv.get(counterKey)).toBeNull();

  await cluster.restart(["n1"]);
  await cluster.sleep(3_000);
  expect(cluster.at("n1").replicas.find(({ name }) => name === "far")!.restoredAt.major).toBeGreaterThan(0);
  await expectLost(cluster.node("n1").kv, position);
});

slow.test("after a recovery from a lagging copy, only the lost stretch is unreadable", async () => {
  await using cluster = await start(["n3", "n2"]);
  const node = cluster.node("n1");
  await node.kv.put("a", "kept");
  const kept = await node.kv.read("a");
  await node.multicast(["far"], "kept");
  await lag(cluster);
  await node.kv.put("a", "lost");
  await cluster.sleep(100);
  const time = now(cluster);
  const open = follow(node.kv.watch({ prefix: "a" }));
  await recover(cluster, "copy");
  await expectLost(node.kv, time);
  expect((await node.kv.get("a", { at: kept.position }))?.text()).toBe("kept");

  await node.multicast(["far"], "new");
  const before = follow(node.deliveries(["far"], { after: kept.position }));
  await cluster.sleep(2_000);
  const after = follow(node.deliveries(["far"], { after: before.error!.facts["oldest"] as string }));
  await cluster.sleep(500);
  const texts = [before, after].map(({ events }) =>
    events.flatMap((one) => one.kind === "message" ? one.text() : [])
  );
  expect(texts).toEqual([["kept"], ["new"]]);
  expect([open, before, after].map(({ error }) => error?.code)).toEqual([
    "compacted",
    "compacted",
    undefined,
  ]);
});

/** A position of `near` without a command. Only `far` could have used it, and its node is killed. */
async function uncheckable(cluster: Cluster): Promise<string> {
  const last = parsePosition((await cluster.node("n1").txn().put("z", "").commit()).position)!;
  cluster.kill("n3");
  return formatPosition({ ...last, major: last.major + 1 });
}

slow.test("a stream stops waiting for a group to check its position once that group is given up", async () => {
  await using cluster = await start();
  const seen = follow(cluster.node("n1").kv.watch({ key: "z" }, { after: await uncheckable(cluster) }));
  await cluster.sleep(5_000);
  expect(seen).toEqual({ events: [] });
  await cluster.node("n1").admin.finishRecovery(["n3"], { giveUp: ["far"] });
  await cluster.sleep(5_000);
  expect(seen).toMatchObject({ events: [], error: { code: "compacted" } });
});

slow.test("a listener whose replica starts to lag does not escape the check of its position", async () => {
  await using cluster = await start();
  const node = cluster.node("n1");
  follow(node.deliveries(["near"]));
  const seen = follow(node.deliveries(["near"], { after: await uncheckable(cluster) }));
  await cluster.sleep(500);
  // The source that both listeners share drops the paused one, at a position that needs no check.
  await Promise.all(Array.from({ length: 1_100 }, () => node.multicast(["near"], "later")));
  using _ = spyOn(cluster.at("n1").context.orderer, "laggingGroups").mockReturnValue(new Set([2]));
  await cluster.sleep(3_000);
  await cluster.open("n3");
  await cluster.sleep(5_000);
  expect(seen).toMatchObject({ events: [], error: { code: "compacted" } });
});

slow.test("idle streams at the surviving replica are told", async () => {
  await using cluster = await start(["n3", "n2"]);
  const node = cluster.node("n2");
  await node.kv.put("a", "kept");
  const open = [node.kv.watch({ key: "a" }), node.deliveries(["far"])].map(follow<unknown>);
  await cluster.sleep(300);
  cluster.kill("n3");
  await cluster.sleep(5_000);
  await node.admin.forceRecovery(["n3"]);
  await cluster.sleep(1_000);
  expect(open.map(({ error }) => error?.facts["lost"])).toEqual(["recovery", "recovery"]);
});

slow.test("a tail does not continue at an offset that is used again, and a lost job settles no other", async () => {
  await using cluster = await start(["n3", "n2"]);
  const log = cluster.node("n1").log("events");
  await log.create({ group: "far" });
  await lag(cluster);
  await log.append("lost");
  const { jobs: [lost] } = await log.consumer("c").take();
  await using client = await connect([cluster.url("n3"), cluster.url("n2")]);
  const tails = [log, client.log("events")].map((one) => one.tail({ from: 0 })[Symbol.asyncIterator]());
  for (const tail of tails) expect((await tail.next()).value.text()).toBe("lost");
  await recover(cluster, "copy");
  await log.appendAll(["first", "second"]);
  for (const tail of tails) expect((await failure(tail.next())).code).toBe("compacted");
  await log.consumer("c").take();
  expect(await log.consumer("c").settle({ done: [lost!.id] })).toMatchObject({ lost: [lost!.id] });
});

slow.test.each(["copy", "give-up"] as const)(
  "etcd's revisions rise above a lost import, and its watches end: %s",
  async (how) => {
    await using cluster = await start(how === "copy" ? ["n3", "n2"] : ["n3"]);
    await revisionOf(cluster, "put");
    if (how === "copy") await lag(cluster);
    const imported = { revision: 5e12, writtenAt: 0, first: 0, origin: 0, beganAt: 0 };
    await cluster.node("n1").kv.put(counterKey, encodeCounter(imported));
    const lost = await revisionOf(cluster, "put");
    const watch = follow((await etcd(cluster, "watch", { create_request: { key: btoa("k") } })).body!);
    await recover(cluster, how);
    const first = await revisionOf(cluster, "range");
    expect(first).toBeGreaterThan(lost);
    // Lua clients keep 14 digits, so it must not become a timestamp.
    expect(first).toBeLessThan(6e12);
    await cluster.sleep(2_000);
    expect(Buffer.concat(watch.events).toString()).toContain("compact_revision");
    const { key, value } = stored.revision;
    expect(Number((await cluster.at("n1").cluster!.get(key))!.text())).toBeGreaterThanOrEqual(Number(value));
    await cluster.restart(["n1"]);
    await cluster.sleep(3_000);
    expect(await revisionOf(cluster, "put")).toBe(first + 1);
  },
);

slow.test.each(["copy", "give-up"] as const)(
  "a loss that was never announced is found and repaired: %s",
  async (how) => {
    await using cluster = await start(how === "copy" ? ["n3", "n2"] : ["n3"]);
    const { kv, admin } = cluster.node("n1");
    await revisionOf(cluster, "put");
    if (how === "copy") await lag(cluster);
    const lost = await revisionOf(cluster, "put");
    await kv.put("a", "lost");
    await cluster.sleep(100);
    const time = now(cluster);
    {
      using _forced = spyOn(recoveryLosses, "announcementOf").mockResolvedValue(undefined);
      using _later = spyOn(announcements, "announceLoss").mockResolvedValue(undefined as never);
      using _check = spyOn(ClusterCheck.prototype, "afterRecovery")
        .mockResolvedValue({ repaired: [], unchecked: [] });
      await recover(cluster, how);
    }
    expect((await admin.check()).findings).toMatchObject([{ kind: "unannounced-loss", group: "far" }]);
    // As if a parked command held the counter.
    using _held = spyOn(EtcdRevisions.prototype, "skipLost").mockImplementation((_, least) => least);
    expect(await admin.repair()).toMatchObject({ findings: [], unchecked: [] });
    await expectLost(kv, time);
    expect(await revisionOf(cluster, "put")).toBeGreaterThan(lost);
  },
);

slow.test("etcd's next revision jumps if a parked command held its keys when the loss was announced", async () => {
  await using cluster = await start(["n3", "n2"]);
  await revisionOf(cluster, "put");
  await lag(cluster);
  const lost = await revisionOf(cluster, "put");
  cluster.kill("n3");
  await cluster.open("n2");
  await cluster.sleep(5_000);
  using _ = spyOn(cluster.at("n2").context.replicas.kv(1).machine.revisions, "isHeld").mockReturnValue(true);
  await cluster.node("n2").admin.forceRecovery(["n3"]);
  await cluster.sleep(1_000);
  const next = await revisionOf(cluster, "put");
  expect(next).toBeGreaterThan(lost);
  const request = { create_request: { key: btoa("k"), start_revision: next } };
  const watch = follow((await etcd(cluster, "watch", request)).body!);
  await cluster.sleep(500);
  expect(Buffer.concat(watch.events).toString()).toContain(`"mod_revision":"${next}"`);
  expect(await revisionOf(cluster, "put")).toBe(next + 1);
});

slow.test.each([false, true])(
  "a restore makes only the time before the first write unreadable (used: %p)",
  async (isUsed) => {
    await using cluster = await start();
    const { kv } = cluster.node("n1");
    await revisionOf(cluster, "range");
    await cluster.sleep(100);
    const time = now(cluster);
    const open = follow(kv.watch({ prefix: "" }));
    await cluster.sleep(100);
    const own = isUsed ? await kv.put("z", "own").then(() => kv.read("z")) : null;
    await announceRestore(cluster.at("n1").context);
    await kv.put("a", "restored");
    await expectLost(kv, time);
    if (own !== null) expect(await kv.get("a", { at: own.position })).toBeNull();
    await cluster.sleep(500);
    expect(open.events.at(-1)).toMatchObject({ entry: { key: "a" } });
  },
);

slow.test(
  "streams that a peer has served continue at the node's own replica",
  reaching(["watch: returns from a peer to the own replica"], async () => {
    await using cluster = await start();
    const node = cluster.node("n1");
    await node.log("events").create({ group: "far" });
    const streams = [
      node.kv.watch({ key: "a" }),
      node.deliveries(["far"]),
      node.log("events").tail(),
      cluster.at("n1").commands(["far"]),
    ].map(follow<unknown>);
    await cluster.sleep(300);
    await cluster.control("n1").change(setGroup("far", { learners: ["n3", "n1"] }), false);
    await cluster.sleep(2_000);
    await cluster.restart(["n3"]);
    await cluster.sleep(3_000);
    for (const { events } of streams) events.length = 0;
    await Promise.all([node.kv.put("a", "1"), node.multicast(["far"], "1"), node.log("events").append("1")]);
    await cluster.sleep(500);
    expect(streams.map(({ events, error }) => error?.message ?? events.length)).toEqual([1, 1, 1, 3]);
  }),
);

slow.test(
  "a held write whose group has gone may be retried",
  reaching(["give-up: a held write has lost its group"], async () => {
    await using cluster = await start();
    const { context, context: { orderer } } = cluster.at("n2");
    // A node holds writes only while it takes the outage for young, as after its own restart.
    const young = { forMs: 0, missing: [3], confirmsReads: false };
    spyOn(orderer, "outage").mockImplementation((id) =>
      id === 1 && hasGroup(orderer.topology, id) ? young : null
    );
    const command = { service: logService, group: 1, bytes: encodeDeleteLog({ name: "events", home: 1 }) };
    const held = order(context, { ...command, what: () => "write", options: { timeoutMs: 60_000 } }).catch((
      error,
    ) => error);
    await recover(cluster, "give-up");
    expect(await held).toMatchObject({ code: "no-quorum", outcome: "none", retryable: true });
  }),
);

slow.test(
  "a waiting read ends when its group is given up",
  reaching(["give-up: a waiting read has lost its group"], async () => {
    await using cluster = await start();
    const { context } = cluster.at("n2");
    // Like a node that has just restarted empty, it has a replica and knows of no outage.
    spyOn(context.orderer, "outage").mockReturnValue(null);
    const applied = { major: 0, group: 1, minor: 0 };
    const replica = { home: 1, groups: [1], applied, confirm: () => () => {} };
    const read = passed(
      context,
      replica as never,
      { ...applied, major: 1 },
      { timeoutMs: 60_000 },
      () => "read",
    )
      .catch((error) => error);
    await recover(cluster, "give-up");
    expect(await read).toMatchObject({ code: "joining", outcome: "none", retryable: true });
  }),
);

test("etcd's first call succeeds although a loss is announced just after its counter has begun", async () => {
  await using cluster = await start();
  const { kv, context } = cluster.at("n3");
  const get: Kv["get"] = async (key, options) => {
    await announceRestore(context, undefined, true);
    return await kv.get(key, options);
  };
  const service = {
    kv: { get, read: kv.read.bind(kv), scan: kv.scan.bind(kv) },
    txn: () => cluster.at("n3").txn(),
    supports: () => true,
  };
  const revisions = new Revisions({
    own: { service } as never,
    clock: { after: context.after } as Timers,
    home: () => 1,
  });
  await revisions.prepare({ options: () => ({}) });
  expect(revisions.isPrepared).toBe(true);
});

slow.test("calls may be retried while the catalog still lists a log of a group that was given up", async () => {
  await using cluster = await start();
  await recover(cluster, "give-up");
  const listing = { bytes: encodeCreate("lost", 1, true), what: () => "list a log", options: undefined };
  await orderInCatalog(cluster.at("n1").context, listing);
  const node = cluster.node("n1");
  const calls = [
    node.txn().append("lost", "1").commit(),
    node.append(["lost"], ["1"]),
    node.log("lost").read(),
  ];
  expect(await Promise.all(calls.map((call) => call.catch(({ code }) => code)))).toEqual(
    calls.map(() => "joining"),
  );
});

slow.test("a Deno KV watch shows that its key was given up", async () => {
  await using cluster = await start();
  const store = cluster.at("n1");
  const [prefix, key] = [Buffer.from("deno/"), Buffer.from("\x02k\0")];
  await store.kv.put(storedKey(prefix, key, 23), "lost");
  const platform = store.context.platform as Platform;
  const request = pb.encode(Watch, { keys: [{ key }] });
  const { events } = follow(denoWatch(platform, store, prefix, request, new AbortController().signal));
  await recover(cluster, "give-up");
  await cluster.sleep(2_000);
  expect(events.map((frame) => Buffer.from(frame).includes("lost"))).toEqual([true, false]);
});

slow.test.each(["copy", "give-up"] as const)(
  "busy clients are never served before the announcement: %s",
  async (how) => {
    await using cluster = await start(how === "copy" ? ["n3", "n2"] : ["n3"]);
    const { kv, admin } = cluster.node("n1");
    await revisionOf(cluster, "put");
    if (how === "copy") await lag(cluster);
    await kv.put("a", "lost");
    const lost = await revisionOf(cluster, "put");
    await cluster.sleep(100);
    const at = now(cluster);
    await cluster.sleep(300);
    cluster.kill("n3");
    if (how === "copy") await cluster.open("n2");
    await cluster.sleep(5_000);
    const recovered = how === "copy"
      ? cluster.node("n2").admin.forceRecovery(["n3"])
      : admin.finishRecovery(["n3"], { giveUp: ["far"] });
    const reads: Promise<string>[] = [];
    const revisions: Promise<number>[] = [];
    if (how === "copy") await recovered;
    for (let turn = 0; turn < 100; turn++) {
      reads.push(kv.get("a", { at }).then(() => "served", ({ code }) => code));
      revisions.push(revisionOf(cluster, "put").catch(() => NaN));
      await cluster.sleep(turn / 5);
    }
    await recovered;
    expect(await Promise.all(reads)).not.toContain("served");
    expect(await Promise.all(reads)).toContain("compacted");
    const given = (await Promise.all(revisions)).filter(Number.isFinite);
    expect(given).not.toBeEmpty();
    expect(given.filter((revision) => revision <= lost || revision > 1e12)).toEqual([]);
  },
);

slow.test("a group that replaces a lost one refuses its past without the announcement", async () => {
  await using cluster = await start();
  const { kv, admin } = cluster.node("n1");
  const time = now(cluster);
  cluster.kill("n3");
  await cluster.sleep(5_000);
  using _ = spyOn(Losses.prototype, "has").mockReturnValue(true);
  await cluster.control("n1").recovery.giveUp(["n3"], ["far"]);
  await cluster.sleep(2_000);
  await expectLost(kv, time);
  expect(await kv.get("a", { at: now(cluster) })).toBeNull();
  expect((await admin.check()).findings).toMatchObject([{ kind: "unannounced-loss" }]);
});

slow.test.each(["copy", "give-up"] as const)(
  "versions rise above those of a lost node with a fast clock: %s",
  async (how) => {
    await using cluster = await start(how === "copy" ? ["n3", "n2"] : ["n3"]);
    if (how === "copy") await lag(cluster);
    cluster.at("n3").context.orderer.multiGroup.observe(cluster.at("n3").context.now() + 3_600e6);
    await cluster.node("n3").kv.put("a", "lost");
    const lost = (await cluster.node("n3").kv.get("a"))!.version;
    await recover(cluster, how);
    await cluster.node("n2").kv.put("a", "new");
    expect((await cluster.node("n2").kv.get("a"))!.version > lost).toBe(true);
  },
);

/** Reads one record as an EventSource. Returns the id with which that would reconnect, or the error's code. */
async function listen(cluster: Cluster, id?: string): Promise<string> {
  const headers = {
    accept: "text/event-stream",
    "cache-control": "no-cache",
    ...id && { "last-event-id": id },
  };
  const text = await (await fetch(`${cluster.url("n1")}/v1/logs/events/records?from=0&limit=1`, { headers }))
    .text();
  return [...text.matchAll(/^id: (.*)|"code":"(.*?)"/gm)].map(([, id, code]) => id ?? code!).at(-1)!;
}

slow.test("an EventSource does not continue at an offset that a recovery has used again", async () => {
  await using cluster = await start(["n3", "n2"]);
  const log = cluster.node("n1").log("events");
  await log.create({ group: "far" });
  await log.append("kept");
  const kept = await listen(cluster);
  await lag(cluster);
  await log.append("lost");
  const lost = await listen(cluster, kept);
  await recover(cluster, "copy");
  await log.appendAll(["first", "second"]);
  expect(await listen(cluster, lost)).toBe("compacted");
  expect(await listen(cluster, await listen(cluster, kept))).toStartWith("2@0@");
});

test("a restore ends the log readers of the earlier cluster, and not this one's", async () => {
  await using cluster = await start();
  const foreign = `0@0@${now(cluster)}`;
  await cluster.node("n1").log("events").create();
  await cluster.node("n1").log("events").appendAll(["first", "second"]);
  const own = await listen(cluster);
  await announceRestore(cluster.at("n1").context);
  expect(await listen(cluster, foreign)).toBe("compacted");
  expect(await listen(cluster, own)).toStartWith("1@0@");
});

slow.test("a stored record of etcd's revision keeps its meaning", async () => {
  await using cluster = await start();
  await cluster.at("n1").cluster!.put(stored.revision.key, stored.revision.value);
  await recover(cluster, "give-up");
  expect(await revisionOf(cluster, "range")).toBe(5_101_000_000_000);
});

slow.test("a reader of a log is told of reused offsets after the log has moved", async () => {
  await using cluster = await start(["n3", "n2"]);
  const log = cluster.node("n1").log("events");
  await log.create({ group: "far" });
  await log.append("kept");
  const kept = await log.read({ from: 0 });
  await lag(cluster);
  await log.append("lost");
  await cluster.sleep(1_000);
  const lost = await log.read({ from: 0 });
  await recover(cluster, "copy");
  expect(await cluster.carillon("n1", ["log", "move", "near", "events"])).toMatchObject({ code: 0 });
  await log.appendAll(["first", "second"]);
  const resume = (after: string) =>
    log.read({ from: lost.next, generation: lost.generation, consistency: "session", after });
  expect((await failure(resume(lost.position))).code).toBe("compacted");
  // A position that is merely old is no sign of a loss.
  expect((await resume(kept.position)).records.map((record) => record.text())).toEqual(["second"]);
});
