/** Calls and streams through a node without data, while replicas fail. In virtual time. */
import { afterEach, expect, test } from "bun:test";
import { replaceTopology } from "../../core/topology.ts";
import type { Change } from "../../services/api.ts";
import { PeerCodec } from "../../services/call/peers/codec.ts";
import type { Services } from "../../services/services.ts";
import { failure } from "../harness/failure.ts";
import { PeerNetwork } from "../harness/peer_network.ts";
import { settled } from "../harness/sequencer.ts";
import { closedAfterEach, type ServicesCluster } from "../harness/services_cluster.ts";

const start = closedAfterEach(afterEach);

/** n1 and n2 have eu, n3 and n4 have us, n5 has nothing, and n6 has both. Replicas are tried in this order. */
function cluster(): ServicesCluster & { peers: PeerNetwork; bare: Services; full: Services } {
  const peers = new PeerNetwork();
  const groups = [
    { name: "eu", acceptors: ["n1"], learners: ["n1", "n2", "n6"], keys: [{ to: "m" }] },
    { name: "us", acceptors: ["n3"], learners: ["n3", "n4", "n6"], keys: [{ from: "m" }] },
  ];
  const made = start({ nodes: 6, topology: { groups }, peers });
  return { ...made, peers, bare: made.services[4]!, full: made.services[5]! };
}

function collect<T>(
  stream: AsyncIterable<T>,
): { readonly items: T[]; readonly stop: () => Promise<unknown> } {
  const items: T[] = [];
  const iterator = stream[Symbol.asyncIterator]();
  const done = (async () => {
    for (let next = await iterator.next(); !next.done; next = await iterator.next()) items.push(next.value);
  })();
  return { items, stop: () => Promise.all([iterator.return!(), done]) };
}

function shown(changes: readonly Change[]): string[] {
  return changes.flatMap((change) =>
    change.kind === "caught-up"
      ? []
      : `${change.kind === "put" ? `${change.entry.key}=${change.entry.text()}` : `-${change.key}`}${
        change.more ? "+" : ""
      }`
  );
}

test("a call goes to the first replica, and to the next if that is down", async () => {
  const { peers, bare } = cluster();
  await bare.kv.put("zoe", "1");
  peers.fail(3, "down");
  await bare.kv.put("zoe", "2");
  expect((await bare.kv.get("zoe"))!.text()).toBe("2");
  expect(peers.requests).toEqual(["5>3 method", "5>3 method", "5>4 method", "5>4 method"]);
  for (const node of [4, 6]) peers.fail(node, "down");
  expect(await failure(bare.kv.put("zoe", "3"))).toMatchObject({
    code: "unreachable",
    outcome: "none",
    retryable: true,
    facts: { groups: ["us"] },
  });
  expect(await bare.kv.put("ada", "1")).toMatchObject({ ok: true });
  peers.fail(3, null);
  await settled();
  expect((await bare.kv.get("zoe"))!.text()).toBe("2");
});

test("a write whose reply is lost is repeated only with an idempotency key", async () => {
  const { peers, bare, full } = cluster();
  peers.fail(3, "mute");
  expect(await failure(bare.kv.increment("n"))).toMatchObject({ code: "unreachable", outcome: "unknown" });
  peers.fail(1, "mute");
  expect(await bare.kv.increment("a", 1n, { idempotencyKey: "once" })).toMatchObject({
    value: 1,
    replayed: true,
  });
  expect((await full.kv.scan()).entries.map((entry) => entry.text())).toEqual(["1", "1"]);
  // The first attempt may have been applied, whatever the later ones report.
  for (const node of [3, 6]) peers.fail(node, "down");
  peers.fail(4, "mute");
  expect(await failure(bare.kv.increment("n", 1, { idempotencyKey: "twice" }))).toMatchObject({
    outcome: "unknown",
  });
});

test("a forwarded transaction keeps its idempotency key at the next replica", async () => {
  const { peers, bare, full } = cluster();
  peers.fail(1, "mute");
  expect(await bare.txn().sum("a", 1).commit({ idempotencyKey: "once" })).toMatchObject({ replayed: true });
  expect((await full.kv.get("a"))!.text()).toBe("1");
});

test("a write is validated before it is routed, and runs here if this node has got the group meanwhile", async () => {
  const { peers, sequencer: { topology }, bare } = cluster();
  expect(await failure(bare.kv.put("zoe", "1", { ifEntry: undefined as never }))).toMatchObject({
    code: "bad-request",
  });
  expect(peers.requests).toEqual([]);
  const put = bare.kv.put("zoe", "1");
  const groups = topology.groups.map((group) => ({ ...group, learners: [5] }));
  replaceTopology(topology, { ...topology, groups });
  bare.remap();
  expect(await put).toMatchObject({ ok: true });
  expect(peers.requests).toEqual(["5>3 method", "5>4 method", "5>6 method"]);
});

