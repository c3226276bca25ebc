/** Phases in `Server-Timing`, the slow-request log and the latency metrics. Only distances take time here. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { describe, type Happening, type NodeEvent } from "../../../edge/health/event.ts";
import { Events } from "../../../edge/health/events.ts";
import { serverTiming } from "../../../edge/protocols/http/server_timing.ts";
import { Latency } from "../../../edge/access/latency.ts";
import { PeerCodec } from "../../../services/call/peers/codec.ts";
import { PhaseTimer, withTimer } from "../../../services/phases.ts";
import { Requests } from "../../../services/replica/requests.ts";
import { runtime } from "#runtime";
import { Cluster } from "../../harness/cluster.ts";
import { packed, sumOf } from "../protocols/facades/deno/kit.ts";

const traceparent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

/**
 * Group `near` has n1 to n3, 10 ms apart there and back, and the keys before "f". Group `far` has n4 to n6, 20 ms apart,
 * and the others. A round trip between the two takes 100 ms.
 */
async function twoGroups(slowRequestMs = 0): Promise<Cluster> {
  const [near, far] = [["n1", "n2", "n3"], ["n4", "n5", "n6"]];
  const topology = withMeta(parseTopology({
    nodes: [...near, ...far].map((name) => ({ name })),
    groups: [
      { name: "near", acceptors: near, learners: near, keys: [{ to: "f" }] },
      { name: "far", acceptors: far, learners: far, keys: [{ from: "f" }] },
    ],
  }));
  const cluster = await Cluster.start(topology, {
    delayMs: (from, to) => from === to ? 0 : from < 4 !== to < 4 ? 50 : from < 4 ? 5 : 10,
    options: () => ({ slowRequestMs, etcd: { host: "127.0.0.1", port: 0 } }),
  });
  await cluster.settled();
  // Opens the channels between the groups, and measures their distance.
  await cluster.at("n1").txn().put("a", "0").put("x", "0").commit();
  await cluster.at("n1").kv.put("x", "0");
  await cluster.sleep(1_000);
  return cluster;
}

function send(cluster: Cluster, request: string, body?: unknown, headers = {}): Promise<Response> {
  const [method, path] = request.split(" ") as [string, string];
  const isJson = typeof body === "object" && !(body instanceof ReadableStream || body instanceof Uint8Array);
  return Promise.resolve(
    cluster.node("n1").fetch(
      new Request(`http://localhost${path}`, {
        method,
        headers: { ...headers, ...isJson && { "content-type": "application/json" } },
        body: (isJson ? JSON.stringify(body) : body ?? null) as BodyInit | null,
      }),
    ),
  );
}

/** In whole milliseconds. It also checks that the phases explain the total. */
async function phasesOf(sent: Promise<Response>, status = 200): Promise<Record<string, number>> {
  const response = await sent;
  expect([response.status - response.status % 100, await response.text()]).toContain(status);
  const metrics = response.headers.get("server-timing")!.split(", ").map((one) => one.split(";dur="));
  const { total, ...phases } = Object.fromEntries(metrics.map(([name, ms]) => [name!, Number(ms)]));
  expect(Object.values(phases).reduce((sum, ms) => sum + ms, 0)).toBeCloseTo(total!, 0);
  return Object.fromEntries(
    Object.entries(phases).filter(([, ms]) => ms >= 0.5).map(([name, ms]) => [name, Math.round(ms)]),
  );
}

async function slowRequests(cluster: Cluster): Promise<(NodeEvent & { kind: "slow-request" })[]> {
  const { events } = await cluster.node("n1").admin.events();
  return events.filter((event) => event.kind === "slow-request");
}

