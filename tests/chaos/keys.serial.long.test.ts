/**
 * Keys of nodes that run as processes, under load: one is changed without a failed request, and one
 * that is revoked is shut out.
 */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { clusterConfig, succeed } from "../harness/operator.ts";
import { runProgram } from "../harness/program.ts";
import { RealCluster, type RealNode } from "../harness/real_cluster.ts";
import { elapse, until } from "../harness/until.ts";

let cluster: RealCluster;
let load: Load;
beforeAll(async () => {
  cluster = await RealCluster.start({ durability: "memory" });
  load = new Load(cluster.nodes.map(({ url }) => url));
});
afterAll(async () => {
  await load.stop();
  await cluster[Symbol.asyncDispose]();
});

/** Writers at every node, one request after the other each. Every failure is recorded. */
class Load {
  readonly failures: string[] = [];
  done = 0;
  readonly #writers: readonly Promise<void>[];
  #stopped = false;

  constructor(urls: readonly string[]) {
    this.#writers = [...urls, ...urls].map((url, index) => this.#write(`${url}/v1/kv/load/${index}`));
  }

  async stop(): Promise<void> {
    this.#stopped = true;
    await Promise.all(this.#writers);
  }

  async #write(url: string): Promise<void> {
    for (let count = 0; !this.#stopped; count++) {
      const answer = await fetch(url, { method: "PUT", body: String(count) }).catch((error: Error) => error);
      if (answer instanceof Error || !answer.ok) {
        this.failures.push(
          answer instanceof Error ? answer.message : `${answer.status} ${await answer.text()}`,
        );
        await elapse(50, "back-off");
      } else await answer.body?.cancel();
      this.done++;
    }
  }
}

interface LinkSeen {
  readonly peer: string;
  readonly connected: boolean;
}

async function linksOf(node: RealNode): Promise<readonly LinkSeen[]> {
  return (await (await fetch(`${node.url}/v1/links`)).json() as { links: LinkSeen[] }).links;
}

const connected = (node: RealNode, peer: string, as: boolean) => async (): Promise<boolean> =>
  (await linksOf(node)).some((link) => link.peer === peer && link.connected) === as;

async function untilListed(keys: readonly string[]): Promise<void> {
  for (const node of cluster.nodes) {
    const listed = async (): Promise<string> => (await clusterConfig(node)).nodes[0]!.keys.join();
    await until(`${node.name} lists the keys of n1`, async () => await listed() === keys.join(), 10_000);
  }
}

test(
  "a node's key is changed under load, in two commands, without a restart and without a failed request",
  async () => {
    const node = cluster.nodes[0]!;
    const init = (...flags: string[]) => runProgram(["init", "--config", node.config, ...flags]);
    const before = readFileSync(node.config, "utf8");
    const rotated = await init("--rotate");
    const both = rotated.stdout.trimEnd().split("\n").at(-1)!;
    const [old, young] = [...both.matchAll(/ck1_[\w-]+/g)].map(([key]) => key) as [string, string];
    expect(before).toContain(`key = "${old}"`);
    await until(
      "the node answers to its new key",
      () => node.output.includes(`identifies itself with keys ${old} and ${young}`),
      5_000,
    );
    await untilListed([old, young]);
    for (const { config } of cluster.nodes) {
      writeFileSync(config, readFileSync(config, "utf8").replace(old, young));
    }
    expect(await init("--drop")).toMatchObject({
      code: 0,
      stderr: expect.stringContaining(`deleted the key ${old}`),
    });
    await until(
      "it answers to that one alone",
      () => node.output.includes(`identifies itself with key ${young}`),
      5_000,
    );
    await untilListed([young]);
    for (const other of cluster.nodes.slice(1)) {
      await until(`${other.name} and n1 are linked`, connected(other, "n1", true), 5_000);
      await until(`n1 and ${other.name} are linked`, connected(node, other.name, true), 5_000);
    }
    const mark = load.done;
    await until("writes continue", () => load.done > mark + 50, 10_000);
    expect(load.failures).toEqual([]);
    // It starts with the new key as well.
    const kept = readFileSync(node.keyFile, "utf8");
    expect([kept.includes(young), kept.includes(old)]).toEqual([true, false]);
  },
  60_000,
);

test(
  "the links of a removed node end within 5 s, while the other nodes keep serving",
  async () => {
    const [n1, n2] = cluster.nodes as [RealNode, RealNode, RealNode];
    await succeed(n1, "nodes remove n3");
    for (const node of [n1, n2]) {
      await until(`${node.name} has no link to n3`, connected(node, "n3", false), 5_000);
    }
    const put = await fetch(`${n1.url}/v1/kv/without`, { method: "PUT", body: "n3" });
    expect(put.status).toBe(201);
  },
  60_000,
);
