/** `place` and `locate` in a cluster of three regions, embedded and over HTTP. */
import { expect, spyOn, test } from "bun:test";
import { CarillonError } from "../../../core/errors.ts";
import { mayBePlacedSince, withLastJob } from "../../../edge/cluster/changes/last_placements.ts";
import { type ClusterDocument, withMeta } from "../../../edge/cluster/document/document.ts";
import { parseCluster } from "../../../edge/cluster/regions/input.ts";
import { type CarillonWithAdmin, open, type Placement } from "../../../mod.ts";
import { baseLevel, currentLevel } from "../../../services/call/levels/command_levels.ts";
import { MoveMismatch } from "../../../services/call/ordering/move_steps.ts";
import { createLog } from "../../../services/dispatch/logs/create.ts";
import { Logs } from "../../../services/log/logs.ts";
import { Cluster } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";
import { atLevel } from "../../harness/held.ts";
import { reaching } from "../../harness/marks.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { nodesIn } from "./regional.ts";

const erasure = expect.stringMatching(/^e1/);
const topology = withMeta(parseCluster({
  nodes: nodesIn({ fra: 1, iad: 1, sin: 1 }),
  regions: [{ name: "fra" }, { name: "iad" }, { name: "sin" }],
}));
const homeIn = (name: string) => ({ region: name, group: name });
const [fra, iad, sin] = [homeIn("fra"), homeIn("iad"), homeIn("sin")];

async function start(): Promise<Cluster> {
  const cluster = await Cluster.start(topology);
  await cluster.settled();
  return cluster;
}

async function refusesBadArguments(carillon: CarillonWithAdmin & Placement): Promise<void> {
  const messages = [];
  for (
    const call of [
      () => carillon.place("", "sin"),
      () => carillon.place(undefined as never, "sin"),
      () => carillon.place("t/\ud800", "sin"),
      () => carillon.place("t/", "syd"),
      () => carillon.place("t/", "sin", { dryrun: true } as never),
      () => carillon.place("t/", "sin", { keepHistory: true }),
      () => carillon.place("etcd/k/", "sin"),
    ]
  ) {
    const { code, outcome, message } = await failure(call());
    expect([code, outcome]).toEqual(["bad-request", "none"]);
    messages.push(message);
  }
  expect(messages.slice(3)).toEqual([
    'Cannot place "t/" in "syd": "syd" cannot be the home of a prefix; the choices are fra, iad, sin. Nothing was changed; try: carillon regions ls',
    expect.stringContaining('did you mean "dryRun"'),
    expect.stringContaining("would end their history"),
    expect.stringContaining("must stay in one group"),
  ]);
  expect((await carillon.admin.config()).version).toBe(1);
}

