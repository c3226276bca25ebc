/** Restores that would destroy live data or its only copy, against real nodes on virtual time. */
import { expect, spyOn, test } from "bun:test";
import { cpSync, rmSync } from "node:fs";
import { join } from "node:path";
import { RecoveryControl } from "../../../../edge/cluster/recovery_control.ts";
import { s3Error } from "../../backups/bucket.ts";
import { Site } from "./site.ts";

async function start(site: Site, sizes: Readonly<Record<string, number>>): Promise<void> {
  await site.start(sizes);
  await site.at("fra-1", "kv put a 1");
  await site.backedUp();
}

test("a repetition with --discard keeps the restored cluster, also while a node is down", async () => {
  await using site = new Site();
  await start(site, { fra: 1, sin: 1 });
  await site.lose("");
  const first = /use backup (\S+),/.exec(await site.must("restore --yes --discard"))![1];
  await site.backedUp();
  site.stop("sin");
  expect(await site.refused(`restore --yes --discard --backup ${first}`)).toContain("stop all its nodes");
  const named = /--backup [\w-]+/.exec(await site.refused("restore --yes --discard"))![0];
  expect(await site.must(`restore --dry-run --discard ${named}`)).toContain(
    "all that the running nodes have",
  );
});

test("a cluster that was closed by hand is not taken for an empty one", async () => {
  await using site = new Site();
  await start(site, { fra: 1 });
  await site.at("fra-1", "backup close yesterday");
  expect(await site.refused("restore --yes")).toContain("closed by hand");

  const source = /use backup (\S+),/.exec(await site.must("restore --yes --discard"))![1];
  await site.backedUp();
  await site.at("fra-1", `backup close ${source}`);
  expect(await site.refused("restore --yes")).toContain("closed by hand");
});

test("a node that returns while the operator reads the plan is kept", async () => {
  await using site = new Site();
  await start(site, { fra: 1 });
  site.stop("fra");
  site.onCheck = () => (site.boot("fra-1"), site.noticed());
  expect(await site.refused("restore --yes --discard")).toContain("fra-1 has come up since");
});

test("an older copy of the directory does not empty the machines of a colleague's restore", async () => {
  await using site = new Site();
  await start(site, { fra: 1 });
  const older = `${site.directory}.older`;
  cpSync(site.directory, older, { recursive: true });
  site.dead.add(site.stop("fra")[0]!);
  const restore = "restore --yes --discard --host fra-1=10.0.0.41";
  const plan = await site.must(`${restore} --dry-run`);
  await site.must(restore);
  rmSync(site.directory, { recursive: true });
  cpSync(older, site.directory, { recursive: true });
  expect(await site.refused(restore)).toContain("fra-1 is already running on 10.0.0.41");
  expect(plan).toContain("10.0.0.11 cannot be reached");
  site.stop("fra");
  expect(await site.must(`${restore} --dry-run`)).toContain("set aside the data of fra-1 on 10.0.0.41");
});

test("the volumes of a region that was given up by hand are deleted only on request", async () => {
  await using site = new Site();
  site.keepsRetiredData = false;
  await site.start({ fra: 1 });
  await site.addRegion("sin", 1);
  await site.at("fra-1", "kv put sin/a 1");
  await site.backedUp();
  site.stop("sin");
  await site.noticed();
  await site.at("fra-1", "recover --lose sin-1 --give-up sin");
  for (const words of ["add-region sin", "restore --region sin --yes"]) {
    expect(await site.refused(words)).toMatch(/only copy.*rollout restore .*--discard/s);
  }
  expect(await site.must("up")).toContain("skipping sin-1");
  await site.at("fra-1", "backup close monday --group sin");
  expect(await site.must("restore --region sin --discard --dry-run")).toMatch(
    /DELETE the volumes of sin-1.*warning: group sin was closed for backup monday/s,
  );
});