test("reads and writes report consensus, and forwarded ones also what the serving node waited for", async () => {
  await using cluster = await twoGroups();
  await cluster.at("n1").log("x-log").create({ group: "far" });
  await cluster.sleep(1_000);
  for (
    const [near, far, body] of [
      ["PUT /v1/kv/a", "PUT /v1/kv/x", "1"],
      ["GET /v1/kv/a", "GET /v1/kv/x"],
      ["GET /v1/kv?prefix=a", "GET /v1/kv?prefix=x"],
      ["GET /v1/count?prefix=a", "GET /v1/count?prefix=x"],
      ["DELETE /v1/kv/a", "DELETE /v1/kv/x"],
    ]
  ) {
    expect(await phasesOf(send(cluster, near!, body)), near).toEqual({ consensus: 10 });
    expect(await phasesOf(send(cluster, far!, body)), far).toEqual({ forwarding: 100, consensus: 20 });
  }
  for (
    const sent of [
      () => send(cluster, "POST /v1/logs/x-log/records", "1"),
      () => send(cluster, "GET /v1/logs/x-log/records"),
      () => send(cluster, "POST /v1/txn", { ops: [{ put: "x", text: "1" }, { put: "y", text: "1" }] }),
      () => send(cluster, "POST /v1/batch", { calls: [{ put: "x", text: "1" }] }),
    ]
  ) expect(await phasesOf(sent()), String(sent)).toEqual({ forwarding: 100, consensus: 20 });
  expect(await phasesOf(send(cluster, "GET /v1/kv?prefix=a&consistency=local"))).toEqual({});
  expect((await send(cluster, "GET /v1/cluster")).headers.get("server-timing")).toBe("total;dur=0");
  // Concurrent waits are not counted twice, which `phasesOf` checks.
  expect((await phasesOf(send(cluster, "GET /v1/kv?prefix=")))["forwarding"]).toBeGreaterThan(100);
});

test("a body that arrives slowly is admission, and a serving node without phases is all forwarding", async () => {
  await using cluster = await twoGroups();
  const body = new ReadableStream({
    async pull(controller) {
      await cluster.sleep(30);
      controller.enqueue(new Uint8Array(1));
      controller.close();
    },
  });
  expect(await phasesOf(send(cluster, "PUT /v1/kv/a", body))).toEqual({ admission: 30, consensus: 10 });
  const codec = new PeerCodec([]);
  cluster.interceptPeerCalls(
    "n1",
    (send) => (node, request, ...rest) =>
      send(node, codec.encode({ ...codec.decode(request) as object, timed: undefined }), ...rest),
  );
  expect(await phasesOf(send(cluster, "PUT /v1/kv/x", "1"))).toEqual({ forwarding: 120 });
});

test("a wait for a transaction of several groups is a conflict, wherever it happens", async () => {
  await using cluster = await twoGroups();
  /** Sends the request to n1 while a transaction holds `a` and `x`. */
  const during = async (
    afterMs: number,
    request: string,
    body?: unknown,
  ): Promise<Record<string, number>> => {
    const holder = cluster.at("n1").txn().check("y", null).put("a", "held").put("x", "held").commit();
    await cluster.sleep(afterMs);
    const phases = await phasesOf(send(cluster, request, body));
    await holder;
    await cluster.sleep(1_000);
    return phases;
  };
  expect(await during(90, "PUT /v1/kv/b", "1")).toEqual({ consensus: 10 });
  expect(await during(90, "PUT /v1/kv/a", "1")).toEqual({ consensus: 10, conflict: expect.any(Number) });
  expect(await during(90, "GET /v1/kv/a")).toEqual({ consensus: 10, conflict: expect.any(Number) });
  expect(await during(20, "PUT /v1/kv/x", "1")).toEqual({
    forwarding: 100,
    consensus: 20,
    conflict: expect.any(Number),
  });
  // Only the far group's vote has to wait, and n1 has no replica of that.
  const txn = { ops: [{ get: "x" }, { put: "b", text: "1" }] };
  expect(await during(10, "POST /v1/txn", txn)).toEqual({
    consensus: expect.any(Number),
    conflict: expect.any(Number),
  });
  expect(await phasesOf(send(cluster, "POST /v1/txn", txn))).toEqual({ consensus: expect.any(Number) });
});

