/** An older copy of the directory, after a restore has moved a region to another host. */
import { expect, test } from "bun:test";
import { cpSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { runProgram } from "../../../harness/program.ts";
import { Site } from "./site.ts";

test("an older copy is told to fetch, and then knows the new machine", async () => {
  await using site = new Site();
  await site.start({ fra: 1, sin: 1 });
  const copy = `${site.directory}-copy`;
  cpSync(site.directory, copy, { recursive: true });
  for (const host of site.stop("sin")) site.dead.add(host);
  await site.noticed();
  await site.must("restore --region sin --yes --empty --host sin-1=10.0.0.41");

  const refused = await runProgram(["rollout", "restore", "--region", "sin", "--dir", copy]);
  expect(refused.stderr).toContain("try: carillon rollout fetch");
  expect(await runProgram(["rollout", "fetch", "--dir", copy])).toMatchObject({ code: 0 });
  for (const file of ["carillon.toml", "added.toml", "prometheus.yml"]) {
    expect(readFileSync(join(copy, file), "utf8")).toBe(readFileSync(join(site.directory, file), "utf8"));
  }
});
