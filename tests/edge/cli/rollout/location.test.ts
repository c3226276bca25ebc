/** A rollout that looks for its cluster in the wrong place. */
import { expect } from "bun:test";
import { cpSync, existsSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { clusterIdIn } from "../../../../edge/cli/rollout/cluster_id_line.ts";
import { runProgram } from "../../../harness/program.ts";
import { slow } from "../../../harness/slow.ts";
import { Site } from "./site.ts";

const idOf = (site: Site): string =>
  clusterIdIn(readFileSync(join(site.directory, "carillon.toml"), "utf8"))!;
const recordOf = (site: Site): string => join(site.directory, "location.json");

slow.test("where no node is, only a restore proceeds, and the directory learns that location", async () => {
  await using site = new Site();
  await site.start({ fra: 1 });
  await site.at("fra-1", "kv put paid yes");
  await site.backedUp();
  await site.lose("");
  site.location = "staging";
  for (
    const words of ["up", "up --dry-run", "up --add 10.0.0.12", "finish", "replace fra-1", "add-region sin"]
  ) {
    expect(await site.refused(words), words).toContain(
      "ran in production, and this command has looked in staging",
    );
  }
  expect((await site.rollout("up")).stderr).toMatch(
    /Compose project.*rollout restore.*\s+try: .* up --dry-run/,
  );
  await site.must("restore --yes");
  expect(await site.at("fra-1", "kv get paid")).toBe("yes");
  expect(JSON.parse(readFileSync(recordOf(site), "utf8"))).toMatchObject({
    cluster: idOf(site),
    ids: ["staging"],
  });
});

slow.test("a directory without a record learns it from its nodes, and otherwise needs --new-cluster", async () => {
  await using site = new Site();
  await site.start({ fra: 1 });
  const id = idOf(site);
  rmSync(recordOf(site));
  site.stop("");
  await site.must("up");
  expect(existsSync(recordOf(site))).toBe(true);

  rmSync(recordOf(site));
  await site.lose("");
  expect(await site.refused("up")).toMatch(/no record of where it runs.*rollout up --new-cluster/);
  await site.must("up --new-cluster --dry-run");
  expect(idOf(site)).toBe(id);
  await site.must("up --new-cluster");
  const next = idOf(site);
  expect([id, undefined]).not.toContain(next);

  await site.at("fra-1", "kv put paid yes");
  const { code, stderr } = await site.rollout("up --new-cluster");
  expect([code, stderr]).toEqual([0, expect.stringContaining("--new-cluster has no effect")]);
  expect([idOf(site), await site.at("fra-1", "kv get paid")]).toEqual([next, "yes"]);
});

slow.test("--new-cluster starts no node on data that was left behind", async () => {
  await using site = new Site();
  await site.start({ fra: 2 });
  const id = idOf(site);
  site.stop("");
  await site.lose("fra-2");
  expect(await site.refused("up --new-cluster")).toContain("there is still data on fra-1.");
  await site.lose("fra-1");
  await site.must("up --new-cluster");
  expect([id, undefined]).not.toContain(idOf(site));
});

slow.test("--new-cluster also restarts nodes that wait on empty volumes", async () => {
  await using site = new Site();
  await site.start({ fra: 2 });
  await site.lose("");
  for (const name of ["fra-1", "fra-2"]) site.bootEmpty(name);
  await site.noticed();
  expect((await site.rollout("up")).stderr).toContain("add --new-cluster");
  await site.must("up --new-cluster");
  await site.at("fra-1", "kv put paid yes");
});

slow.test("another cluster with the same names is not touched, running or stopped", async () => {
  await using site = new Site();
  await site.start({ fra: 1 });
  await site.backedUp();
  const production = `${site.directory}.production`;
  cpSync(site.directory, production, { recursive: true });
  await site.lose("");
  site.location = "staging";
  await site.must("up --new-cluster");
  const staging = idOf(site);
  cpSync(production, site.directory, { recursive: true });
  for (
    const words of [
      "up --overwrite",
      "up --new-cluster",
      "replace fra-1",
      "restore --discard --yes",
      "finish",
      "add-region sin",
    ]
  ) expect(await site.refused(words), words).toContain(`the nodes run cluster ${staging}`);
  for (const words of [["fetch"], ["run", "--", "kv", "put", "a", "1"]]) {
    const { stderr } = await runProgram(["rollout", words[0]!, "--dir", site.directory, ...words.slice(1)]);
    expect(stderr).toContain(`the nodes run cluster ${staging}`);
  }
  site.stop("");
  expect(await site.refused("up")).toContain("has looked in staging");
});

slow.test("a cluster whose data was moved starts once its record is deleted", async () => {
  await using site = new Site();
  await site.start({ fra: 1 });
  await site.at("fra-1", "kv put paid yes");
  site.stop("");
  site.location = "new";
  writeFileSync(recordOf(site), `\uFEFF${readFileSync(recordOf(site), "utf8").replaceAll("\n", "\r\n")}`);
  expect(await site.refused("up")).toContain("delete location.json");
  rmSync(recordOf(site));
  await site.must("up");
  expect(await site.at("fra-1", "kv get paid")).toBe("yes");
  expect(readFileSync(recordOf(site), "utf8")).toContain("in new");
});
