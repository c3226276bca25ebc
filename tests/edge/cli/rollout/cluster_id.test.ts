/** How a deployment gets `cluster.id`, and loses it again. */
import { expect, test } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import {
  clusterIdIn,
  editedClusterId,
  withClusterId,
  withoutClusterId,
} from "../../../../edge/cli/rollout/cluster_id_line.ts";
import { parseToml } from "../../../../edge/config/toml.ts";
import { slow } from "../../../harness/slow.ts";
import { Site } from "./site.ts";

const otherId = "ab".repeat(16);

test.each([
  '[cluster]\nname = "a"\n[[nodes]]\nid = 1\n',
  "\uFEFF[ cluster ] # ours\r\nname = 'a'\r\n",
  '\uFEFFcluster.name = "a"',
  "[node]\n",
  '["cluster"]\n',
])("the line can be added to %j, and removed without a trace", (before) => {
  const text = editedClusterId("", Buffer.from(before), otherId);
  expect(parseToml({ path: "", text }).cluster).toMatchObject({ id: otherId });
  expect([clusterIdIn(text), withoutClusterId(text)]).toEqual([otherId, before]);
});

test("a file that takes no such line is left alone", () => {
  const inline = Buffer.from(`cluster = { id = "${otherId}" }\n`);
  for (const id of [undefined, "cd".repeat(16)]) {
    expect(() => editedClusterId("", inline, id)).toThrow("[cluster]");
  }
  expect(() => editedClusterId("", Buffer.from("\uFEFF[cluster]\n", "utf16le"), otherId)).toThrow("UTF-8");
});

slow.test("a rollout writes the id without a restart, and a restore replaces nodes that wait for its data", async () => {
  await using site = new Site();
  await site.start({ fra: 2 });
  const path = join(site.directory, "carillon.toml");
  const text = readFileSync(path, "utf8");
  const id = clusterIdIn(text)!;
  expect(await site.at("fra-1", "config export")).toContain(id);

  writeFileSync(path, withClusterId(text, otherId));
  expect(await site.refused("up")).toContain(`the nodes run cluster ${id}`);
  writeFileSync(path, withoutClusterId(text));
  const actions = [...site.actions];
  await site.must("up");
  expect([readFileSync(path, "utf8"), site.actions]).toEqual([text, actions]);

  await site.at("fra-1", "kv put paid yes");
  await site.backedUp();
  await site.lose("");
  for (const name of ["fra-1", "fra-2"]) site.bootEmpty(name);
  await site.noticed();
  expect((await site.rollout("up")).stderr).toContain("all nodes have started empty");
  await site.must("restore --yes");
  expect(await site.at("fra-1", "kv get paid")).toBe("yes");
  expect([id, undefined]).not.toContain(clusterIdIn(readFileSync(path, "utf8")));
});

test("a rollout on blank machines begins a new cluster, which warns of the old one's backups", async () => {
  await using site = new Site();
  await site.start({ fra: 1 });
  await site.backedUp();
  const check = () => site.at("fra-1", "backup check --json");
  expect(await check()).not.toContain("another cluster");
  await site.lose("");
  site.bootEmpty("fra-1");
  await site.noticed();
  expect(await site.refused("up")).toContain("fra-1 is installed, but all nodes are empty");
  await site.lose("");
  expect(await site.rollout("up")).toMatchObject({
    code: 0,
    stderr: expect.stringContaining("gets a new cluster.id"),
  });
  await site.noticed();
  expect(await check()).toContain("has backups of another cluster");
});
