/** Changes that are interrupted, repeated or concurrent never split the cluster. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { request } from "../../chaos/request.ts";
import {
  allServe,
  carillon,
  clusterConfig,
  comparableConfig,
  join,
  newMachine,
  put,
  succeed,
  voters,
} from "../../harness/operator.ts";
import { RealCluster, type RealNode } from "../../harness/real_cluster.ts";
import { elapse, until } from "../../harness/until.ts";

let cluster: RealCluster;
let n1: RealNode, n2: RealNode, n3: RealNode, n4: RealNode, n5: RealNode;

beforeAll(async () => {
  cluster = await RealCluster.start();
  [n1, n2, n3] = cluster.nodes as [RealNode, RealNode, RealNode];
  for (const name of ["n4", "n5"]) {
    const node = await newMachine(cluster, name);
    await join(n1, node);
    await node.ready();
  }
  [n4, n5] = cluster.nodes.slice(3) as [RealNode, RealNode];
  // A node that joins before it has heard from all others leaves this to the reconciler, seconds later.
  await until("all five vote in the configuration group", async () => {
    const { configurationGroup, pending } = await clusterConfig(n1);
    return configurationGroup!.acceptors.length === 5 && pending.length === 0;
  });
}, 60_000);
afterAll(() => cluster[Symbol.asyncDispose]());

/** Whether the node acknowledges a write within three seconds. */
async function acknowledges(node: RealNode, key: string): Promise<boolean> {
  const reply = await request(`${node.url}/v1/kv/${key}`, { method: "PUT", body: node.name });
  return reply.kind === "answer" && reply.status < 300;
}

const stop = (...nodes: RealNode[]): void => nodes.forEach((node) => node.signal("SIGSTOP"));
const resume = (...nodes: RealNode[]): void => nodes.forEach((node) => node.signal("SIGCONT"));

test(
  "a change whose command and whose coordinator are killed is completed, and may be repeated",
  async () => {
    const command = "groups set main --acceptors n1,n2,n4";
    const coordinator = await cluster.coordinator();
    const other = cluster.nodes.find((node) => node !== coordinator)!;
    // The coordinator may die before or after the change is committed; both are valid.
    const change = fetch(`${other.url}/v1/groups/main?acceptors=n1,n2,n4`, { method: "PUT" }).catch(() =>
      null
    );
    await elapse(5, "the kill should fall into the change");
    await coordinator.kill();
    await change;
    coordinator.start();
    expect(await succeed(other, command)).toBe("Updated group main\n");
    await coordinator.ready();
    expect(await voters(cluster)).toBe("n1,n2,n4");
    const { version } = await clusterConfig(other);
    expect(await succeed(other, command)).toBe("Updated group main\n");
    expect((await clusterConfig(other)).version).toBe(version);
    await cluster.ready();
    await allServe(cluster, "interrupted");
  },
  90_000,
);

test(
  "of two conflicting changes the later one wins, and unrelated changes are kept",
  async () => {
    const [one, two] = await Promise.all([
      carillon(n1, "groups set main --acceptors n1,n3,n5"),
      carillon(n2, "groups set main --acceptors n2,n3,n4"),
      carillon(n3, "nodes drain n5"),
    ]);
    const final = await voters(cluster);
    expect(["n1,n3,n5", "n2,n3,n4"]).toContain(final);
    const [last, first] = final === "n1,n3,n5" ? [one, two] : [two, one];
    expect(last.code).toBe(0);
    // The first one succeeds only if it was complete before the other was ordered.
    expect([[0, false], [4, true]]).toContainEqual([
      first.code,
      first.stderr.includes("another command has changed"),
    ]);
    expect((await clusterConfig(n1)).nodes.find(({ name }) => name === "n5")!.state).toBe("drained");
    await succeed(n1, "nodes drain n5 --undo");
    await succeed(n1, "groups set main --acceptors n1,n2,n3");
    await allServe(cluster, "together");
  },
  60_000,
);

test("a minority cannot give itself the votes, however many other nodes it has", async () => {
  stop(n2, n3);
  try {
    // n1, n4 and n5 are most of the nodes, so the change is ordered. But only n1 has a vote to give away.
    const answer = await fetch(`${n1.url}/v1/groups/main?acceptors=n1,n4,n5`, { method: "PUT" });
    expect(answer.status).toBe(200);
    expect(await acknowledges(n1, "minority")).toBe(false);
    expect(await acknowledges(n4, "minority")).toBe(false);
    expect((await clusterConfig(n1)).pending).toEqual([
      "group main has no quorum to change its acceptors: n2, n3 cannot be reached",
    ]);
  } finally {
    resume(n2, n3);
  }
  await cluster.ready();
  await until("the change is complete", async () => (await clusterConfig(n4)).pending.length === 0);
  await allServe(cluster, "whole again");
}, 60_000);

test("old voters who slept through a change acknowledge nothing when they wake up alone", async () => {
  await succeed(n1, "groups set main --acceptors n1,n2,n3");
  stop(n1);
  // n2 and n3 are a quorum, and give the votes to others.
  expect(await succeed(n2, "groups set main --acceptors n2,n4,n5")).toBe("Updated group main\n");
  await put(n4, "moved", "without n1");
  stop(n2, n4, n5);
  resume(n1);
  // n1 and n3 were two of the three voters that n1 remembers.
  expect(await acknowledges(n1, "moved")).toBe(false);
  expect(await acknowledges(n3, "moved")).toBe(false);
  const read = await request(`${n1.url}/v1/kv/moved`);
  expect(read.kind).not.toBe("answer");
  resume(n2, n4, n5);
  await cluster.ready();
  await until("n1 has learned it", async () => {
    const reply = await request(`${n1.url}/v1/kv/moved`);
    return reply.kind === "answer" && reply.status === 200;
  });
  expect(await voters(cluster)).toBe("n2,n4,n5");
  await allServe(cluster, "awake");
}, 60_000);

test("a node that missed its removal is told when it comes back, with its disk or a wiped one", async () => {
  await n3.kill();
  expect(await succeed(n1, "nodes remove n3")).toBe("Removed node n3\n");
  const before = await comparableConfig(n1);
  const told = async (): Promise<void> => {
    const from = n3.output.length;
    n3.start();
    expect(await n3.exited()).not.toBe(0);
    expect(n3.output.slice(from)).toContain("the cluster has removed it, and continues without its data");
  };
  await told();
  const key = readFileSync(n3.keyFile);
  rmSync(n3.directory, { recursive: true });
  mkdirSync(n3.directory);
  writeFileSync(n3.keyFile, key, { mode: 0o600 });
  await told();
  expect(await comparableConfig(n1)).toEqual(before);
  await allServe(cluster, "without n3");
}, 90_000);
