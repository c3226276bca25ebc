/** Nodes that are invited again get their roles back in groups without a policy. */
import { expect, test } from "bun:test";
import type { ClusterConfig } from "../../../../edge/cluster/document/config_view.ts";
import { exhaustiveTest } from "../../../harness/exhaustive.ts";
import { Site } from "./site.ts";

async function votesIn(site: Site): Promise<unknown> {
  const { groups }: ClusterConfig = JSON.parse(await site.at("fra-1", "nodes ls --json"));
  return groups.map(({ name, acceptors, q1, q2 }) => [name, acceptors, q1, q2]);
}

test("a rebuilt node votes again after its replacement, even if that is interrupted", async () => {
  await using site = new Site();
  await site.start({ fra: 2, sin: 1 }, "");
  const before = await votesIn(site);
  await site.lose("sin");
  await site.must("restore --region sin --yes");
  await site.lose("sin");
  site.diesAfter = (action) => action === "nodes invite sin-1";
  expect((await site.rollout("replace sin-1")).code).not.toBe(0);
  site.diesAfter = () => false;
  await site.must("up fra-1");
  await site.must("replace sin-1");
  expect(await votesIn(site)).toEqual(before);
  expect(await site.must("up")).not.toContain("roles");
});

exhaustiveTest("spanned groups that survive a region get its votes back", async () => {
  await using site = new Site();
  const groups = { a: 'keys = { to = "m" }', b: 'keys = { from = "m" }', both: 'spans = ["a", "b"]' };
  const layout = Object.entries(groups).map(([name, line]) => `[[groups]]\nname = "${name}"\n${line}\n`);
  await site.start({ fra: 2, sin: 1 }, layout.join(""));
  await site.at("fra-1", "kv put a 1");
  const before = await votesIn(site);
  await site.lose("sin");
  await site.must("restore --region sin --yes");
  expect(await votesIn(site)).toEqual(before);
  expect(await site.at("sin-1", "kv get a")).toBe("1");
});
