/** A node of a new cluster starts with nothing but a join token, as an operator would do it: by pasting what commands print. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { mkdir } from "node:fs/promises";
import { join } from "node:path";
import { runProgram } from "../harness/program.ts";
import { RealCluster, type RealNode } from "../harness/real_cluster.ts";
import { until } from "../harness/until.ts";

let cluster: RealCluster;
beforeAll(async () => {
  cluster = await RealCluster.start({ durability: "memory" });
});
afterAll(() => cluster[Symbol.asyncDispose]());

/** n3's line in the file of every node. */
function list(line: string): void {
  for (const { config } of cluster.nodes) {
    const text = readFileSync(config, "utf8");
    writeFileSync(config, text.replace(/(name = "n3"\n)(key|join) = .*/, `$1${line}`));
  }
}

interface LinkSeen {
  readonly peer: string;
  readonly connected: boolean;
}

async function linked(node: RealNode, peer: string): Promise<boolean> {
  const { links } = await (await fetch(`${node.url}/v1/links`)).json() as { links: LinkSeen[] };
  return links.find((link) => link.peer === peer)!.connected;
}

const allLinked = async (): Promise<boolean> => {
  const pairs = cluster.nodes.flatMap((node) =>
    cluster.nodes.filter((peer) => peer !== node).map((peer) => linked(node, peer.name))
  );
  return (await Promise.all(pairs)).every((is) => is);
};

test("a token is made, listed and given; the node makes a key, joins, and is listed by it", async () => {
  const [n1, n2, n3] = cluster.nodes as [RealNode, RealNode, RealNode];
  await Promise.all(cluster.nodes.map((node) => node.kill()));
  rmSync(n3.directory, { recursive: true });

  const [token, line] = (await runProgram(["init", "--token", "n3", "--valid", "10m"])).stdout.split(
    "\n",
  ) as [string, string];
  list(line);
  await mkdir(n3.directory);
  writeFileSync(join(n3.directory, "join.token"), `${token}\n`, { mode: 0o600 });
  expect(await runProgram(["config", "check", "--config", n3.config])).toMatchObject({ code: 0 });
  for (const node of cluster.nodes) node.start();
  await n3.ready();
  const put = await fetch(`${n3.url}/v1/kv/from`, { method: "PUT", body: "n3" });
  expect(put.status).toBe(201);
  await until("n1 has it as well", async () => await (await fetch(`${n1.url}/v1/kv/from`)).text() === "n3");

  // The export has the line that replaces the token.
  const exported = (await runProgram(["config", "export", "--url", n1.url])).stdout;
  const key = /name = "n3"\n[^[]*?(key = "ck1_[\w-]{43}")/.exec(exported)![1]!;
  expect(readFileSync(n3.keyFile, "utf8")).toContain(key.slice(7, -1));
  list(key);
  await until("all nodes are linked", allLinked);

  // The token is no longer needed, and appears in no output.
  rmSync(join(n3.directory, "join.token"));
  const events = await (await fetch(`${n1.url}/v1/events`)).text();
  expect(events).toContain("learned the key of node n3");
  for (const text of [n1.output, n2.output, n3.output, exported, events]) {
    expect(text).not.toContain(token.split(" ")[1]!);
    expect(text).not.toContain("carillon-join-1");
  }
}, 90_000);