test("a slow request is logged with its phases, group and trace, but not its key", async () => {
  await using cluster = await twoGroups(100);
  await send(cluster, "PUT /v1/kv/a", "fast", { traceparent });
  await send(cluster, "GET /v1/kv/a?wait=2s", undefined, {
    "if-none-match": `"${(await cluster.at("n1").kv.get("a"))!.version}"`,
  });
  await send(cluster, "PUT /v1/kv/x-secret", "1", { traceparent });
  await send(cluster, "GET /v1/kv/x-secret", undefined, { traceparent: "00-forged text" });
  cluster.isolate(["n1"]);
  await send(cluster, "PUT /v1/kv/a?timeout=300ms", "1");
  const [put, get, failed, ...others] = await slowRequests(cluster);
  expect(others).toEqual([]);
  expect(put).toMatchObject({ ms: 120, phases: { forwarding: 100, consensus: 20 }, traceparent, skipped: 0 });
  expect(describe(put!).replace(/n[456]/, "n4")).toBe(
    `took 120 ms for PUT /v1/kv/{key} (201) in group far at node n4; forwarding 100 ms, consensus 20 ms; traceparent ${traceparent}`,
  );
  expect(JSON.stringify([put, get])).not.toMatch(/secret|forged/);
  expect(failed).toMatchObject({ status: "504", groups: ["near"], phases: { consensus: failed!.ms } });
});

test("calls in a batch, of etcd and of Deno KV are logged too", async () => {
  await using cluster = await twoGroups(5);
  const calls = [{ put: "a", text: "1" }, { get: "x" }];
  await (await send(cluster, "POST /v1/batch", { calls }, { traceparent })).text();
  await send(cluster, "POST /v1/deno/app/atomic_write", sumOf(packed("n"), 1), { traceparent });
  await fetch(`${cluster.node("n1").etcdUrl}/v3/kv/put`, {
    method: "POST",
    headers: { traceparent },
    body: JSON.stringify({ key: btoa("k"), value: btoa("v") }),
  });
  const logged = (await slowRequests(cluster)).map(({ request, status, groups, phases, traceparent }) =>
    [request, status, groups, phases.consensus! >= 9.9, traceparent].join(" ")
  );
  expect(logged).toEqual([
    `put in POST /v1/batch 204 near true ${traceparent}`,
    `get in POST /v1/batch 200 far true ${traceparent}`,
    `POST /v1/deno/{database}/{method} 200 near true ${traceparent}`,
    `etcd KV/Put OK near true ${traceparent}`,
  ]);
});

test("the log is rate-limited, and the metrics count every request by its group", async () => {
  await using cluster = await twoGroups(100);
  await Promise.all(Array.from({ length: 25 }, (_, index) => send(cluster, `PUT /v1/kv/x${index}`, "1")));
  expect((await slowRequests(cluster)).length).toBe(10);
  await cluster.sleep(10_000);
  await send(cluster, "POST /v1/txn", { ops: [{ put: "a", text: "1" }, { put: "x", text: "1" }] });
  expect((await slowRequests(cluster)).slice(10)).toMatchObject([{ groups: ["far", "near"], skipped: 15 }]);
  await send(cluster, "GET /v1/kv/a?consistency=local");
  const metrics = await cluster.node("n1").admin.metrics();
  expect(metrics.match(/^carillon_(request_duration_seconds_count|slow_requests_total).*/gm)).toEqual([
    'carillon_request_duration_seconds_count{group="far",kind="write"} 25',
    'carillon_request_duration_seconds_count{group="(several)",kind="write"} 1',
    'carillon_request_duration_seconds_count{group="near",kind="read"} 1',
    'carillon_slow_requests_total{group="far",kind="write"} 25',
    'carillon_slow_requests_total{group="(several)",kind="write"} 1',
    'carillon_slow_requests_total{group="near",kind="read"} 0',
  ]);
  const consensus = /_phase_seconds_total\{group="far",kind="write",phase="consensus"\} (.*)/.exec(metrics);
  expect(Number(consensus![1])).toBeCloseTo(25 * 0.02, 1);
});

