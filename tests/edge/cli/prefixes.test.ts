/** Mistakes in the prefix of `place` and `kv purge`. */
import { expect, test } from "bun:test";
import { CarillonError } from "../../../core/errors.ts";
import { parseTopology } from "../../../core/topology.ts";
import { failureOf } from "../../../edge/cli/failure.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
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
    saying(2, 'also covers keys such as "t/42/…"'),
  );
  expect(await run("keys move c --prefix t/42/*")).toEqual(saying(2, 'remove the "*"'));
  expect((await cluster.node(1).locate("t/42/")).homes.map(({ group }) => group)).toEqual(["b"]);
  expect(await run("place t/5 c")).toEqual(saying(2, "--insist"));
  expect(await run("place t/5 c --insist")).toEqual([0, ""]);
  expect(await run("place u:5: c")).toEqual([0, ""]);

  expect(await run("kv purge --prefix t/42/*")).toEqual(saying(2, 'remove the "*"'));
  expect(await run("locate t/42/*")).toEqual(saying(2, 'remove the "*"'));
  const { kv } = cluster.node(1);
  await kv.put("t/42/name", "old");
  const { version } = (await kv.get("t/42/name"))!;
  await kv.delete("t/42/name");
  expect(await run("kv purge --prefix t/4")).toEqual(saying(2, 'also covers keys such as "t/42/…"'));
  expect((await kv.get("t/42/name", { at: version }))?.text()).toBe("old");
  expect(await run("kv purge --start t/4 --end t/5")).toEqual(saying(0, "erase the old values"));
  expect(await run("kv purge t/42/")).toEqual(saying(2, "names only one key"));
  for (const command of ["kv del", "kv del --dry-run", "kv revert --to now"]) {
    expect(await run(`${command} --prefix t/4`)).toEqual(saying(2, "--insist"));
    expect(await run(`${command} --prefix t/*`)).toEqual(saying(2, 'remove the "*"'));
  }
  expect(await run("kv del --prefix t/4 --insist")).toEqual([0, ""]);
  expect(await run("kv purge t/42/name")).toEqual([0, expect.not.stringContaining("warning")]);
});

test.each([
  ["kv purge", "status"],
  ["kv del", "status"],
  ["kv revert", "status"],
  ["place", "keys ls"],
])("after an unknown outcome, %s of a prefix suggests %s", (command, next) => {
  const error = new CarillonError("timeout", "Cannot finish", { outcome: "unknown" });
  expect(failureOf(error, command.split(" ")).next).toStartWith(`carillon ${next}   (`);
});
