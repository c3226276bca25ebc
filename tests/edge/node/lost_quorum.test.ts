/**
 * A region is frozen with a transaction under way. Requests that need it fail early, and the node reports what is
 * blocked. Every request has a long timeout, so `no-quorum` instead of `timeout` shows that it did not wait for
 * that.
 */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { open } from "../../../edge/open.ts";
import type { Carillon } from "../../../services/api.ts";
import { currentLevel } from "../../../services/call/levels/command_levels.ts";
import { failure } from "../../harness/failure.ts";
import { carillon } from "../../harness/operator.ts";
import { RealCluster, type RealNode } from "../../harness/real_cluster.ts";
import { elapse, until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

const longTimeout = { timeoutMs: 50_000 };
let cluster: RealCluster;
let n1: RealNode, n3: RealNode;
let client: Carillon;
let version: string;
let frozenAt: number;
let underWay: Promise<unknown>;
let early: Promise<unknown[]>;

const lost = (group: string): object => ({ code: "no-quorum", outcome: "none", facts: { groups: [group] } });
const text = async (path: string): Promise<string> => await (await fetch(n1.url + path)).text();

async function first(stream: AsyncIterable<unknown>): Promise<unknown> {
  for await (const item of stream) return item;
}

beforeAll(async () => {
  cluster = await RealCluster.start({
    durability: "async",
    groups: [
      '[groups.fra]\nacceptors = ["n1"]\nkeys = { from = "", to = "m" }',
      '[groups.sin]\nacceptors = ["n3"]\nkeys = { from = "m", to = "x" }',
    ],
  });
  [n1, , n3] = cluster.nodes as [RealNode, RealNode, RealNode];
  client = await open(n1.url);
  await until(
    "all nodes vote on transactions",
    async () => (await client.status()).commandLevel === currentLevel,
  );
  await client.log("jobs").create({ group: "sin" });
  await client.kv.put("sin/a", "before");
  version = (await client.kv.get("sin/a"))!.version;
  // The failure of an idle node takes longest to detect, and the transaction starts during that time.
  await elapse(600, "n3 slows its heartbeats only after it has been idle");
  n3.signal("SIGSTOP");
  frozenAt = Date.now();
  underWay = client.txn().put("fra/t", "1").put("sin/t", "1").commit(longTimeout).catch((error) => error);
  early = Promise.all([
    failure(client.kv.get("sin/a", longTimeout)),
    failure(first(client.kv.watch({ prefix: "sin/" }))),
    // After a stall of n1, the lease may expire before n3 is suspected, and a write would still be proposed.
    until("n3 is suspected and has lost its lease", async () => {
      const { groups, nodes } = await client.status();
      return groups[1]!.coordinator === null && !nodes[2]!.connected;
    })
      .then(() => failure(client.kv.put("sin/held", "never", longTimeout))),
  ]);
}, 120_000);

afterAll(async () => {
  await client?.close();
  await cluster?.[Symbol.asyncDispose]();
});

test("requests that came before the outage was certain fail too, and without an effect", async () => {
  expect(await early).toMatchObject([lost("sin"), lost("sin"), lost("sin")]);
}, 60_000);

test("every read and write that needs the group fails, and names it", async () => {
  const log = client.log("jobs");
  await client.kv.put("fra/later", "1");
  const later = (await client.kv.get("fra/later"))!.version;
  for (
    const call of [
      () => client.kv.get("sin/a", longTimeout),
      () => client.kv.get("sin/a", { ...longTimeout, consistency: "session", after: later }),
      () => client.kv.scan({ ...longTimeout, prefix: "sin/" }),
      () => first(client.kv.watch({ key: "sin/a" })),
      () => log.read(longTimeout),
      () => log.info(longTimeout),
      () => first(log.tail()),
      () => log.consumer("c").take(longTimeout),
      () => log.append("never", longTimeout),
      () => client.kv.put("sin/held", "never", longTimeout),
      () => client.txn().put("fra/u", "1").put("sin/u", "1").commit(longTimeout),
      () => client.multicast(["fra", "sin"], "never", longTimeout),
    ]
  ) expect([String(call), await call().catch((error) => error)]).toMatchObject([String(call), lost("sin")]);
  const response = await fetch(`${n1.url}/v1/kv/sin/a`);
  expect([response.status, response.headers.get("retry-after")]).toEqual([503, "1"]);
  expect((await response.json()).detail).toContain("group sin has no quorum, because n3 cannot be reached");
}, 60_000);

test("local reads, session reads of what is here, and other groups are served", async () => {
  expect((await client.kv.get("sin/a", { consistency: "local" }))!.text()).toBe("before");
  expect((await client.kv.get("sin/a", { consistency: "session", after: version }))!.text()).toBe("before");
  expect((await client.kv.get("fra/later"))!.text()).toBe("1");
});

test(
  "status, doctor, /readyz, the metrics and an event report what is blocked, by which group, and since when",
  async () => {
    await until("it is reported", async () => (await text("/v1/events")).includes('"kind":"blocked"'));
    const blocked = [{ group: "fra", by: ["sin"], commands: 1, keys: ["fra/t"], logs: [], messages: false }];
    const status = await client.status();
    expect(status).toMatchObject({ blocked, notReady: [] });
    expect(status.blocked![0]!.sinceMs).toBeWithin(frozenAt - 1_000, Date.now());
    expect(JSON.parse(await text("/readyz?verbose"))).toMatchObject({ status: "ready", blocked });
    const metrics = await text("/metrics");
    expect(metrics).toContain('\ncarillon_blocked_commands{group="fra"} 1\n');
    expect(metrics).toMatch(/^carillon_blocked_seconds\{group="fra",by="sin"\} [1-9]/m);
    const sentence = /in group fra, 1 command on key "fra\/t" is blocked by group sin since \d{4}-.*Z/;
    for (const { stdout } of await Promise.all([carillon(n1, "status"), carillon(n1, "doctor")])) {
      expect(stdout).toMatch(sentence);
    }
  },
  60_000,
);

test("when the region is back, nothing is blocked, and no refused write has happened", async () => {
  n3.signal("SIGCONT");
  await underWay;
  await until("it has ended", async () => (await text("/v1/events")).includes('"kind":"unblocked"'));
  expect((await client.status()).blocked).toEqual([]);
  await until("sin serves", () => client.kv.put("sin/a", "after").then(() => true, () => false));
  expect(await client.kv.get("sin/held")).toBeNull();
  expect((await client.log("jobs").read()).records).toEqual([]);
}, 60_000);