for (const flavour of ["embedded", "client"]) {
  const handle = async (cluster: Cluster) => flavour === "client" ? await cluster.client(2) : cluster.node(2);

  slow.test(`${flavour}: place takes keys and logs along, is safe to repeat, and works right after a move`, async () => {
    await using cluster = await start();
    const carillon = await handle(cluster);
    await carillon.kv.put("t/42/name", "Ada");
    await carillon.log("t/42/events").create();
    await carillon.log("t/42/events").append("first");
    const placed = { prefix: "t/42/", ...sin, from: [fra], endsHistory: true };
    expect(await carillon.place("t/42/", "sin", { dryRun: true })).toEqual(placed);
    expect((await carillon.locate("t/42/")).region).toBe("fra");
    expect(await carillon.place("t/42/", "sin")).toEqual({ ...placed, erasure });
    expect(await cluster.node(1).locate("t/42/"))
      .toEqual({ prefix: "t/42/", region: "sin", homes: [sin], hasGlobalData: false, movingTo: null });
    expect(await carillon.place("t/42/", "sin")).toEqual({
      ...placed,
      from: [],
      endsHistory: false,
      erasure,
    });
    expect(await carillon.locate("t/", { local: true })).toMatchObject({ region: null, homes: [fra, sin] });
    for (const region of ["fra", "sin", "iad"]) await carillon.place("t/42/", region);
    expect((await carillon.logs()).map(({ name, group }) => [name, group])).toEqual([["t/42/events", "iad"]]);
    expect((await carillon.log("t/42/events").read()).records.map((record) => record.text())).toEqual([
      "first",
    ]);
    expect((await carillon.kv.get("t/42/name"))?.text()).toBe("Ada");
    const { records } = await carillon.admin.audit();
    expect(records.map(({ action, target, details }) => `${action} ${target} ${details}`))
      .toEqual(["iad", "sin", "fra", "sin"].map((region) => `place t/42/ region=${region}`));
  });

  slow.test(`${flavour}: bad arguments are refused, a timeout says that the move continues, and a cancellation or failure ends the wait`, async () => {
    await using cluster = await start();
    const carillon = await handle(cluster);
    await refusesBadArguments(carillon);
    await carillon.place("t/1/", "iad");
    const heal = cluster.partition([3]);
    expect(await failure(carillon.place("t/2/", "sin", { timeoutMs: 3_000 }))).toMatchObject({
      code: "timeout",
      outcome: "unknown",
      retryable: true,
      message:
        'Cannot place "t/2/" in "sin" within 3000 ms. The move continues; repeat the call to wait for it. It waits for group sin, which has no quorum',
    });
    expect(await carillon.locate("t/2/")).toMatchObject({ region: "fra", movingTo: "sin" });
    const cancelled = failure(carillon.place("t/2/", "sin"));
    const other = carillon.place("t/3/", "sin");
    await cluster.sleep(500);
    await carillon.admin.cancelMoves("sin", { prefix: "t/2/" });
    expect(await cancelled).toMatchObject({
      code: "exists-differently",
      message: expect.stringContaining("the move was cancelled, or another one has followed it"),
    });
    heal();
    expect(await other).toMatchObject(sin);
    using _ = spyOn(cluster.at(1), "moveKeys").mockRejectedValue(new MoveMismatch("keys"));
    expect(await failure(carillon.place("t/4/", "sin"))).toMatchObject({
      code: "exists-differently",
      message: expect.stringContaining("The move was cancelled, and group fra keeps the keys"),
    });
  });
}

slow.test(
  "calls for one prefix take turns, and the last one decides",
  reaching(["job: waits for an earlier one"], async () => {
    await using cluster = await start();
    const carillon = cluster.node(1);
    await carillon.log("t/1/events").create();
    const heal = cluster.partition([3]);
    const calls = [];
    for (const region of ["sin", "iad", "fra"]) {
      calls.push(carillon.place("t/1/", region));
      await until("it is queued", async () => (await carillon.locate("t/1/")).movingTo === region);
    }
    heal();
    const placed = await Promise.all(calls);
    expect(placed.map(({ region }) => region)).toEqual(["sin", "iad", "fra"]);
    expect((await carillon.locate("t/1/")).homes).toEqual([fra]);
  }),
);

slow.test("a prefix that is cut moves as a whole, and its global part stays global", async () => {
  await using cluster = await start();
  const carillon = cluster.node(1);
  await carillon.place("t/1/a/", "iad");
  await carillon.admin.addGlobal("t/1/public/");
  await until("it is global", async () => (await carillon.admin.config()).pending.length === 0);
  await carillon.log("t/1/public/news").create();
  expect((await carillon.place("t/1/", "sin")).from).toEqual([fra, iad]);
  expect(await carillon.locate("t/1/")).toMatchObject({ region: "sin", hasGlobalData: true });
  expect((await carillon.admin.config()).global!.keys).toEqual([{ from: "t/1/public/", to: "t/1/public0" }]);
  expect((await carillon.logs())[0]!.group).toBe("global");
  expect((await failure(carillon.place("t/1/public/", "sin"))).message).toContain(
    "only an operator can undo",
  );
  expect((await failure(carillon.place("t/2/", "global"))).message).toContain("cannot be the home");
});