test("a write that began at a node with all groups follows its key when the node loses the group", async () => {
  const { peers, sequencer: { topology }, full } = cluster();
  await full.kv.put("zoe", "1");
  const groups = topology.groups.map((group) => ({ ...group, learners: group.learners.slice(0, 2) }));
  // The put reads its TTL after the dispatcher has chosen this node, and before it proposes.
  const put = full.kv.put("zoe", "2", {
    get ttlMs() {
      replaceTopology(topology, { ...topology, groups });
      return 60_000;
    },
  });
  expect([await put, peers.requests]).toMatchObject([{ ok: true }, ["6>3 method"]]);
});

test("a peer can name only the operations on one key or one log", async () => {
  const { peers } = cluster();
  await settled();
  const codec = new PeerCodec([]);
  const replyTo = async (subject: unknown, method: string): Promise<unknown> => {
    const request = codec.encode({
      kind: "call",
      name: "method",
      args: { subject, method, args: ["zoe", {}] },
    });
    const [reply] = await Array.fromAsync(peers.of(5).send(3, request, new AbortController().signal, false));
    return codec.decode(reply!);
  };
  expect(await replyTo("kv", "get")).toMatchObject({ value: null });
  const others = [["kv", "constructor"], ["kv", "lock"], ["logs", "create"], [{ log: "l" }, "tail"]] as const;
  for (const [subject, method] of others) {
    expect(await replyTo(subject, method)).toMatchObject({ error: { code: "joining", outcome: "none" } });
  }
});

test("a read leaves a silent replica, and a long poll stays with one that responds to pings", async () => {
  const { peers, timers, bare, full } = cluster();
  await full.kv.put("zoe", "1");
  await full.log("jobs").create({ group: "eu" });
  peers.fail(3, "silent");
  const [read, poll] = [bare.kv.get("zoe"), bare.log("jobs").read({ waitMs: 20_000 })];
  await timers.advance(3_000);
  expect((await read)!.text()).toBe("1");
  await full.log("jobs").append("job");
  expect((await poll).records.map((record) => record.text())).toEqual(["job"]);
  expect(peers.requests.toSorted()).toEqual(["5>1 method", "5>3 method", "5>4 method"]);
});

test("a watch has every change once, in order and with transactions whole, while its replicas fail", async () => {
  const { peers, timers, bare, full } = cluster();
  for (const key of ["a", "z"]) await full.kv.put(key, "0");
  const [gathered, local] = [collect(bare.kv.watch({})), collect(full.kv.watch({}))];
  await settled();
  const write = async (value: string): Promise<void> => {
    await full.txn().put("b", value).delete("c").put("d", value).commit();
    await full.kv.put("z", value);
    await full.kv.put("c", value);
  };
  await write("1");
  peers.fail(1, "silent");
  await write("2");
  await settled();
  // Changes of us must wait until eu is known to have passed them.
  expect(shown(gathered.items)).not.toContain("z=2");
  peers.fail(3, "down");
  await write("3");
  await timers.advance(3_000);
  expect(shown(gathered.items)).toEqual(shown(local.items));
  expect(shown(local.items).slice(-5)).toEqual(["b=3+", "-c+", "d=3", "z=3", "c=3"]);
  await Promise.all([gathered.stop(), local.stop()]);
  await timers.advance(3_000);
  expect(peers.open).toBe(0);
});

test("the existing entries of a watch continue at another replica", async () => {
  const { peers, timers, bare, full } = cluster();
  const keys = Array.from({ length: 1_200 }, (_, index) => `k${1_000 + index}`);
  await Promise.all([...keys, "z"].map((key) => full.kv.put(key, "old")));
  const watch = bare.kv.watch({})[Symbol.asyncIterator]();
  const first = (await watch.next()).value as Change;
  peers.fail(1, "down");
  await full.kv.put("k2199", "new");
  const rest = collect({ [Symbol.asyncIterator]: () => watch });
  await timers.advance(100);
  expect(shown([first, ...rest.items])).toEqual(
    [...keys.slice(0, -1), "z"].map((key) => `${key}=old`).concat("k2199=new"),
  );
  expect(rest.items.findIndex(({ kind }) => kind === "caught-up")).toBe(keys.length);
  await rest.stop();
});

