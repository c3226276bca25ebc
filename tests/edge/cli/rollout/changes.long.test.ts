/** Edited policies, and machines that come and go, against real nodes on virtual time. */
import { expect, test } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { ClusterConfig } from "../../../../edge/cluster/document/config_view.ts";
import { Site } from "./site.ts";

const read = (site: Site, name: string): string => readFileSync(join(site.directory, name), "utf8");
const edit = (site: Site, before: string, after: string, name = "carillon.toml"): void =>
  writeFileSync(join(site.directory, name), read(site, name).replace(before, after));
const configAt = async (site: Site, node = "fra-1"): Promise<ClusterConfig> =>
  JSON.parse(await site.at(node, "nodes ls --json"));
const restarts = (site: Site): string[] => site.actions.splice(0).filter((one) => one.startsWith("restart"));
const policyOf = async (site: Site, region: string): Promise<unknown> =>
  (await configAt(site)).regions!.find(({ name }) => name === region)!.policy;

test("an edit takes effect without a restart, and never undoes a change at runtime", async () => {
  await using site = new Site();
  site.hasImages = true;
  await site.start({ fra: 3 }, '[regions.fra]\nshards = "auto"');
  await site.at("fra-1", "regions set fra --together fra/t/*/");
  restarts(site);
  edit(site, 'shards = "auto"', 'shards = "auto"\nreplaceAfter = "never"');
  expect(await site.must("up --dry-run")).toContain(
    'would change regions.fra.replaceAfter from "default" to "never"',
  );
  expect(await policyOf(site, "fra")).not.toHaveProperty("replaceAfterMs");
  expect(await site.must("up")).toContain("keeping the cluster's regions.fra.together");
  expect(await policyOf(site, "fra")).toMatchObject({ replaceAfterMs: "never", together: ["fra/t/*/"] });

  await site.at("fra-1", "regions set fra --replace-after default");
  await site.must("up");
  edit(site, '"never"', '"60m"');
  expect(await site.refused("up")).toContain(
    'is "60m" in the file and "default" in the cluster, and was "never"',
  );
  await site.at("fra-1", "regions set fra --replace-after never");

  // Another kind of rollout records the edited file, which must not count as applied.
  expect(await site.must("replace fra-3")).toContain("regions.fra.replaceAfter waits for");
  await site.must("up");
  expect(await policyOf(site, "fra")).toMatchObject({ replaceAfterMs: 3_600_000 });
  expect(restarts(site)).toEqual([]);

  expect(await site.must("up")).not.toContain("changes for");

  await site.must("add-region iad --nodes 10.0.0.21");
  expect(await policyOf(site, "iad")).toMatchObject({
    replaceAfterMs: 3_600_000,
    together: ["fra/t/*/", "iad/t/*/"],
  });
  edit(site, '"3600s"', '"never"', "added.toml");
  await site.must("up");
  expect(await policyOf(site, "iad")).toMatchObject({ replaceAfterMs: "never" });
}, 240_000);

test(
  "an edit without effect is reported until it is undone",
  async () => {
    await using site = new Site();
    await site.start({ fra: 1, iad: 1 }, '[regions.fra]\n[regions.iad]\nprefixes = ["iad/"]');
    edit(site, '["iad/"]', "[]");
    for (let round = 0; round < 2; round++) {
      expect(await site.must("up")).toMatch(/-- place iad\/ fra\n[^]*not in effect: the home of "iad\/"/);
    }
    edit(site, "prefixes = []", 'prefixes = ["iad/"]');
    expect(await site.must("up")).toContain("up to date");

    // The rollout dies after the first of two edits, and the operator reverts both.
    const group = '\n[groups.g]\nacceptors = ["fra-1"]\nq1 = 1\nkeys = [{ from = "y" }]';
    edit(site, '["iad/"]', `["iad/"]${group}`);
    site.diesAfter = (action) => action === "groups set";
    expect((await site.rollout("up")).code).not.toBe(0);
    edit(site, group, "");
    expect(await site.must("up")).toContain("-- groups remove g");
  },
  240_000,
);

test("edited roles and prefixes keep the data, and restart no node", async () => {
  await using site = new Site();
  await site.start({ fra: 3, iad: 1, sin: 1 });
  await site.at("fra-1", "kv put t/1 one");
  restarts(site);
  edit(site, '[regions."iad"]', '[global]\n[regions."iad"]\nsurvive = "region"\nprefixes = ["iad/", "t/"]');
  await site.must("up");
  expect(restarts(site)).toEqual([]);
  expect(await policyOf(site, "iad")).toMatchObject({ survive: "region" });
  expect((await configAt(site)).global?.keys).toEqual([{ from: "global/", to: "global0" }]);

  // An empty node starts from the edited file.
  await site.lose("fra-1");
  await site.must("replace fra-1");
  expect(await site.at("fra-1", "kv get t/1")).toBe("one");
  expect(await site.at("fra-1", "locate t/1")).toContain("iad");
}, 240_000);

test("machines come and go despite interruptions, and a restore needs no removed one", async () => {
  await using site = new Site();
  await site.start({ fra: 3 }, "");
  await site.at("fra-1", "kv put k v");
  const acceptors = async (): Promise<string> =>
    (await configAt(site, "fra-3")).groups[0]!.acceptors.toSorted().join();
  site.dead.add("10.0.0.19");
  expect(await site.refused("up --add 10.0.0.19")).toContain("Cannot reach");
  restarts(site);

  const exchange = "up --add 10.0.0.14 --remove fra-1";
  await site.must(`${exchange} --dry-run`);
  expect(site.actions).toEqual([]);
  for (const step of ["nodes invite", "retire"]) {
    site.diesAfter = (action) => action.startsWith(step);
    expect((await site.rollout(exchange)).code).not.toBe(0);
  }
  site.diesAfter = () => false;
  await site.must(exchange);
  expect([restarts(site), await acceptors()]).toEqual([["restart 10.0.0.14"], "10.0.0.14,fra-2,fra-3"]);

  site.dead.add(site.stop("fra-2")[0]!);
  expect(await site.must("up --add 10.0.0.15 --remove fra-2")).toMatch(
    /^(?:(?!up to date)[^])*cannot be reached[^]*up to date/,
  );
  expect(read(site, "prometheus.yml").match(/1\d(?=:4100)/g)).toEqual(["13", "14", "15"]);

  // The configuration file names none of its peers any more.
  await site.lose("fra-3");
  await site.must("replace fra-3");
  expect(await acceptors()).toBe("10.0.0.14,10.0.0.15,fra-3");

  await site.backedUp();
  await site.lose("fra-3", "10.");
  await site.must("restore --yes");
  expect([await site.at("fra-3", "kv get k"), await acceptors()]).toEqual(["v", "10.0.0.14,10.0.0.15,fra-3"]);
}, 240_000);
