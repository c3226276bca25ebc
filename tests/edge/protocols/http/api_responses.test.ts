/**
 * Every response that the description of the API names can be provoked. (That it names all responses, the tests of
 * this folder check with each of their requests: see `described.ts`.)
 */
import { expect, spyOn, test } from "bun:test";
import { runtime } from "#runtime";
import { CarillonError, type ErrorCode } from "../../../../core/errors.ts";
import type { TopologyInput } from "../../../../core/topology.ts";
import type { Queue } from "../../../../services/api.ts";
import { Admission } from "../../../../edge/access/admission.ts";
import { Tokens } from "../../../../edge/access/tokens.ts";
import type { ClusterControl } from "../../../../edge/cluster/control.ts";
import { Events } from "../../../../edge/health/events.ts";
import { onVirtualTime } from "../../../harness/virtual_time.ts";
import { answerOf, answersOf } from "./described.ts";
import { type AppContext, startNodes, type TestCluster, type TestNode } from "./nodes.ts";
import {
  type Additions,
  called,
  type Described,
  described,
  replaceGone,
  requestFor,
  writes,
} from "./requests.ts";

onVirtualTime();

/** Responses that no test can bring about, and why. */
const impossible: Readonly<Record<string, string>> = {
  "500 internal": "it would take a fault in the code",
};

const seen = new Set<string>();

async function ask({ request }: TestNode, what: Described, additions?: Additions): Promise<void> {
  const response = await request(...requestFor(what, additions));
  seen.add(`${what.operation.id} ${await answerOf(response)}`);
  await response.body?.cancel();
}

async function askAll(node: TestNode, whats: readonly Described[], additions?: Additions): Promise<void> {
  await Promise.all(whats.map((what) => ask(node, what, additions)));
}

/** A node with a few entries, a log and messages. */
async function start(
  context: Partial<AppContext> = {},
  topology: TopologyInput = { nodes: [{ name: "n1", link: "n1:4101" }] },
): Promise<TestCluster & { readonly node: TestNode }> {
  const cluster = await startNodes(topology, () => context);
  const node = cluster.nodes[0]!;
  await node.services.kv.put("user/ada", "hello");
  await node.services.log("audit").create();
  await node.services.log("audit").append("one");
  if (topology.nodes!.length === 1) {
    await node.services.log("audit").consumer("other").seek(0);
    const consumer = node.services.log("audit").consumer("mailer");
    await consumer.settle({ done: [(await consumer.take()).jobs[0]!.id] });
  }
  await node.services.multicast([cluster.topology.groups[0]!.name], "one");
  return Object.assign(cluster, { node });
}

test("what works, and what a request can do wrong", async () => {
  await using cluster = await start();
  const { node } = cluster;
  await replaceGone(node);
  for (const what of described) await ask(node, what);
  await askAll(node, described, { query: { limt: "1" } });
  await askAll(node, called("getBackup"), { query: { log: "absent" } });
  await askAll(node, writes, { headers: { "content-encoding": "gzip" } });
  await askAll(node, writes, { body: "x".repeat(3 << 20) });
  // Each body never ends.
  const late = (what: Described): Promise<void> =>
    ask(node, what, { query: { timeout: "1ms" }, body: new ReadableStream() });
  await Promise.all(writes.map(late));
});

test("a write whose client has seen a position that the node cannot follow", async () => {
  await using cluster = await start();
  for (const after of ["soon", "0fffffffffffff000100"]) {
    await askAll(cluster.node, writes, { headers: { "carillon-after": after } });
  }
});

