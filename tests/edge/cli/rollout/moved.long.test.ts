/** Restores from a directory that is outdated or incomplete. */
import { afterAll, expect, test } from "bun:test";
import { cpSync, readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { exhaustiveTest } from "../../../harness/exhaustive.ts";
import { runProgram } from "../../../harness/program.ts";
import { deployed, newFolder } from "../deploy/kit.ts";
import { Site } from "./site.ts";

const place = newFolder();
afterAll(() => rmSync(place, { recursive: true, force: true }));

test("an older copy is told to fetch, and then knows the new machine", async () => {
  await using site = new Site();
  await site.start({ fra: 1, sin: 1 });
  const copy = `${site.directory}-copy`;
  cpSync(site.directory, copy, { recursive: true });
  for (const host of site.stop("sin")) site.dead.add(host);
  await site.noticed();
  expect(await site.refused("restore --region sin --host sin-1=10.0.0.41 --backup monday")).toContain(
    "with --from",
  );
  await site.must("restore --region sin --yes --empty --host sin-1=10.0.0.41");

  const refused = await runProgram(["rollout", "restore", "--region", "sin", "--dir", copy]);
  expect(refused.stderr).toContain("try: carillon rollout fetch");
  expect(await runProgram(["rollout", "fetch", "--dir", copy])).toMatchObject({ code: 0 });
  for (const file of ["carillon.toml", "added.toml", "prometheus.yml"]) {
    expect(readFileSync(join(copy, file), "utf8")).toBe(readFileSync(join(site.directory, file), "utf8"));
  }
});

test("a move without the CA's key names a way to continue", async () => {
  await deployed(place, ["systemd", "--nodes", "a"]);
  const directory = join(place, "deploy/systemd");
  rmSync(join(directory, "secrets/tls/ca.key"));
  const { stderr } = await runProgram(["rollout", "restore", "--host", "a=b", "--dir", directory]);
  expect(stderr).toContain(`"carillon deploy systemd --out ${directory} --renew"`);
});

exhaustiveTest("a layout that cannot be recreated exactly names the command that finishes", async () => {
  await using site = new Site();
  await site.start({ fra: 3 }, "");
  await site.at("fra-1", "groups set main --acceptors fra-1,fra-2");
  await site.at("fra-1", "kv put a 1");
  await site.backedUp();
  await site.lose("");
  expect((await site.rollout("restore --yes")).stderr).toMatch(
    /try: carillon rollout restore .*--layout restore/,
  );
  await site.must("restore --yes --layout restore");
  expect(await site.at("fra-1", "kv get a")).toBe("1");
});