slow.test(
  "a tenant without logs starts no log move, but one that is created during the move follows",
  reaching(["job: has listed its logs"], async () => {
    await using cluster = await start();
    const carillon = cluster.node(2);
    await carillon.place("t/0/", "sin");
    // No step waits for the reconciler's poll.
    expect(await cluster.time(() => carillon.place("t/1/", "sin"))).toBeLessThan(125);
    expect(cluster.node(2).components.topology).not.toHaveProperty("logBatches");
    const paused = cluster.pauseAt("move: about to hand over");
    const placing = carillon.place("t/2/", "sin");
    const { resume } = await paused;
    const creating = carillon.log("t/2/late").create();
    await cluster.sleep(100);
    resume();
    await creating;
    await placing;
    expect((await carillon.logs()).map(({ group }) => group)).toEqual(["sin"]);
  }),
);

/** Node 3 is a replica of fra that the others can do without. */
async function startWithSpare(level: number = currentLevel): Promise<Cluster> {
  const regions = [{ name: "fra" }, { name: "sin" }];
  const cluster = await Cluster.start(
    withMeta(parseCluster({ nodes: nodesIn({ fra: 3, sin: 1 }), regions })),
    atLevel(level),
  );
  await cluster.settled(level);
  await cluster.node(1).place("t/1/", "sin");
  await cluster.node(3).log("first").create();
  return cluster;
}

function withoutChecks(cluster: Cluster): void {
  for (const node of [1, 2, 3, 4]) cluster.control(node).placer!.checkNewLog = () => Promise.resolve();
}

slow.test(
  "a late creation lands at its moved prefix although no node checks it, unless it names a group",
  reaching(["job: the catalog refuses a late log"], async () => {
    await using cluster = await startWithSpare();
    withoutChecks(cluster);
    await cluster.node(1).place("t/3/", "sin");
    await cluster.node(1).place("t/3/", "fra");
    await cluster.sleep(100);
    const heal = cluster.partition([3]);
    // The creator knows an earlier fence of the second prefix, and none of the first.
    const creating = Promise.all([
      cluster.node(3).log("t/2/late").create(),
      cluster.node(3).log("t/3/late").create(),
      cluster.node(3).log("t/2/chosen").create({ group: "fra" }),
    ]);
    await Promise.all(["t/2/", "t/3/"].map((prefix) => cluster.node(1).place(prefix, "sin")));
    heal();
    expect((await creating).map(({ created, group }) => created && group)).toEqual(["sin", "sin", "fra"]);
  }),
);

slow.test("a late dead-letter log is created beside its queue, which has moved meanwhile", async () => {
  await using cluster = await startWithSpare();
  const log = cluster.node(3).log("t/2/jobs");
  await log.create();
  await log.append("job");
  const queue = log.consumer("worker");
  const { jobs } = await queue.take();
  const { listIn } = Logs.prototype;
  using _ = spyOn(Logs.prototype, "listIn").mockImplementationOnce(async function (this: Logs, ...args) {
    await cluster.node(1).place("t/2/", "sin");
    return await listIn.apply(this, args);
  });
  expect(await queue.settle({ fail: [jobs[0]!.id] })).toMatchObject({ lost: [] });
  expect(await cluster.node(1).log("t/2/jobs-failed").info()).toMatchObject({ group: "sin", next: 1 });
});

slow.test("a creation that is ordered after its call has timed out leaves no log behind", async () => {
  await using cluster = await startWithSpare();
  withoutChecks(cluster);
  const heal = cluster.partition([3]);
  await failure(cluster.node(3).log("t/2/late").create({ timeoutMs: 100 }));
  await cluster.node(1).place("t/2/", "sin");
  heal();
  await cluster.sleep(3_000);
  expect((await cluster.node(1).locate("t/2/")).homes).toEqual([sin]);
});