test("keys", async () => {
  await using cluster = await start();
  const { node } = cluster;
  const inPath = called("putEntry", "getEntry", "deleteEntry");
  const inQuery = called("putBinaryEntry", "scanEntries", "deleteEntries", "renewEntry");
  const ada = { path: { key: "user/ada" }, query: { key64: btoa("user/ada") } };
  const ways = (add: Additions, { path, query }: typeof ada): Promise<unknown> =>
    Promise.all([askAll(node, inPath, { ...add, path }), askAll(node, inQuery, { ...add, query })]);
  const entry = await node.services.kv.get("user/ada");
  await askAll(node, called("renewEntry"));
  await askAll(node, called("getEntry"), { headers: { "if-none-match": `"${entry!.version}"` } });
  await askAll(node, called("scanEntries"), { headers: { "if-none-match": "*" }, query: ada.query });
  await ways({ headers: { "if-match": '"7"' } }, ada);
  await ways({}, { path: { key: "%ff" }, query: { key64: "***" } });
  await ways({}, { path: { key: "k".repeat(2_177) }, query: { key64: "k".repeat(4_000) } });
  await askAll(node, called("watchEntries"), { query: { key64: "***" } });
  await askAll(node, called("putEntries"), { headers: { "content-type": "text/plain" } });
  await askAll(node, called("watchEntries"), { query: { key: "k".repeat(2_177) } });
  await askAll(node, called("countEntries", "revertEntries", "purgeEntries"), { query: { prefix64: "***" } });
  await askAll(node, called("countEntries", "revertEntries", "purgeEntries"), {
    query: { prefix: "k".repeat(2_177) },
  });
  await askAll(node, called("scanEntries", "revertEntries"), { query: { cursor: "made-up" } });
  await ways({}, { path: { key: "user/eve" }, query: { key64: btoa("user/eve") } });
  await ask(node, called("putBinaryEntry")[0]!);
  await ask(node, called("putBinaryEntry")[0]!);
  await using sparse = await startNodes({
    nodes: [{ name: "n1" }],
    groups: [{ name: "x", keys: [{ from: "x" }] }],
  });
  await askAll(node, called("addEntry"), { query: { prefix64: "***" } });
  for (const key64 of ["***", "k".repeat(4_000)]) {
    await askAll(node, called("incrementEntry"), { query: { key64 } });
  }
  await askAll(sparse.nodes[0]!, called("incrementEntry"));
  await askAll(node, called("deleteEntries"), { query: { prefix: "none/" } });
  await askAll(sparse.nodes[0]!, [...inPath, ...inQuery, ...called("putEntries", "addEntry")], { query: {} });
  await askAll(sparse.nodes[0]!, called("scanEntries"), { query: ada.query });
  await askAll(sparse.nodes[0]!, called("watchEntries"), { query: { key: "a" } });
});

test("logs, groups and names that are not there", async () => {
  const groups = [{ name: "main", keys: [{ to: "z" }] }, { name: "other", keys: [{ from: "z" }] }];
  await using cluster = await start({}, { nodes: [{ name: "n1" }], groups });
  const { node } = cluster;
  const ofLog = described.filter(({ path }) => path.startsWith("/v1/logs/{log}"));
  await askAll(node, ofLog.filter(({ operation }) => operation.id !== "createLog"), {
    path: { log: "none" },
  });
  await askAll(node, called("createLog"), { path: { log: "new" } });
  for (const groups of [undefined, [null], [{ name: "x" }], Array(1_001).fill(0)]) {
    await askAll(node, called("addGroups"), { body: JSON.stringify({ groups }) });
  }
  await askAll(node, called("createLog"), { body: '{"group":"none"}' });
  await askAll(node, called("createLog"), { body: '{"group":"other"}' });
  await askAll(node, called("createLog"), { headers: { "if-none-match": "*" } });
  await askAll(node, called("listLogs"), { query: { cursor: "a:b" } });
  await askAll(node, called("appendRecords"), { headers: { "carillon-expect-offset": "9" } });
  await askAll(node, called("appendToLogs"), { query: { logs: "none" }, body: "x" });
  await node.services.log("audit").append("two");
  await askAll(node, called("settleRecords"), { query: { release: "1-1-1" } });
  await node.services.log("far").create({ group: "other" });
  await askAll(node, called("settleRecords"), { query: { fail: "0-1-1", failures: "far" } });
  await askAll(node, called("multicast", "followMessages", "followOrder"), { query: { groups: "none" } });
  const many = Array.from({ length: 65 }, (_, index) => `g${index}`).join(",");
  await askAll(node, called("followMessages", "followOrder"), { query: { groups: many } });
  await askAll(node, called("readRecords"), { query: { from: "9" } });
  await askAll(node, called("trimLog"), { query: { before: "9" } });
  await askAll(node, called("moveConsumer"), { query: { from: "9" } });
  await askAll(node, called("delayRecords"), { body: '{"delays":[{"offset":9,"untilMs":1}]}' });
  await askAll(node, called("moveConsumer", "delayRecords", "restoreJobs"), { body: "x".repeat(5 << 20) });
  await askAll(node, called("getRecord"), { path: { offset: "9" } });
  await askAll(node, called("getRecord"), { headers: { "if-none-match": "*" } });
  await askAll(node, called("getRecord"), { headers: { "if-match": '"7"' } });
  await node.services.log("audit").trim(1, { insist: true });
  await askAll(node, called("readRecords"), { query: { from: "0" } });
  await askAll(node, called("getRecord"));
  await askAll(node, called("explainError"), { path: { code: "none" } });
});

