/** Commands for groups of which a node has no replica: whole nodes in virtual time, each with its own region's group. */
import { expect, spyOn, test } from "bun:test";
import { CarillonError } from "../../../core/errors.ts";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Host } from "../../../edge/node/host/host.ts";
import { HostOrderer } from "../../../edge/node/host/orderer.ts";
import type { Txn } from "../../../services/api.ts";
import type { ServiceLimits } from "../../../services/limits.ts";
import { arbiters, withArbiters } from "../../harness/arbiter.ts";
import { Cluster } from "../../harness/cluster.ts";
import { hasOutcome } from "../../harness/outcomes.ts";

/** The second region has three nodes, and the others one. */
const regions = { ap: [1], eu: [2, 3, 4], sa: [5], us: [6] };
const [ap, eu, sa, us] = [1, 2, 5, 6];
const names = Object.keys(regions);
const roundTripMs = 100;

const topology = withMeta(parseTopology({
  nodes: Object.values(regions).flat().map((id) => ({ name: `n${id}` })),
  groups: Object.entries(regions).map(([name, ids], index) => {
    const nodes = ids.map((id) => `n${id}`);
    const keys = [{ from: index === 0 ? "" : name, to: names[index + 1] ?? null }];
    return { name, keys, acceptors: nodes, learners: nodes, proposers: nodes };
  }),
}));

async function run(
  act: (cluster: Cluster) => Promise<void>,
  limits: Partial<ServiceLimits> = {},
  founding = topology,
): Promise<void> {
  const isNear = (a: number, b: number): boolean =>
    Object.values(regions).some((ids) => ids.includes(a) && ids.includes(b));
  await using cluster = await Cluster.start(founding, {
    delayMs: (a, b) => isNear(a, b) ? 0.2 : roundTripMs / 2,
    serviceLimits: limits,
  });
  await cluster.sleep(3_000);
  await act(cluster);
}

function failure(call: Promise<unknown>): Promise<unknown> {
  return call.then(() => "no failure", (error) => error);
}

test("a transaction takes 1.5 round trips from any node, and involves only its groups", () =>
  run(async (cluster) => {
    const transfer = (node: number) =>
      cluster.at(node).txn().sum("eu/a", -1).sum("us/a", 1).get("us/b").commit();
    for (const node of [3, us, ap]) await transfer(node);
    using tell = spyOn(HostOrderer.prototype, "tell");
    for (const node of [3, us, ap]) {
      for (let turn = 0; turn < 3; turn++) {
        expect(await cluster.time(() => transfer(node))).toBeLessThan(1.65 * roundTripMs);
        await cluster.sleep(roundTripMs);
      }
    }
    // The groups have exchanged their votes without being asked, so the keys are free.
    expect(await cluster.time(() => cluster.at(us).kv.get("us/a"))).toBeLessThan(1);
    expect((await cluster.at(eu).kv.get("eu/a"))!.text()).toBe("-12");
    const told = new Set(tell.mock.calls.flatMap(([nodes]) => nodes));
    expect([told.has(us), told.has(sa)]).toEqual([true, false]);
  }));

test("every kind of step works at a node that has none of the groups", () =>
  run(async (cluster) => {
    await cluster.at(eu).kv.put("eu/n", { json: 40 });
    await cluster.at(eu).kv.put("eu/text", "words");
    await cluster.at(us).kv.put("us/r/1", "one");
    const txn = (): Txn => cluster.at(ap).txn() as Txn;
    const { position } = await cluster.at(us).kv.scan({ prefix: "us/r/" });
    const result = await txn().checkValue("eu/text", "words").checkRange({ prefix: "us/r/" }, position)
      .sum("eu/n", 2).list("us/r/").deleteRange({ prefix: "us/r/" }).get("eu/text").commit({ strict: true });
    expect(result).toMatchObject({
      ok: true,
      results: [{ value: 42 }, { entries: [{ key: "us/r/1" }] }, { deleted: 1 }, {
        entry: { key: "eu/text" },
      }],
    });
    expect(await txn().checkValue("eu/text", "other").check("us/r/1", position).put("sa/a", "").commit())
      .toMatchObject({ ok: false, failed: [{ check: 0 }, { check: 1, version: null }] });
    expect(await failure(txn().sum("eu/text").put("us/x", "").commit())).toMatchObject({
      code: "bad-request",
      outcome: "none",
    });
    expect(await txn().sum("eu/n", 1).commit()).toMatchObject({ results: [{ value: 43 }] });
    expect([await cluster.at(sa).kv.get("sa/a"), await cluster.at(us).kv.get("us/x")]).toEqual([null, null]);
  }));