test("a copy of the directory that lacks a region does not go back to a backup from before it", async () => {
  await using site = new Site();
  await start(site, { fra: 1 });
  await site.addRegion("sin", 1);
  await site.at("fra-1", "kv put sin/a 1");
  await site.backedUp();
  await site.lose("");
  rmSync(join(site.directory, "added.toml"));
  expect(await site.refused("restore --yes")).toContain("has data in sin. List nodes of that region");
  await site.must("restore --yes --layout restore");
  expect(await site.at("fra-1", "kv get sin/a")).toBe("1");
});

test("a chosen backup that has none of the lost data is no restore", async () => {
  await using site = new Site();
  await site.start({ fra: 1, sin: 1 });
  const [empty, other] = [join(site.directory, "empty.carillon"), join(site.directory, "other.carillon")];
  await site.at("fra-1", `backup save ${empty}`);
  await site.at("fra-1", "kv put fra/a 1");
  await site.at("fra-1", `backup save ${other}`);
  await site.at("fra-1", "kv put sin/a 1");
  await site.lose("sin");
  expect(await site.refused(`restore --region sin --yes --from ${other}`)).toMatch(
    /has no key or log of group sin.*try: carillon rollout restore --region sin --dir \S+ --empty/s,
  );
  await site.lose("");
  expect(await site.refused(`restore --yes --from ${empty}`)).toContain("has no key or log");
});

test("a region is not rebuilt before a backup that lacks some of its keys is accepted", async () => {
  await using site = new Site();
  await site.start({ fra: 1, sin: 1 });
  await site.at("fra-1", "kv put sin/a 1");
  await site.backedUp();
  site.bucket.intercept = (method) => method === "PUT" ? s3Error(403, "AccessDenied") : undefined;
  for (const key of site.bucket.objects.keys()) if (key.startsWith("fra/")) site.bucket.objects.delete(key);
  await site.at("fra-1", "keys move sin --prefix tenant/");
  await site.lose("sin");
  expect(await site.refused("restore --region sin --yes")).toMatch(
    /try: carillon rollout restore .* --partial/,
  );
  await site.must("restore --region sin --yes --partial");
  expect(await site.at("fra-1", "kv get sin/a")).toBe("1");
});

test("a node that has started empty is emptied only once it has reported its group, and then gets its backup", async () => {
  await using site = new Site();
  await start(site, { fra: 1, sin: 1 });
  await site.at("fra-1", "kv put sin/a 1");
  await site.backedUp();
  await site.lose("sin");
  site.bootEmpty("sin-1");
  await site.noticed();
  const { emptied } = RecoveryControl.prototype;
  let reportsAt = Infinity;
  using _ = spyOn(RecoveryControl.prototype, "emptied").mockImplementation(function (this: RecoveryControl) {
    return { ...emptied.call(this), ...performance.now() >= reportsAt ? {} : { groups: [] } };
  });
  expect(await site.refused("restore --region sin --yes --wait 10s")).toContain(
    "may still have the data of group sin",
  );
  reportsAt = performance.now() + 20_000;
  expect(await site.must("restore --region sin --yes")).toContain("LOSE the writes to group sin");
  expect(await site.at("fra-1", "kv get sin/a")).toBe("1");
});

test("a node that has lost the configuration is not emptied while it has the only copy of a group", async () => {
  await using site = new Site();
  await start(site, { fra: 1, sin: 1 });
  const loss = { group: "", missing: ["sin-1"], by: "fra-1", http: "", position: "0".repeat(20) };
  using _losses = spyOn(RecoveryControl.prototype, "losses").mockReturnValue([loss]);
  using _emptied = spyOn(RecoveryControl.prototype, "emptied").mockReturnValue({
    nodes: ["sin-1"],
    groups: [],
  });
  expect(await site.refused("restore --region sin --yes"))
    .toContain("sin-1 still has the data of group sin, which the restore would delete");
});