test("a revert whose key is written after it began", async () => {
  await using cluster = await start();
  const { kv } = cluster.node.services;
  const [{ version: to }, { version: from }] = [await kv.increment("n"), await kv.increment("n")];
  await kv.increment("n");
  // As after a step that had nothing to write.
  const cursor = `${to}${from}AW4~`;
  const response = await cluster.node.request(`/v1/revert?key=n&to=${to}&cursor=${cursor}`, {
    method: "POST",
  });
  seen.add(`revertEntries ${await answerOf(response)}`);
});

test("transactions that cannot be", async () => {
  await using cluster = await start();
  const commit = ({ nodes: [node] }: TestCluster, body: unknown): Promise<void> =>
    ask(node!, called("commitTransaction")[0]!, { body: JSON.stringify(body) });
  await commit(cluster, { ops: [{ get: "" }] });
  await commit(cluster, { checks: [{ key: "a", version: "1" }] });
  await commit(cluster, { checks: [{ key: "user/ada", version: null }] });
  await commit(cluster, { ops: [{ append: "none", text: "x" }] });
  const groups = [{ name: "main", keys: [{ to: "x" }] }, { name: "other", keys: [{ from: "x", to: "z" }] }];
  await using turns = await startNodes({ merge: "rr", nodes: [{ name: "n1" }], groups });
  const [node] = turns.nodes;
  await node!.services.log("audit").create();
  await node!.services.log("far").create({ group: "other" });
  await commit(turns, { ops: [{ get: "z" }] });
  await commit(turns, { ops: [{ get: "a" }, { get: "x" }] });
  await askAll(node!, called("appendToLogs"), { query: { logs: "audit,far" }, body: "x" });
  await askAll(node!, called("multicast"), { query: { groups: "main,other" } });
});

test("writes that are repeated", async () => {
  await using cluster = await start();
  for (const what of writes) {
    const headers = { "idempotency-key": what.operation.id };
    await askAll(cluster.node, [what, what], { headers });
  }
  for (const what of writes) await ask(cluster.node, what, { headers: { "idempotency-key": "one" } });
  for (const what of called("putEntry", "putBinaryEntry")) {
    await ask(cluster.node, what, { headers: { "idempotency-key": "one" }, body: "another" });
  }
});

test("resends whose first attempts may have been forgotten", async () => {
  await using cluster = await startNodes({ nodes: [{ name: "n1" }] }, undefined, {
    serviceLimits: { idempotencyKeys: 2 },
  });
  const node = cluster.nodes[0]!;
  await node.services.log("audit").create();
  for (const idempotencyKey of "abc") {
    await node.services.kv.put("other", "", { idempotencyKey });
    // The catalog of logs has a table of its own.
    await node.services.log("absent").delete({ idempotencyKey: `log ${idempotencyKey}` });
  }
  for (const what of writes.filter(({ operation }) => answersOf(operation).includes("410 compacted"))) {
    await ask(node, what, { headers: { "idempotency-key": what.operation.id, "carillon-resend": "0" } });
  }
});