test("deliveries wait for a group without replicas, report that, and continue", async () => {
  const { peers, timers, bare, full } = cluster();
  const { items, stop } = collect(bare.deliveries(["eu", "us"], { after: "start" }));
  await full.multicast(["eu", "us"], "both");
  await settled();
  for (const node of [3, 4, 6]) peers.fail(node, "down");
  await full.multicast(["us"], "us");
  await full.multicast(["eu"], "eu");
  await timers.advance(2_500);
  expect(await failure(bare.deliveries(["us"])[Symbol.asyncIterator]().next())).toMatchObject({
    code: "unreachable",
  });
  peers.fail(4, null);
  await timers.advance(1_500);
  const events = items.flatMap((event) =>
    event.kind === "message" ? event.text() : event.kind === "stalled" ? `stalled on ${event.group}` : []
  );
  expect(events.filter((event, index) => !event.startsWith("stalled") || event !== events[index - 1]))
    .toEqual(["both", "stalled on us", "us", "eu"]);
  await stop();
});

test("a tail continues at another replica", async () => {
  const { peers, timers, bare, full } = cluster();
  await full.log("audit").create({ group: "eu" });
  await full.log("audit").append("before");
  const { items, stop } = collect(bare.log("audit").tail());
  await settled();
  await full.log("audit").append("1");
  await settled();
  peers.fail(1, "silent");
  await full.log("audit").append("2");
  await timers.advance(3_000);
  expect(items.map((record) => [record.offset, record.text()])).toEqual([[1, "1"], [2, "2"]]);
  await stop();
});

test("a tail that has read ahead at another replica waits for this node's own", async () => {
  const { orderers, full, services } = cluster();
  const [other, own] = [services[0]!.log("audit"), orderers[5]!];
  await other.create({ group: "eu" });
  await other.append("0");
  await settled();
  own.pause();
  own.laggingGroups = () => new Set([1]);
  const { items, stop } = collect(full.log("audit").tail({ from: 0 }));
  await other.append("1");
  await settled();
  // The replica no longer counts as lagging, but still lacks the last records.
  own.laggingGroups = () => undefined;
  await other.append("2");
  await settled();
  own.resume();
  await other.append("3");
  await settled();
  expect(items.map((record) => record.text())).toEqual(["0", "1", "2", "3"]);
  await stop();
});

test("a scan and a count are one snapshot, although groups change between their reads", async () => {
  const { peers, bare, full } = cluster();
  let round = 0;
  const write = async (): Promise<void> => {
    round++;
    for (const key of ["a", "z"]) await full.kv.put(`${key}${round}`, "");
  };
  await write();
  peers.beforeRequest = (request) => /^5>3 (scan|count)$/.test(request) ? write() : undefined;
  // A linearizable read would notice the writes, and begin again.
  const options = { consistency: "session" } as const;
  const page = await bare.kv.scan(options);
  expect([page.entries.map(({ key }) => key), page.position]).toEqual([
    ["a1", "z1"],
    page.entries[1]!.version,
  ]);
  expect((await bare.kv.count(options)).count).toBe(4);
  const earlier = await bare.kv.scan({ at: page.position, reverse: true, limit: 1 });
  const rest = await bare.kv.scan({ at: page.position, reverse: true, cursor: earlier.cursor! });
  expect([...earlier.entries, ...rest.entries].map(({ key }) => key)).toEqual(["z1", "a1"]);
});

test("a backup is repeated if a replica has passed its position, or fails before it has a view", async () => {
  const { peers, sequencer, bare, full } = cluster();
  await full.kv.put("a", "");
  const disturbances = [() => {
    sequencer.pass(1_000_000);
    return full.kv.put("z", "");
  }, () => void peers.fail(3, "down")];
  peers.beforeRequest = (request) => request === "5>3 send" ? disturbances.shift()?.() : undefined;
  const backup = await bare.backup();
  const entries = (await Array.fromAsync(backup.entries())).flat();
  expect(entries.map(({ key, version }) => [key, version <= backup.position])).toEqual([["a", true], [
    "z",
    true,
  ]]);
  expect(disturbances).toEqual([]);
  backup.close();
  await settled();
  expect(peers.open).toBe(0);
});

test("deliveries from now have no gap, although one group responds late", async () => {
  const { peers, timers, bare, full } = cluster();
  peers.fail(3, "silent");
  let hasBegun = false;
  const { items, stop } = collect(bare.deliveries(["eu", "us"], { onBegin: () => hasBegun = true }));
  await settled();
  await full.multicast(["eu"], "before the gap");
  await full.multicast(["us"], "missed");
  expect(hasBegun).toBe(false);
  await timers.advance(3_000);
  await full.multicast(["eu"], "first");
  await timers.advance(1_000);
  expect(items.flatMap((event) => event.kind === "message" ? event.text() : [])).toEqual(["first"]);
  await stop();
});