slow.test("the removal of a region fences the logs that it takes along", async () => {
  await using cluster = await startWithSpare();
  await cluster.node(1).admin.removeRegion("sin", { to: "fra" });
  const { machine } = cluster.at(1).context.replicas.catalog();
  await until("all names are fenced", () => machine.rankRequired("other/log") > 0);
});

slow.test("during an upgrade, a prefix moves without a fence, and an isolated creator notices", async () => {
  await using cluster = await startWithSpare(baseLevel);
  withoutChecks(cluster);
  const heal = cluster.partition([3]);
  const creating = cluster.node(3).log("t/2/late").create();
  await cluster.node(1).place("t/2/", "sin");
  heal();
  expect((await creating).group).toBe("sin");
  expect(cluster.at(1).context.replicas.catalog().machine.rankRequired("t/2/late")).toBe(0);
});

slow.test(
  "a log follows its key although its creator learns of a move of keys alone only after its end",
  reaching(["job: has missed a new log"], async () => {
    await using cluster = await startWithSpare();
    const heal = cluster.partition([3]);
    const creating = cluster.node(3).log("t/2/late").create();
    await cluster.node(1).admin.moveKeys("sin", { from: "t/2/", to: "t/3" });
    await until("the keys have moved", () => cluster.control(1).config().moveJobs === undefined);
    heal();
    expect((await creating).created).toBe(true);
    await until("the log has followed", async () => (await cluster.node(1).locate("t/2/")).region === "sin");
  }),
);

slow.test("a creation compares its retention with that of the group to which the log has just moved", async () => {
  await using cluster = await startWithSpare();
  const [log, retention] = [cluster.node(1).log("first"), { records: 5 }];
  await log.append("record");
  // The source keeps its copy, and the move falls between the creation's first check and its comparison.
  for (const node of [1, 2, 3]) {
    spyOn(cluster.at(node).logMover, "clear").mockReturnValue(new Promise(() => {}));
  }
  const { context, context: { anywhere } } = cluster.at(3);
  const order = anywhere.orderForLog;
  spyOn(anywhere, "orderForLog").mockImplementationOnce(async (command) => {
    await cluster.node(1).admin.moveLogs("sin", { name: "first" });
    await until("the log has moved", async () => (await log.info()).group === "sin");
    await log.retain(retention);
    return await order(command);
  });
  expect(await createLog(context, "first", { consumers: ["worker"], retention }))
    .toMatchObject({ group: "sin", retention, created: false });
});

slow.test.each(["times out", "loses its node"])(
  "a poll that %s does not undo a later placement",
  async (how) => {
    await using cluster = await start();
    await using client = await open([cluster.url(2), cluster.url(1)], { nearest: false });
    const heal = cluster.partition([3]);
    const first = client.place("t/", "sin", { timeoutMs: 200_000 }).catch(({ code }) => code);
    await until("the move has begun", () => cluster.control(1).config().moveJobs !== undefined);
    const later = cluster.node(1).place("t/", "fra", { timeoutMs: 200_000 });
    await cluster.sleep(500);
    // A closed placer fails its calls as a stopping node does, and the configuration group keeps its quorum.
    if (how === "loses its node") cluster.control(2).placer!.close();
    await cluster.sleep(how === "times out" ? 62_000 : 2_000);
    expect(cluster.control(1).config().moveJobs).toHaveLength(2);
    heal();
    await later;
    expect([{ prefix: "t/", ...sin, from: [fra], endsHistory: true, erasure }, "exists-differently"])
      .toContainEqual(
        await first,
      );
    expect(await client.locate("t/")).toMatchObject({ region: "fra", movingTo: null });
  },
);

test("a call that names a job starts none, and does not wait for that of another prefix", async () => {
  await using cluster = await start();
  const client = await cluster.client(1);
  cluster.partition([3]);
  const job = (await failure(client.place("other/", "sin", { timeoutMs: 3_000 }))).facts["job"] as number;
  expect(await failure(client.place("t/", "iad", { job }))).toMatchObject({ code: "exists-differently" });
  expect(await client.locate("t/")).toMatchObject({ region: "fra", movingTo: null });
});

