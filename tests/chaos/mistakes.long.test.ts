/** Operator mistakes do no harm: a directory of another cluster, a copied one, a foreign node at a node's address. */
import { expect, test } from "bun:test";
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { cp, mkdir, rename } from "node:fs/promises";
import { join } from "node:path";
import { builtCommand, RealCluster, type RealNode } from "../harness/real_cluster.ts";
import { until } from "../harness/until.ts";
import { checkNotes } from "./check.ts";
import { copyDirectory } from "./file_damage.ts";
import { acknowledged, caughtUp, startLoad } from "./scenarios.ts";

/** Starts a node that must refuse to start, and returns its output. */
async function refusal(node: RealNode): Promise<string> {
  const said = node.output.length;
  node.start();
  const timer = setTimeout(() => node.signal("SIGKILL"), 45_000);
  const code = await node.exited();
  clearTimeout(timer);
  const words = node.output.slice(said);
  expect(node.signalled, words).toBeFalse();
  expect(code).toBeGreaterThan(0);
  return words;
}

test(
  "the directory of another node or cluster is refused by name, and a node of another cluster is let in nowhere",
  async () => {
    await using cluster = await RealCluster.start({ command: builtCommand() });
    const load = await startLoad(cluster);
    const [, second, third] = cluster.nodes as [RealNode, RealNode, RealNode];
    await third.kill();
    const kept = `${third.directory}.kept`;
    await rename(third.directory, kept);

    await second.kill();
    await copyDirectory(second.directory, third.directory);
    second.start();
    const ofSecond = `the data directory "${third.directory}" belongs to node "n2"`;
    expect(await refusal(third)).toContain(ofSecond);
    // With a key of its own it is still another's directory.
    await cp(join(kept, "node.key"), third.keyFile);
    expect(await refusal(third)).toContain(ofSecond);
    rmSync(third.directory, { recursive: true });

    await copyDirectory(kept, third.directory);
    const config = readFileSync(third.config, "utf8");
    writeFileSync(third.config, `[cluster]\nname = "elsewhere"\n${config}`);
    expect(await refusal(third)).toContain(
      `Cannot use "${third.directory}": it belongs to cluster "carillon", not "elsewhere"`,
    );
    rmSync(third.directory, { recursive: true });

    // With a directory of its own it runs, and no peer accepts it.
    await mkdir(third.directory);
    await cp(join(kept, "node.key"), third.keyFile);
    third.start();
    await second.ready();
    await acknowledged(cluster, load, 50, 20_000);
    // A running node may log in JSON.
    const said = (): string => cluster.nodes.map(({ output }) => output).join("").replaceAll('\\"', '"');
    await until(
      () => `a report of the foreign node in:\n${said()}`,
      () =>
        said().includes(
          "its handshake is for another node or cluster, or for a key that this node does not hold",
        ),
    );
    // Its links start before its HTTP port listens.
    const readiness = (): Promise<number | null> =>
      fetch(`${third.url}/readyz`).then(({ status }) => status, () => null);
    await until(
      () => `the foreign node's HTTP port:\n${third.output}`,
      async () => await readiness() !== null,
    );
    expect(await readiness()).toBe(503);
    await third.kill();

    rmSync(third.directory, { recursive: true });
    writeFileSync(third.config, config);
    await rename(kept, third.directory);
    third.start();
    await third.ready();
    await caughtUp(cluster, third);
    await load.stop();
    await checkNotes(cluster.nodes, load.notes);
  },
  60_000,
);