test("positions that are not reached, are gone, or are none", async () => {
  await using before = await start();
  const gone = before.node.services.position();
  await using cluster = await start();
  const reads = described.filter(({ operation: { query = {} } }) => "consistency" in query);
  const streams = described.filter(({ path }) => ["/v1/watch", "/v1/deliveries", "/v1/order"].includes(path));
  for (const position of [gone, `0${"f".repeat(19)}`, "yesterday"]) {
    const query = { consistency: "session", timeout: "50ms" };
    await askAll(cluster.node, reads, { query, headers: { "carillon-position": position } });
    await askAll(cluster.node, called("revertEntries"), { query: { to: position, timeout: "50ms" } });
    if (position !== `0${"f".repeat(19)}`) {
      await askAll(cluster.node, streams, { query: { after: position } });
    }
  }
});

test("a node that cannot reach a quorum", async () => {
  await using cluster = await start({}, { nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }] });
  const [node, ...others] = cluster.nodes;
  for (const other of others) await other.halt();
  // First, because it responds `no-quorum` once the node knows.
  await askAll(node!, called("getBackup"), { query: { timeout: "1ms" } });
  const data = described.filter(({ operation: { query = {} } }) => "timeout" in query);
  await askAll(node!, data, { query: { timeout: "50ms" } });
  const [put] = writes;
  const seldom = { headers: { "if-match": '"00000000000000010000"' }, query: { timeout: "50ms" } };
  while (!seen.has(`${put!.operation.id} 503 no-quorum`)) {
    await ask(node!, put!, { query: { timeout: "50ms" } });
  }
  await askAll(node!, called("getBackup"));
  await askAll(node!, called("renewEntry"), seldom);
  await askAll(node!, called("deleteLog"), { headers: { "idempotency-key": "once" } });
  await askAll(node!, [...writes, ...called("isReady")]);
  await askAll(node!, [...data.filter((what) => !writes.includes(what)), ...called("watchEntries")]);
}, 20_000);

test("streams of a group without a quorum", async () => {
  const refuse = (): never => {
    throw new CarillonError("no-quorum", "Cannot open this stream");
  };
  await using cluster = await start({ policy: { allows: refuse } });
  await askAll(cluster.node, called("followMessages", "followOrder"));
});

function closeData({ services: { restoreGate, context } }: TestNode): void {
  restoreGate.adopt({ ...context.orderer.topology, restoring: "monday" }, []);
}

test("changes of the cluster that cannot be made now", async () => {
  for (const code of ["joining", "no-quorum", "disk-full", "timeout"] as const) {
    const wait = (): Promise<never> =>
      Promise.reject(new CarillonError(code, "Cannot change the cluster yet"));
    const control = {
      addGroup: wait,
      addGroups: wait,
      addRegion: wait,
      removeGroup: wait,
      invite: wait,
      change: wait,
      stops: { withHosts: () => Promise.resolve() },
      recovery: { finishRecovery: wait, abandonRecovery: wait },
      repair: wait,
      finishUpgrade: wait,
      announceRestore: wait,
      beginRestore: wait,
      finishRestore: wait,
      move: wait,
      moveKeys: wait,
      moveLogs: wait,
      placer: { place: wait, locate: wait },
      eraser: { erase: wait },
      removeRegion: wait,
      addGlobal: wait,
      removeGlobal: wait,
      recording: (): object => control,
    };
    await using cluster = await start({ cluster: control as unknown as ClusterControl });
    const changes = described.filter(({ operation: { errors } }) => errors.includes("joining"));
    await askAll(cluster.node, [...changes.filter((what) => writes.includes(what)), ...called("locate")]);
  }
  await using cluster = await start({}, { nodes: [{ name: "n1" }, { name: "n2" }] });
  await cluster.node.services.log("copy").create();
  closeData(cluster.node);
  await askAll(cluster.node, writes.filter(({ path }) => path.startsWith("/v1/logs")));
  const dated = await cluster.node.request("/v1/logs/copy/records", {
    method: "POST",
    headers: { "content-type": "application/vnd.carillon.records+json" },
    body: '{"records":[{"text":"x","appendedAtMs":1}]}',
  });
  expect(await dated.clone().json()).toMatchObject({ code: "joining", outcome: "none" });
  seen.add(`appendRecords ${await answerOf(dated)}`);
});

test("a prefix that is too long, or whose move is cancelled", async () => {
  await using cluster = await start();
  await askAll(cluster.node, called("place", "locate", "measurePrefix", "erase"), {
    query: { prefix: `${"k".repeat(2_176)}/` },
  });
  const placer = { place: () => Promise.reject(new CarillonError("exists-differently", "Cannot place it")) };
  await using cancelling = await start({ cluster: { placer } as unknown as ClusterControl });
  await askAll(cancelling.node, called("place"));
});