slow.test.each([false, true])("a client leaves a frozen node; dry run: %p", async (dryRun) => {
  await using cluster = await start();
  await using client = await open([cluster.url(3), cluster.url(1)], { nearest: false });
  await client.kv.put("t/name", "Ada");
  cluster.pause(3);
  expect(await cluster.time(() => client.place("t/", "iad", { dryRun }))).toBeLessThan(15_000);
});

/** A client whose first request that may start a move gets no result. `meanwhile` may pass that request on. */
function losingResponse(
  cluster: Cluster,
  meanwhile: (send: () => Promise<unknown>) => Promise<unknown>,
): ReturnType<Cluster["client"]> {
  const placer = cluster.control(2).placer!;
  const place = placer.place.bind(placer);
  placer.place = async (prefix, region, options, audit) => {
    if (options.dryRun) return await place(prefix, region, options, audit);
    placer.place = place;
    await meanwhile(() => place(prefix, region, { lastJob: options.lastJob }, audit));
    throw new CarillonError("closed", "Cannot respond: the node is closed", { outcome: "unknown" });
  };
  return cluster.client(2);
}

slow.test(
  "a request that is resent after its move has ended does not undo a later placement",
  reaching(["place: the prefix may have been placed since the dry run"], async () => {
    await using cluster = await start();
    const client = await losingResponse(cluster, async (send) => {
      await send();
      await cluster.node(1).place("t/", "fra");
    });
    expect(await failure(client.place("t/", "sin"))).toMatchObject({
      code: "exists-differently",
      outcome: "unknown",
    });
    expect(await client.locate("t/")).toMatchObject({ region: "fra", movingTo: null });
    expect((await client.place("t/", "sin")).region).toBe("sin");
  }),
);

slow.test("a resent request succeeds, and a late copy of the first does not undo a later placement", async () => {
  await using cluster = await start();
  let sendLate = (): Promise<unknown> => Promise.resolve();
  const client = await losingResponse(cluster, (send) => Promise.resolve(sendLate = send));
  expect((await client.place("t/", "sin")).region).toBe("sin");
  await client.place("t/", "fra");
  expect(await failure(sendLate())).toMatchObject({ code: "exists-differently" });
  expect(await client.locate("t/")).toMatchObject({ region: "fra", movingTo: null });
});

slow.test("a resent request succeeds if its move has ended, and concurrent ones all do", async () => {
  await using cluster = await start();
  const client = await losingResponse(cluster, (send) => send());
  expect((await client.place("t/", "sin")).region).toBe("sin");
  // Some of these prefixes share a slot, and so meet the job of another.
  const requests = spyOn(cluster.control(2).placer!, "place");
  const placed = await Promise.all(
    Array.from({ length: 24 }, (_, index) => client.place(`u/${index}/`, "iad")),
  );
  expect(new Set(placed.map(({ region }) => region))).toEqual(new Set(["iad"]));
  expect(requests).toHaveBeenCalledTimes(2 * placed.length);
});

test("a later job may be a prefix's own, unless it is unfinished and has another prefix", () => {
  const isRefused = (since: number, open: Record<number, string>): boolean => {
    const moveJobs = Object.entries(open).map(([id, from]) => ({ id: Number(id), from }));
    const document = withLastJob({ moveJobsStarted: 7 } as ClusterDocument, "t/");
    return mayBePlacedSince({ ...document, moveJobs } as unknown as ClusterDocument, "t/", since);
  };
  expect([isRefused(7, {}), isRefused(5, { 6: "u/", 7: "v/" })]).toEqual([false, false]);
  expect([isRefused(5, { 6: "t/", 7: "v/" }), isRefused(5, { 5: "u/", 7: "v/", 8: "w/" })])
    .toEqual([true, true]);
});
