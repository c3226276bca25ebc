/** Waiting locks and the probes of a cluster, through outages, load and cancellations. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../../../core/topology.ts";
import { Cluster } from "../../../../harness/cluster.ts";
import { slow } from "../../../../harness/slow.ts";
import { until } from "../../../../harness/until.ts";
import { onVirtualTime } from "../../../../harness/virtual_time.ts";

onVirtualTime();

const replicas = ["n1", "n2", "n3"];
const name = btoa("l");
const keyOf = (lease: number): string => btoa(`l/${lease.toString(16)}`);

/** n4 has no replica. The leases 1 to 3 exist, and 1 has the lock. */
async function start(): Promise<Cluster> {
  const nodes = [...replicas, "n4"].map((name) => ({ name }));
  const groups = [{ name: "main", acceptors: replicas, learners: replicas, keys: [{ from: "" }] }];
  const cluster = await Cluster.start(parseTopology({ nodes, groups }), {
    durability: "sync",
    options: (name) => ({ etcd: { host: "127.0.0.1", port: 2_370 + Number(name.slice(1)) } }),
  });
  await cluster.settled();
  for (const ID of [1, 2, 3]) await post(cluster, "n1", "lease/grant", { ID, TTL: 600 });
  expect(await post(cluster, "n1", "lock/lock", { name, lease: 1 })).toMatchObject({ key: keyOf(1) });
  return cluster;
}

async function post(cluster: Cluster, node: string, path: string, request: object, signal?: AbortSignal) {
  const options = { method: "POST", body: JSON.stringify(request), ...signal && { signal } };
  return await (await fetch(`${cluster.node(node).etcdUrl}/v3/${path}`, options)).json();
}

/** `result` stays undefined while it waits. */
function lock(cluster: Cluster, node: string, lease: number): { result?: unknown; cancel(): void } {
  const stop = new AbortController();
  const call: ReturnType<typeof lock> = { cancel: () => stop.abort() };
  post(cluster, node, "lock/lock", { name, lease }, stop.signal).then(
    (result) => call.result = result,
    () => {},
  );
  return call;
}

function contending(cluster: Cluster, count: number, node = "n1"): Promise<unknown> {
  const request = { key: btoa("l/"), range_end: btoa("l0"), count_only: true };
  return until(
    `${count} contend`,
    async () => (await post(cluster, node, "kv/range", request)).count === `${count}`,
    60_000,
  );
}

async function get(cluster: Cluster, node: string, path: string): Promise<string> {
  const response = await fetch(cluster.node(node).etcdUrl + path);
  return `${response.status} ${await response.text()}`;
}

slow.test("waiters keep their order through the loss of a quorum, also at a node without a replica", async () => {
  await using cluster = await start();
  const second = lock(cluster, "n4", 2);
  await contending(cluster, 2);
  cluster.kill("n2", "n3");
  await cluster.sleep(5_000);
  const third = lock(cluster, "n1", 3);
  await cluster.sleep(20_000);
  await cluster.open("n2", "n3");
  await contending(cluster, 3);
  expect([second.result, third.result]).toEqual([undefined, undefined]);
  await post(cluster, "n1", "lock/unlock", { key: keyOf(1) });
  expect(await until("the second has it", () => second.result, 30_000)).toMatchObject({ key: keyOf(2) });
  expect(third.result).toBeUndefined();
  await post(cluster, "n1", "lease/revoke", { ID: 2 });
  expect(await until("the third has it", () => third.result)).toMatchObject({ key: keyOf(3) });
});

test("a waiter whose node stops keeps its place, and one whose lease has ended gets no lock", async () => {
  await using cluster = await start();
  const stopped = lock(cluster, "n3", 2);
  await contending(cluster, 2);
  const third = lock(cluster, "n1", 3);
  await contending(cluster, 3);
  await cluster.stop("n3");
  expect(await until("it has ended", () => stopped.result)).toMatchObject({ code: 14 });
  const again = lock(cluster, "n2", 2);
  await cluster.sleep(1_000);
  await post(cluster, "n1", "lock/unlock", { key: keyOf(1) });
  expect(await until("it has the lock", () => again.result)).toMatchObject({ key: keyOf(2) });
  await post(cluster, "n1", "lease/revoke", { ID: 3 });
  await post(cluster, "n1", "lock/unlock", { key: keyOf(2) });
  expect(await until("it has ended", () => third.result)).toMatchObject({
    message: "mutex: session is expired",
  });
});

