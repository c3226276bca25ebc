/** A refused change gives a reason, changes nothing, and names a command that works. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { setGroup } from "../../../edge/cluster/changes/membership.ts";
import { initialDocument, withMeta } from "../../../edge/cluster/document/document.ts";
import { carillon, clusterConfig, comparableConfig, succeed } from "../../harness/operator.ts";
import { RealCluster, type RealNode } from "../../harness/real_cluster.ts";
import { type Ended, fromSource } from "../../harness/program.ts";
import { elapse, until } from "../../harness/until.ts";

let cluster: RealCluster;
let n1: RealNode, n2: RealNode;

beforeAll(async () => {
  cluster = await RealCluster.start();
  [n1, n2] = cluster.nodes as [RealNode, RealNode];
  await succeed(n1, "nodes invite n4 --link 127.0.0.1:9 --http http://127.0.0.1:9");
}, 60_000);
afterAll(() => cluster[Symbol.asyncDispose]());

/** The command is refused for this reason, and the one that it names would work. */
async function refused(command: string, reason: string): Promise<void> {
  const { code, stdout, stderr } = await carillon(n1, command);
  expect([command, code === 0, stdout, stderr]).toEqual([
    command,
    false,
    "",
    expect.stringContaining(`Cannot change the cluster: ${reason}`),
  ]);
  const better = /Nothing was changed\n {2}try: carillon (.+)\n$/.exec(stderr)![1]!;
  const trial = / ls$/.test(better) ? better : `${better} --dry-run`;
  expect(await carillon(n1, trial)).toMatchObject({ code: 0 });
}

/** Starts a command, and resolves when it reports what it waits for. By then it has the node's response. */
async function waiting(
  node: RealNode,
  command: string,
): Promise<{ interrupt(): void; ended: Promise<Ended> }> {
  const child = Bun.spawn([...fromSource, ...command.split(" ")], {
    env: { ...process.env, CARILLON_URL: node.url },
    stderr: "pipe",
  });
  const waits = Promise.withResolvers<void>();
  const end = async (): Promise<Ended> => {
    let stderr = "";
    for await (const chunk of child.stderr) {
      stderr += new TextDecoder().decode(chunk);
      waits.resolve();
    }
    return { code: await child.exited, stdout: await new Response(child.stdout).text(), stderr };
  };
  const ended = end();
  await Promise.race([waits.promise, ended]);
  return { interrupt: () => child.kill("SIGINT"), ended };
}

const mistakes = [
  ["nodes invite n@4", 'a node\'s name must consist of letters, digits, "_", "." and "-", not "n@4"'],
  ["nodes invite n2", 'node "n2" already exists'],
  ["nodes invite n5 --link nowhere", '"nowhere" is not an address of the form HOST:PORT'],
  ["nodes invite n5 --http n5:4100", '"n5:4100" is not a URL'],
  ["nodes invite n5 --link n5:99999", '"n5:99999" is not an address of the form HOST:PORT'],
  ["nodes invite n5 --link 127.0.0.1:9", "n4 has the link address 127.0.0.1:9"],
  ["nodes invite n5 --http http://127.0.0.1:9", "n4 has the URL http://127.0.0.1:9"],
  ["nodes replace n1 --by n1", "a node cannot replace itself"],
  ["nodes replace n33 --by n2", 'there is no node "n33"; the nodes are n1, n2, n3, n4'],
  ["nodes replace n1 --by n4", "n4 has not joined yet"],
  ["nodes replace n1 --by n7", 'there is no node "n7"; the nodes are n1, n2, n3, n4'],
  ["nodes drain n7", 'there is no node "n7"; the nodes are n1, n2, n3, n4'],
  ["groups set mian --acceptors n1", 'there is no group "mian"; the groups are main'],
  ["groups set main --acceptors n1,n2,n4", "n4 has not joined yet"],
  ["groups set main --q1 4", "q1 must be a whole number from 1 to 3, the number of acceptors"],
  ["groups set main --acceptors n1,n2 --q2 3", "q2 must be a whole number from 1 to 2"],
  [
    "groups add a/b --acceptors n1",
    'a group\'s name must consist of letters, digits, "_", "." and "-", not "a/b"',
  ],
  ["groups add main --acceptors n1", "group main already exists with other acceptors"],
  ["groups add asia --acceptors n4", "n4 has not joined yet"],
  ["groups add asia --acceptors n1,n1", "n1 cannot vote twice"],
  ["keys move asia", 'there is no group "asia"; the groups are main'],
  ["keys move main --from b --before a", 'the range from "b" to "a" is empty'],
  [
    "groups set main --q1 1 --q2 2",
    "q1 = 1 and q2 = 2 are too small: two quorums of 3 acceptors might not intersect",
  ],
] as const;