test("a whole burst is logged, however the clock's fraction rounds", () => {
  const bursts = Array.from({ length: 1_000 }, (_, step) => {
    const nowMs = 1_000 + step * 97.123;
    const latency = new Latency({ slowMs: 1, groupName: String, tell: () => {} });
    const timer = new PhaseTimer({ mono: () => nowMs }, nowMs);
    timer.onCall(true);
    return Array.from({ length: 25 }, () => latency.observe(timer, 120)).filter(Boolean).length;
  });
  expect(new Set(bursts)).toEqual(new Set([10]));
});

test("the number of series is bounded, and a group that is created again continues its series", () => {
  const latency = new Latency({ slowMs: 0, groupName: (id) => `g${id === 2 ? 1 : id}`, tell: () => {} });
  for (let group = 1; group <= 500; group++) {
    const timer = new PhaseTimer({ mono: () => 0 });
    timer.onCall(true);
    timer.onWrite(group);
    expect(latency.observe(timer, 1e6)).toBe(false);
  }
  const counts = Array.from(latency.series, ({ group, duration }) => `${group} ${duration.view().count}`);
  expect([counts.length, counts[0], counts.at(-1)]).toEqual([100, "g1 2", "(other) 400"]);
});

test("slow requests do not evict other events", () => {
  const events = new Events(runtime.clock, "n1");
  const slow = { kind: "slow-request", request: "", status: "", phases: {}, groups: [], skipped: 0 } as const;
  events.tell({ kind: "disk-full" });
  const first = events.last;
  for (let ms = 1; ms <= 3_000; ms++) events.tell({ ...slow, ms } satisfies Happening);
  expect(events.after(null).map(({ kind }) => kind)).toEqual(["disk-full", ...Array(100).fill(slow.kind)]);
  expect(events.after(first).at(0)).toMatchObject({ ms: 2_901 });
  expect(events.after(events.last)).toEqual([]);
});

test("the phases of a put cost one clock read", async () => {
  await using cluster = await twoGroups();
  let reads = 0;
  const mono = (): number => cluster.running(1).orderer.multiGroup.clock().mono;
  const timer = new PhaseTimer({ mono: () => (reads++, mono()) }, mono());
  timer.onCall(true);
  await cluster.at("n1").kv.put("a", "1", withTimer({}, timer));
  expect([reads, timer.times()]).toEqual([1, { consensus: 10 }]);
});

test("a wait without a phase is not added to the next one", async () => {
  let nowMs = 0;
  const requests = new Requests(() => () => {}, { timeoutMs: 1, timeoutMsMax: 1 });
  const timer = new PhaseTimer({ mono: () => nowMs });
  const call = { what: () => "read", write: false, options: withTimer({}, timer) };
  timer.onCall(false);
  await requests.ask(call, (request) => requests.settle(request, nowMs += 500));
  await requests.ask({ ...call, phase: "storage" }, (request) => requests.settle(request, nowMs += 3));
  expect(timer.times()).toEqual({ storage: 3 });
});

test("a short wait within a longer one reports no more than it took", () => {
  let nowMs = 0;
  const timer = new PhaseTimer({ mono: () => nowMs });
  timer.beginWait();
  nowMs += 50;
  timer.endWait("forwarding", timer.beginWait(), {});
  nowMs += 48;
  const beganMs = timer.beginWait();
  nowMs += 2;
  timer.endWait("forwarding", beganMs, { conflict: 1 });
  expect(timer.times()).toEqual({ forwarding: 99, conflict: 1 });
});

test("durations are written to a hundredth of a millisecond", () => {
  const timer = new PhaseTimer({ mono: () => 0 });
  Object.assign(timer, { admission: 0.004, forwarding: 0.05, consensus: 179.999, conflict: 4.1 });
  expect(serverTiming(184.256, timer)).toBe(
    "total;dur=184.26, forwarding;dur=0.05, consensus;dur=180, conflict;dur=4.1",
  );
});