test("a stream of commands shows all parts of a transaction in one event", () =>
  run(async (cluster) => {
    const { position: after } = await cluster.at(ap).txn().put("eu/a", "").commit();
    const { position } = await cluster.at(ap).txn().put("eu/b", "").delete("us/b").commit();
    for await (const event of cluster.at(eu).commands(["eu", "us"], { after })) {
      if (event.kind !== "txn") continue;
      return expect(event).toMatchObject({ position, count: 2, ops: [{ key: "eu/b" }, { key: "us/b" }] });
    }
    expect.unreachable();
  }));

test("a retry through another node gets the first result", () =>
  run(async (cluster) => {
    const send = (node: number, by = 1) =>
      cluster.at(node).txn().sum("eu/a", by).sum("us/a", 2).commit({ idempotencyKey: "once" });
    const first = await send(ap);
    for (const node of [ap, us, sa]) expect(await send(node)).toEqual({ ...first, replayed: true });
    expect(await failure(send(sa, 5))).toMatchObject({ code: "key-reused", outcome: "none" });
    expect((await cluster.at(us).kv.get("us/a"))!.text()).toBe("2");
  }));

test("the results survive the replica that was to send them", () =>
  run(async (cluster) => {
    const large = "x".repeat(200_000);
    await cluster.at(eu).kv.put("eu/large", large);
    await cluster.at(ap).txn().put("eu/a", "").put("us/a", "").commit();
    await cluster.sleep(1_000);
    const pending = cluster.at(ap).txn().get("eu/large").put("eu/large", "small").sum("us/n", 1).commit();
    // The delegate has the part and is still connected to its group, but its vote is lost.
    await cluster.sleep(0.3 * roundTripMs);
    const send = HostOrderer.prototype.tell;
    using _silent = spyOn(HostOrderer.prototype, "tell").mockImplementation(
      function (this: HostOrderer, ...args) {
        if (this.self !== eu) send.apply(this, args);
      },
    );
    await cluster.sleep(0.4 * roundTripMs);
    cluster.isolate([eu]);
    const result = await pending;
    expect(result.ok && result.results[0].entry!.text() === large).toBeTrue();
    expect((await cluster.at(3).kv.get("eu/large"))!.text()).toBe("small");
    expect((await cluster.at(us).kv.get("us/n"))!.text()).toBe("1");
  }));

test("while a region and the arbiter are lost, only the keys of a transaction in flight are blocked", () =>
  run(
    async (cluster) => {
      const write = (node: number, ...keys: string[]) =>
        keys.reduce((txn, key) => txn.put(key, ""), cluster.at(node).txn() as Txn).commit({
          timeoutMs: 3_000,
        });
      await write(ap, "eu/a", "us/a");
      await cluster.sleep(roundTripMs);
      const reconnect = cluster.isolate([us, ...arbiters]);
      expect(await failure(write(ap, "eu/held", "us/a"))).toMatchObject({
        code: "timeout",
        outcome: "unknown",
      });
      const refused = { code: "no-quorum", outcome: "none", facts: { groups: ["us"] } };
      for (const node of [ap, sa]) {
        expect(await failure(write(node, "eu/free", "us/a"))).toMatchObject(refused);
      }
      expect(await failure(write(ap, "eu/held", "sa/free"))).toMatchObject(refused);
      expect(await cluster.time(() => write(ap, "eu/free", "sa/free"))).toBeLessThan(2 * roundTripMs);
      reconnect();
      while (cluster.at(eu).blocked().length > 0) await cluster.sleep(100);
      expect(await write(ap, "eu/held", "us/a")).toMatchObject({ ok: true });
    },
    {},
    withArbiters(topology),
  ));