slow.test("the late withdrawal of a cancelled call does not take the lock from its retry", async () => {
  await using cluster = await start();
  const cancelled = lock(cluster, "n4", 2);
  await contending(cluster, 2);
  const heal = cluster.partition(["n4"]);
  cancelled.cancel();
  await post(cluster, "n1", "lock/unlock", { key: keyOf(1) });
  expect(await post(cluster, "n1", "lock/lock", { name, lease: 2 })).toMatchObject({ key: keyOf(2) });
  const third = lock(cluster, "n1", 3);
  await cluster.sleep(3_000);
  heal();
  await cluster.sleep(15_000);
  expect(third.result).toBeUndefined();
  third.cancel();
  await contending(cluster, 1);
});

slow.test("nor does it take the lock from an earlier call with the same lease", async () => {
  await using cluster = await start();
  const earlier = lock(cluster, "n1", 2);
  await contending(cluster, 2);
  const cancelled = lock(cluster, "n4", 2);
  await cluster.sleep(1_000);
  const heal = cluster.partition(["n4"]);
  cancelled.cancel();
  await post(cluster, "n1", "lock/unlock", { key: keyOf(1) });
  expect(await until("it has the lock", () => earlier.result)).toMatchObject({ key: keyOf(2) });
  const third = lock(cluster, "n1", 3);
  await cluster.sleep(3_000);
  heal();
  await cluster.sleep(15_000);
  expect(third.result).toBeUndefined();
  third.cancel();
  await contending(cluster, 1);
});

test("waiters take no request slot", async () => {
  await using cluster = await start();
  const waiters = [];
  for (let ID = 10; ID < 16; ID++) {
    await post(cluster, "n1", "lease/grant", { ID, TTL: 600 });
    waiters.push(lock(cluster, "n1", ID));
    await contending(cluster, ID - 8);
  }
  expect(await (await fetch(`${cluster.url("n1")}/metrics`)).text()).toMatch(
    /^carillon_admission_requests 0$/m,
  );
  await post(cluster, "n1", "lock/unlock", { key: keyOf(1) });
  await cluster.sleep(1_000);
  expect(waiters.map(({ result }) => result !== undefined)).toEqual([
    true,
    false,
    false,
    false,
    false,
    false,
  ]);
});

slow.test("without a quorum, nodes are live but not ready, and the probes take etcd's options", async () => {
  await using cluster = await start();
  const all = (node: string, ...paths: string[]) =>
    Promise.all(paths.map((path) => get(cluster, node, path)));
  expect(
    await all(
      "n1",
      "/livez",
      "/readyz",
      "/livez?verbose",
      "/readyz/linearizable_read?verbose",
      "/livez/other",
    ),
  )
    .toEqual([
      "200 ok\n",
      "200 ok\n",
      "200 [+]serializable_read ok\nok\n",
      "200 [+]linearizable_read ok\nok\n",
      expect.stringMatching(/^404/),
    ]);
  cluster.isolate(["n1", "n4"]);
  await cluster.sleep(5_000);
  expect(await all("n1", "/livez", "/readyz", "/readyz?exclude=linearizable_read&exclude=x&verbose")).toEqual(
    [
      "200 ok\n",
      expect.stringMatching(/^503 .*\[\+\]serializable_read ok\n\[-\]linearizable_read failed: \S+\n/s),
      "200 [+]data_corruption ok\n[+]serializable_read ok\n[+]non_learner ok\n" +
      'warn: some health checks cannot be excluded: no matches for "x"\nok\n',
    ],
  );
  expect(await all("n1", "/health", "/health?exclude=NOSPACE&serializable=true"))
    .toEqual([expect.stringMatching(/^503 {"health":"false"/), '200 {"health":"true"}']);
  expect(await all("n4", "/livez", "/readyz/serializable_read")).toEqual([
    "200 ok\n",
    expect.stringMatching(/^503/),
  ]);
});

test("the members have their link addresses as peer URLs", async () => {
  await using cluster = await start();
  const { members } = await post(cluster, "n1", "cluster/member/list", {});
  expect(members).toMatchObject(
    cluster.topology.nodes.map(({ name, link }) => ({ name, peerURLs: [`http://${link}`] })),
  );
});

test("a leader that proclaims without naming its lease still loses the election with that lease", async () => {
  await using cluster = await start();
  const election = { name: btoa("e") };
  const { leader } = await post(cluster, "n1", "election/campaign", {
    ...election,
    lease: 2,
    value: btoa("a"),
  });
  await post(cluster, "n4", "election/proclaim", { leader: { ...leader, lease: 0 }, value: btoa("b") });
  expect((await post(cluster, "n1", "election/leader", election)).kv).toMatchObject({
    value: btoa("b"),
    lease: "2",
  });
  await post(cluster, "n1", "lease/revoke", { ID: 2 });
  expect((await post(cluster, "n1", "election/leader", election)).message).toContain("election: no leader");
});