test("an import of an older value", async () => {
  await using cluster = await start();
  const body = JSON.stringify({ key: "user/ada", version: "0".repeat(20), text: "old" });
  await askAll(cluster.node, called("putEntries"), { body });
});

test("a recovery that leaves damage", async () => {
  const control = {
    recovery: {
      finishRecovery: () => Promise.reject(new CarillonError("corrupt", "Cannot finish the recovery")),
    },
    recording: (): object => control,
  };
  await using cluster = await start({ cluster: control as unknown as ClusterControl });
  await askAll(cluster.node, called("endRecovery"));
});

test("writes to data that is closed", async () => {
  const groups = [{ name: "main", keys: [{}] }, { name: "other" }];
  await using cluster = await start({}, { nodes: [{ name: "n1" }, { name: "n2" }], groups });
  const { node } = cluster;
  await node.services.log("audit").append("two");
  await askAll(node, called("settleRecords"), { query: { release: "1-1-1" } });
  await node.services.log("far").create({ group: "other" });
  closeData(node);
  await askAll(node, called("addEntry", "incrementEntry", "commitTransaction"));
  const body = '{"ops":[{"put":"user/ada","text":"x","keepTtl":true}]}';
  expect(await (await node.request("/v1/txn", { method: "POST", body })).json())
    .toMatchObject({ code: "joining", outcome: "none" });
  await askAll(node, called("createLog"), { query: { first: "1000" } });
  await askAll(node, called("appendToLogs"), { query: { logs: "audit,far" }, body: "x" });
  await askAll(node, called("multicast"), { query: { groups: "main,other" } });
  await askAll(node, called("deleteEntries"), { query: { prefix: "user/" } });
  await askAll(node, called("putEntry", "putBinaryEntry", "renewEntry"), {
    headers: { "carillon-ttl": "1" },
  });
  await askAll(node, called("putEntries"), { body: '{"key":"a","text":"b","expiresAtMs":2000000000000}' });
});

test("snapshots", async () => {
  const groups = [{ name: "a", keys: [{ to: "m" }] }, { name: "z", keys: [{ from: "m" }] }];
  await using cluster = await startNodes({ merge: "rr", nodes: [{ name: "n1" }], groups });
  for (const range of ["{}", '{"prefix":"\\ud800"}']) {
    await askAll(cluster.nodes[0]!, called("takeSnapshot"), { body: `{"ranges":[${range}]}` });
  }
});

test("callers that are refused", async () => {
  await using locked = await start({ tokens: new Tokens(["open sesame"]) });
  await askAll(locked.node, described);
  await using open = await start();
  await askAll(open.node, described, { headers: { origin: "https://elsewhere.example" } });
});

test("credentials that cannot be verified, read or changed", async () => {
  await using cluster = await start({ tokens: new Tokens(["root"]) });
  const { node, node: { services } } = cluster;
  const failing = (code: ErrorCode): Disposable => {
    const fail = (): Promise<never> => Promise.reject(new CarillonError(code, "Cannot read"));
    const spies = (["read", "scan"] as const).map((name) =>
      spyOn(services.cluster!, name).mockImplementation(fail)
    );
    return { [Symbol.dispose]: () => spies.forEach((spy) => spy.mockRestore()) };
  };
  const unknown = { headers: { authorization: `Bearer ct1_${"A".repeat(43)}` } };
  // The first time, the node has not loaded the credentials.
  for (let round = 0; round < 2; round++) {
    {
      using _ = failing("timeout");
      await askAll(node, described, unknown);
    }
    await askAll(node, called("whoami"), unknown);
  }
  {
    using _ = failing("closed");
    await askAll(node, described, unknown);
  }
  const headers = { authorization: "Bearer root" };
  const importing = (digit: string): Additions => {
    const grants = [{ kind: "cluster", rights: ["observe"] }];
    return {
      headers,
      body: JSON.stringify({ credentials: [{ name: "shop", hash: `sha256:${digit.repeat(64)}`, grants }] }),
    };
  };
  for (const code of ["timeout", "disk-full", "closed", "too-large"] as const) {
    using _ = failing(code);
    const reads = code === "too-large" ? [] : called("listCredentials", "listAuditRecords", "listQuotas");
    await askAll(node, [...reads, ...called("createToken", "revokeCredential", "setQuota", "deleteQuota")], {
      headers,
    });
    await askAll(node, called("importCredentials"), importing("0"));
  }
  for (const digit of "01") await askAll(node, called("importCredentials"), importing(digit));
  await askAll(node, called("createToken"), { headers });
  const body = '{"name":"new","grants":[{"kind":"cluster","rights":["observe"]}]}';
  await askAll(node, called("createToken"), { headers, body });
});