test("each mistake has its reason and a remedy, and changes nothing", async () => {
  const before = await comparableConfig(n1);
  for (const [command, reason] of mistakes) await refused(command, reason);
  expect(await comparableConfig(n1)).toEqual(before);
}, 90_000);

test("acceptors that are none, or one of them twice, are refused for every caller", () => {
  const document = initialDocument(withMeta(parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }] })), {});
  expect(() => setGroup("main", { acceptors: ["n2", "n2"] })(document)).toThrow(
    'a node is named twice among the acceptors of group "main". Nothing was changed; try: carillon groups set main --acceptors n2',
  );
  expect(() => setGroup("main", { acceptors: [] })(document)).toThrow(
    'group "main" needs at least one acceptor. Nothing was changed; try: carillon groups set main --acceptors n1,n2',
  );
});

test("to remove a node that is not there is no error, but the name may be mistyped", async () => {
  const none = "The cluster has no node n33; it has n1, n2, n3, n4\n";
  expect(await succeed(n1, "nodes remove n33")).toBe(none);
});

test("--dry-run shows what would be, and changes nothing", async () => {
  const before = await comparableConfig(n1);
  for (
    const [command, shown] of [
      ["nodes invite n5", ""],
      ["nodes remove n3", "n3\tleaving"],
      ["nodes replace n3 --by n2", "main\tn1 n2"],
      ["nodes drain n3", "n3\tdrained"],
      ["groups set main --acceptors n3,n2", "main\tn3 n2"],
    ] as const
  ) expect(await succeed(n1, `${command} --dry-run`)).toContain(shown);
  expect(await comparableConfig(n1)).toEqual(before);
}, 60_000);

test("a waiting command reports that another command has overwritten its change", async () => {
  await n2.kill();
  const first = carillon(n1, "groups set main --acceptors n3,n2,n1");
  await until("it waits for n2", async () => (await clusterConfig(n1)).pending.length > 0);
  expect(await succeed(n1, "groups set main --acceptors n1,n3")).toBe("Updated group main\n");
  expect(await first).toMatchObject({
    code: 4,
    stdout: "",
    stderr: expect.stringContaining("another command has changed group main since"),
  });
  n2.start();
  await n2.ready();
  await succeed(n1, "groups set main --acceptors n1,n2,n3");
}, 60_000);

test(
  "a waiting command polls another node when the first one stops, as it does when it is removed",
  async () => {
    const n3 = cluster.nodes[2]!;
    await n2.kill();
    const { ended } = await waiting(n3, "groups set main --acceptors n3,n2,n1");
    await n3.kill();
    await elapse(1_000, "the node stays down for several polls of the command");
    for (const node of [n2, n3]) node.start();
    expect(await ended).toMatchObject({ code: 0, stdout: "Updated group main\n" });
    await Promise.all([n2, n3].map((node) => node.ready()));
    await succeed(n1, "groups set main --acceptors n1,n2,n3");
  },
  60_000,
);

test("a node that leaves gets no votes, and the last acceptor of a group cannot leave", async () => {
  // Two of three are there, so the change is ordered, but it waits for n2.
  await n2.kill();
  expect((await fetch(`${n1.url}/v1/nodes/n3`, { method: "DELETE" })).status).toBe(200);
  await refused("groups set main --acceptors n1,n3", "n3 is leaving the cluster");
  const { interrupt, ended } = await waiting(n1, "nodes remove n3");
  interrupt();
  expect(await ended).toMatchObject({
    code: 130,
    stderr: expect.stringContaining(
      "✗ Cannot finish waiting: it was interrupted. The change is committed, and continues in the background\n  try: carillon nodes ls\n",
    ),
  });
  n2.start();
  await until("n3 has left", async () => (await clusterConfig(n1)).nodes.every(({ name }) => name !== "n3"));
  await succeed(n1, "groups set main --acceptors n1");
  await refused("nodes remove n1", 'n1 is the only acceptor of group "main", which needs another one first');
}, 60_000);