test("a retry waits for its parked part, although the result of the other part has moved to that group", async () => {
  // Without distance, so that the move ends before calls are refused as blocked.
  await using cluster = await Cluster.start(topology, { delayMs: () => 0.2 });
  await cluster.sleep(3_000);
  const write = () =>
    cluster.at(ap).txn().sum("sa/count", 1).sum("us/count", 2).put("ap/a", "").commit({
      idempotencyKey: "once",
    });
  const { orderer } = cluster.running(us);
  const propose = orderer.propose.bind(orderer);
  using undecided = spyOn(orderer, "propose").mockImplementation((group, bytes, refused, ...rest) => {
    if (!hasOutcome(bytes)) propose(group, bytes, refused, ...rest);
    else refused(new CarillonError("overloaded", "Cannot propose the decision"));
  });
  await write();
  await cluster.node(ap).admin.moveKeys("us", { from: "sa/count", to: "sa/counu" });
  await cluster.sleep(700);
  const retry = write().catch((error) => error);
  await cluster.sleep(50);
  undecided.mockRestore();
  expect(await retry).toMatchObject({ replayed: true, results: [{ value: 1 }, { value: 2 }, {}] });
});

test("a session continues from the position of a missed command, at a node that lacks the group that has it", () =>
  run(async (cluster) => {
    const write = () => cluster.at(eu).txn().put("eu/a", "").put("us/a", "").commit({ timeoutMs: 200 });
    await cluster.at(eu).txn().put("eu/a", "").put("us/a", "").commit();
    await cluster.sleep(roundTripMs);
    const reconnect = cluster.isolate([us]);
    await failure(write());
    const { position } = await cluster.at(eu).kv.read("eu/plain");
    expect(position.slice(14, 18)).toBe("0004");
    // A group that reports its clock can no longer keep an earlier timestamp.
    await cluster.at(us).kv.get("us/plain", { consistency: "session", after: position.slice(0, -2) + "ff" });
    reconnect();
    const read = (after: string) => cluster.at(us).kv.get("us/plain", { consistency: "session", after });
    await cluster.sleep(3_000);
    const watch = cluster.at(us).kv.watch({ prefix: "us/" }, { after: position })[Symbol.asyncIterator]();
    const first = watch.next();
    expect(await read(position)).toBeNull();
    expect((await first).value.kind).toBe("caught-up");
    await watch.return!();
    const other = (BigInt(`0x${position.slice(0, 14)}`) + 1n).toString(16).padStart(14, "0") +
      position.slice(14);
    expect(await failure(read(other))).toMatchObject({ code: "compacted" });
  }));

test("a watch emits nothing until a group that may have its position is back", () =>
  run(async (cluster) => {
    const { kv } = cluster.at(us);
    const { position } = await cluster.at(us).txn().put("us/a", "").commit();
    const after = (BigInt(`0x${position.slice(0, 14)}`) + 1n).toString(16).padStart(14, "0") +
      position.slice(14);
    const reconnect = cluster.isolate([sa]);
    const ended = failure(kv.watch({ prefix: "us/" }, { after })[Symbol.asyncIterator]().next());
    await cluster.sleep(roundTripMs);
    await kv.put("us/b", "");
    expect(await Promise.race([ended, cluster.sleep(8_000)])).toBeUndefined();
    reconnect();
    expect(await ended).toMatchObject({ code: "compacted" });
  }));

test("groups that share no node drop the commits that both have logged", () =>
  run(async (cluster) => {
    for (let turn = 0; turn < 30; turn++) await cluster.at(ap).txn().put("sa/a", "").put("us/a", "").commit();
    const { parking } = cluster.at(us).replicas.find(({ name }) => name === "us")!;
    expect(parking.commits.size).toBeLessThan(12);
  }, { commitsKept: 4 }));

test("the barrier before a group's removal covers the groups of other nodes", () =>
  run(async (cluster) => {
    const commands = (): number => cluster.at(us).replicas.find(({ name }) => name === "us")!.commands;
    const before = commands();
    await cluster.at(ap).barrier();
    expect(commands()).toBe(before + 1);
  }));

test("the first transaction of a new cluster is not sent whole to all its groups", async () => {
  const groups = topology.groups.map((group) => {
    const nodes = [...new Set([...group.learners, ap])];
    return { ...group, learners: nodes, proposers: nodes, members: nodes };
  });
  await using cluster = await Cluster.start({ ...topology, groups }, { delayMs: () => roundTripMs / 2 });
  using submit = spyOn(Host.prototype, "submit");
  await cluster.at(ap).txn().put("eu/a", "").put("us/a", "").commit();
  const { attempt } = submit.mock.calls.map(([input]) => input).find((input) => input.kind === "attempt")!;
  const keys = [...attempt.payloads.values()].map(([part]) =>
    new TextDecoder().decode(part).match(/eu\/a|us\/a/g)
  );
  expect([attempt.hasCommitVotes, keys]).toEqual([true, [["eu/a"], ["us/a"]]] as never);
});