test("nodes that cannot be reached", async () => {
  await using cluster = await start({
    nodes: [{ id: 2, name: "hidden", http: "" }, { id: 3, name: "gone", http: "http://127.0.0.1:9" }],
  });
  await askAll(cluster.node, described, { query: { node: "hidden" } });
  await askAll(cluster.node, described, { query: { node: "gone" } });
  // This node has no token, so it cannot check a scoped credential that another one has accepted.
  await askAll(cluster.node, described, { headers: { "carillon-hop": "n2", "carillon-restricted": "true" } });
  await askAll(cluster.node, described, { query: { node: "gone" }, headers: { "carillon-hop": "n2" } });
});

test("a node that is overloaded, draining, or out of disk space", async () => {
  const events = new Events(runtime.clock, "n1");
  const throttle = Array.from({ length: 256 }, () => events.listen(() => {}));
  const admission = new Admission(runtime.clock, { requestsMax: 1, renewalsMax: 0 });
  await using busy = await start({ admission, events });
  const held = admission.enter(0);
  await askAll(busy.node, described);
  await askAll(busy.node, described, { query: { node: "n2" } });
  await askAll(busy.node, called("listEvents"), { headers: { accept: "text/event-stream" } });
  held.leave();
  await using stopping = await start({ draining: () => true });
  await askAll(stopping.node, described);
  await using full = await start();
  const jobs = full.node.services.log("jobs") as Queue;
  await jobs.create({ consumers: ["w"] });
  await jobs.append("dead");
  await jobs.consumer("w").settle({ fail: [(await jobs.consumer("w").take()).jobs[0]!.id] });
  await jobs.append("delayed", { delayMs: 3_600_000 });
  const keys = (await jobs.jobs()).jobs.map(({ key }) => key);
  full.node.orderer.full = true;
  for (const job of keys) {
    await askAll(full.node, called("runJobByKey", "replayJobByKey", "cancelJobByKey"), {
      path: { log: "jobs", job },
    });
  }
  await askAll(full.node, writes);
  full.node.orderer.isLeftBehind = () => true;
  await askAll(full.node, described.filter((one) => !writes.includes(one)));
  await askAll(full.node, called("revertEntries", "takeSnapshot", "replayDeadLetters"));
  full.node.orderer.isLeftBehind = () => false;
  await askAll(full.node, called("deleteLog"), { path: { log: "audit" }, query: { insist: "1" } });
  throttle.forEach((leave) => leave());
  events.close();
  await askAll(busy.node, called("listEvents"), {
    headers: { accept: "text/event-stream", "last-event-id": events.last },
  });
  await using closed = await start();
  await closed.node.services.close();
  await askAll(closed.node, described);
  const erasures = { erasure: () => Promise.reject(new CarillonError("closed", "Cannot check an erasure")) };
  await using closing = await start({ cluster: { erasures } as unknown as ClusterControl });
  await askAll(closing.node, called("checkErasure"));
  await using broken = await start({
    metrics: { journal: () => ({ bytes: 0, failed: "the disk is gone" }) },
  });
  await askAll(broken.node, called("isLive"));
});

test("the tests above have seen every described response", () => {
  const all = described.flatMap(({ operation }) =>
    answersOf(operation).map((answer) => `${operation.id} ${answer}`)
  );
  const unseen = all.filter((answer) => !seen.has(answer) && !(answer.replace(/^\w+ /, "") in impossible));
  expect(unseen).toEqual([]);
});
