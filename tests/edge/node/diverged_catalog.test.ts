/** A node whose configuration group has diverged serves nothing from its catalog of logs until it has rolled back. */
import { expect, spyOn } from "bun:test";
import { cpSync, renameSync } from "node:fs";
import { metaId, parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Restorer } from "../../../edge/storage/checkpoints/restorer.ts";
import { Cluster, wipe } from "../../harness/cluster.ts";
import { runProgram } from "../../harness/program.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";

slow.test("a diverged catalog neither confirms a lost log nor denies a new one", async () => {
  // With two groups, the catalog moves to the configuration group.
  const topology = parseTopology({
    nodes: ["n1", "n2", "n3"].map((name) => ({ name })),
    groups: [
      { name: "a", acceptors: ["n1"], learners: ["n1"], keys: [{ to: "m" }] },
      { name: "b", acceptors: ["n3"], learners: ["n3"], keys: [{ from: "m" }] },
    ],
  });
  await using cluster = await Cluster.start(withMeta(topology), { durability: "sync" });
  await cluster.settled();
  await cluster.node(1).log("early").create({ group: "a" });
  await cluster.sleep(3_000);
  await cluster.restart([1, 2], (directory) => cpSync(directory, `${directory}.then`, { recursive: true }));
  await cluster.sleep(3_000);
  for (const name of ["lost", "lost-too"]) await cluster.node(3).log(name).create({ group: "b" });
  await cluster.sleep(1_000);
  await cluster.stop(3);
  await cluster.restart([1, 2], async (directory) => {
    wipe(directory);
    renameSync(`${directory}.then`, directory);
    await runProgram(["journal", "adopt", directory, "--moved"]);
  });
  await cluster.sleep(3_000);
  await cluster.node(1).log("new").create({ group: "a" });

  using transfers = spyOn(Restorer.prototype, "take").mockImplementation(() => {});
  await cluster.open(3);
  const meta = () => cluster.running(3).wholeView().groups.find(({ group }) => group === metaId)!;
  await until("n3 has diverged", () => meta().isDiverged);
  const node = cluster.node(3);
  const options = { consistency: "local", timeoutMs: 1_000 } as const;
  const read = (): Promise<string[]> =>
    Promise.all([
      node.log("lost").info(options).then(({ name }) => name),
      node.log("new").info(options).then(({ name }) => name),
      node.logs(options).then((logs) => logs.map(({ name }) => name).join()),
    ].map((result) => result.catch(({ code }) => code === "no-quorum" ? "timeout" : code)));
  expect(await read()).toEqual(["timeout", "timeout", "timeout"]);
  await expect(node.log("lost-too").create({ group: "b", timeoutMs: 1_000 })).rejects.toThrow();
  // The node still reads its own records, and serves its other groups.
  expect(await cluster.at(3).cluster!.get("absent", options)).toBeNull();
  expect(await node.kv.get("z")).toBeNull();

  transfers.mockRestore();
  await until("n3 has rolled back", () => meta().abandoned !== null);
  await cluster.sleep(3_000);
  expect((await read()).slice(0, 2)).toEqual(["not-found", "new"]);
});
