/** Mistakes in the prefix of `place` and `kv purge`. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document.ts";
import { Cluster } from "../../harness/cluster.ts";

test("a wildcard or a missing slash neither reports a false success nor moves other tenants", async () => {
  const groups = [{ name: "a", keys: [{}] }, { name: "b" }, { name: "c" }];
  const nodes = [{ name: "n1", region: "fra" }];
  await using cluster = await Cluster.start(withMeta(parseTopology({ nodes, groups })));
  await cluster.settled();
  const run = async (line: string) => {
    const { code, stderr } = await cluster.carillon("n1", line.split(" "));
    return [code, stderr];
  };
  const saying = (code: number, text: string) => [code, expect.stringContaining(text)];
  expect(await run("place t/42/ b")).toEqual([0, ""]);

  expect(await run("place t/42/* c")).toEqual(saying(2, 'remove the "*"'));
  expect(await run("place t/4 c")).toEqual(
    saying(2, 'also covers keys such as "t/42/…". Its keys and logs are in'),
  );
  expect((await cluster.node(1).locate("t/42/")).homes.map(({ group }) => group)).toEqual(["b"]);
  expect(await run("place t/5 c")).toEqual(saying(0, 'warning: the prefix "t/5" does not end with "/"'));
  expect(await run("place t/5 c")).toEqual([0, ""]);
  expect(await run("place u:5: c")).toEqual([0, ""]);

  expect(await run("kv purge --prefix t/42/*")).toEqual(saying(2, 'remove the "*"'));
  expect(await run("kv purge t/42/")).toEqual(saying(0, 'purges only the key "t/42/"'));
  expect(await run("kv purge t/42/name")).toEqual([0, expect.not.stringContaining("warning")]);
});
