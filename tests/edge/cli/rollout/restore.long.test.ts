/** `rollout restore` against real nodes, on virtual time. */
import { expect, test } from "bun:test";
import { renameSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { newIdentityFile } from "../../../../edge/backups/stored/encryption.ts";
import type { ClusterConfig } from "../../../../edge/cluster/document/config_view.ts";
import { exhaustiveTest } from "../../../harness/exhaustive.ts";
import { runProgram } from "../../../harness/program.ts";
import { Site } from "./site.ts";

async function fill(site: Site, group: string = "sin"): Promise<void> {
  for (const key of ["fra/a", "iad/a", "sin/a"]) await site.at("fra-1", `kv put ${key} ${key}`);
  await site.at("fra-1", `log create orders --group ${group}`);
  await site.at("fra-1", "log append orders first");
  await site.backedUp();
}

async function expectFilled(site: Site): Promise<void> {
  for (const key of ["fra/a", "iad/a", "sin/a"]) expect(await site.at("fra-1", `kv get ${key}`)).toBe(key);
  expect(await site.at("fra-1", "log read orders")).toContain("first");
}

async function configOf(site: Site): Promise<ClusterConfig> {
  return JSON.parse(await site.at("fra-1", "nodes ls --json"));
}

async function placement(site: Site): Promise<unknown> {
  const { groups } = await configOf(site);
  return Object.fromEntries(groups.map(({ name, learners, keys }) => [name, [learners.toSorted(), keys]]));
}

/** The statuses that reads of the key get during the work. */
async function reading(site: Site, key: string, work: () => Promise<unknown>): Promise<number[]> {
  const reads: Promise<number>[] = [];
  const timer = setInterval(() => reads.push(site.statusOf("fra-1", key)), 200);
  await work().finally(() => clearInterval(timer));
  const statuses = [...new Set(await Promise.all(reads))];
  // Reads that reach no data would prove nothing.
  expect(statuses.some((status) => status === 200 || status === 503), statuses.join()).toBe(true);
  return statuses;
}

/** Kills each run after its first action that no earlier one has reached. Returns the output of the last. */
async function stumbling(site: Site, words: string): Promise<string> {
  const reached = new Set<string>();
  site.diesAfter = (action) => reached.size < reached.add(action).size;
  for (;;) {
    const before = reached.size;
    const { code, stdout, stderr } = await site.rollout(words);
    if (reached.size > before) continue;
    expect(code, `${[...reached].join()}\n${stdout}${stderr}`).toBe(0);
    expect(reached).toContain("backup restore");
    site.diesAfter = () => false;
    return stdout;
  }
}

test("a region, and later the cluster, come back although every step is interrupted", async () => {
  await using site = new Site();
  await site.start({ fra: 1, iad: 1, sin: 1 });
  await site.at("fra-1", "keys move sin --prefix tenant/");
  const token = await site.at("fra-1", "token create shop --keys tenant/*=write");
  await fill(site);
  const [before, { nodes }] = [await placement(site), await configOf(site)];
  expect(await site.refused("restore --yes --discard")).toContain("nothing is lost");
  expect(await site.refused("restore --yes --region sin")).toContain("nothing is lost");
  expect(await site.refused("restore --yes --region syn")).toContain('no region "syn"');

  await site.lose("sin");
  for (const words of ["up", "replace sin-1", "add-region sin", "restore --yes"]) {
    expect(await site.refused(words)).toContain("carillon rollout restore --region sin --dir ");
  }
  expect(await site.refused("restore --region sin")).toContain("not confirmed");
  site.actions.length = 0;
  expect(await site.must("restore --region sin --dry-run")).toMatch(
    /LOSE the writes to group sin between \d{4}-/,
  );
  expect(site.actions).toEqual([]);
  const region = async (): Promise<void> =>
    expect(await reading(site, "sin/a", () => stumbling(site, "restore --region sin --yes"))).not.toContain(
      404,
    );
  expect(await reading(site, "fra/a", region)).toEqual([200]);
  expect(site.actions.join()).not.toMatch(/fra|iad/);
  expect(["fra/a", "iad/a", "sin/a"].filter((key) => site.streamed.includes(key))).toEqual(["sin/a"]);
  await expectFilled(site);
  expect(await placement(site)).toEqual(before);
  expect(await site.must("restore --region sin --yes")).toContain("nothing was changed");
  await site.must("up sin-1 --restart");

  await site.at("fra-1", "kv put tenant/later 1");
  await site.backedUp();
  await site.lose("");
  const cluster = async (): Promise<void> =>
    expect(await stumbling(site, "restore --yes")).toContain("restored 1 credential: shop");
  expect(await reading(site, "sin/a", cluster)).not.toContain(404);
  await expectFilled(site);
  expect(await site.statusOf("sin-1", "tenant/later", token)).toBe(200);
  expect(await placement(site)).toEqual(before);
  for (const { keys } of nodes) expect(JSON.stringify(await configOf(site))).not.toContain(keys[0]!);
  expect(await site.must("restore --yes")).toContain("nothing was changed");
});

test("a surviving copy is never discarded", async () => {
  await using site = new Site();
  await site.start({ fra: 3 });
  await fill(site, "fra");
  await site.at("fra-1", "kv put newer 1");
  await site.at("fra-1", "regions set fra --local-reads home");
  site.stop("fra-1");
  await site.lose("fra-2", "fra-3");
  expect(await site.refused("restore --yes")).toContain("fra-1 may still have data");
  expect((await site.rollout("up fra-1")).stderr).toContain("restore --region fra");
  expect(await site.refused("restore --yes")).toContain("restore --region fra");
  expect(await site.must("restore --region fra --yes")).toContain("use no backup");
  expect(await site.at("fra-3", "kv get newer")).toBe("1");
});

test("a cluster that was started empty is replaced only on request, and with the right key", async () => {
  await using site = new Site();
  await site.start({ fra: 1 });
  await fill(site, "fra");
  await site.lose("");
  const key = join(site.directory, "secrets/backup.key");
  renameSync(key, `${key}.kept`);
  expect(await site.refused("restore --yes")).toContain(key);
  writeFileSync(key, await newIdentityFile());
  expect(await site.refused("restore --yes")).toContain(key);
  renameSync(`${key}.kept`, key);
  expect(await site.refused("up")).toContain("try: carillon rollout restore --dir ");
  await site.must("up --new-cluster");
  await site.must("restore --dry-run");
  await site.at("fra-1", "kv put fra/a early");
  await site.backedUp();
  expect(await site.refused("restore --yes")).toMatch(/try: carillon rollout restore .*--discard/);
  await site.must("restore --yes --discard");
  await expectFilled(site);

  // After the next loss, the nodes start closed for the first backup.
  await site.at("fra-1", "kv put newer 1");
  await site.backedUp();
  await site.lose("");
  expect(await site.must("up --new-cluster")).toContain("the cluster is closed");
  await site.must("restore --yes");
  expect(await site.at("fra-1", "kv get newer")).toBe("1");
});

exhaustiveTest("a region with most votes moves to other hosts, and its old machines stay out", async () => {
  await using site = new Site();
  await site.start({ sin: 3, fra: 1 });
  await fill(site);
  const old = site.stop("sin");
  await site.noticed();
  expect(await site.refused("restore --region sin --yes")).toContain("rollout up sin-1 sin-2 sin-3");
  for (const host of old) site.dead.add(host);
  expect(await site.refused("restore --region sin --yes")).toContain("--host sin-1=HOST");
  await stumbling(
    site,
    "restore --region sin --yes --host sin-1=10.0.0.41 --host sin-2=10.0.0.42,sin-3=10.0.0.43",
  );
  const { nodes } = await configOf(site);
  old.forEach((host, index) => site.boot(`sin-${index + 1}`, host));
  await site.noticed();
  expect((await runProgram(["deploy", "systemd", "--out", site.directory, "--force"])).code).toBe(0);
  await site.must("up --restart");
  expect((await configOf(site)).nodes).toEqual(nodes);
  await site.lose("sin-2");
  await site.must("replace sin-2");
  await expectFilled(site);
});

exhaustiveTest(
  "an added region that was given up by hand keeps its later writes, and returns with the cluster",
  async () => {
    await using site = new Site();
    await site.start({ fra: 1 });
    await site.addRegion("sin", 1);
    await fill(site);
    const before = await placement(site);
    site.stop("sin");
    await site.noticed();
    await site.at("fra-1", "recover --lose sin-1 --give-up sin");
    await site.at("fra-1", "kv put sin/since 1");
    await site.backedUp();
    expect(await site.must("add-region sin")).toContain("rollout restore --region sin");
    await stumbling(site, "restore --region sin --yes");
    await site.backedUp();
    await site.lose("");
    await stumbling(site, "restore --yes");
    await expectFilled(site);
    expect(await site.at("sin-1", "kv get sin/since")).toBe("1");
    expect(await placement(site)).toEqual(before);
  },
);

exhaustiveTest("two regions with the majority of global data are restored together", async () => {
  await using site = new Site();
  await site.start({ fra: 1, iad: 1, sin: 1 });
  await site.at("fra-1", "global add global/");
  await fill(site);
  await site.at("fra-1", "kv put global/newer 1");
  const before = await placement(site);
  await site.lose("iad", "sin");
  expect(await site.refused("restore --region sin --yes")).toContain("--region iad");
  await stumbling(site, "restore --region sin --region iad --yes");
  await expectFilled(site);
  expect(await site.at("sin-1", "kv get global/newer")).toBe("1");
  expect(await placement(site)).toEqual(before);
});

for (
  const [kind, group, layout] of [
    ["a policy", "sin", '[regions.fra]\n[regions.iad]\n[regions.sin]\nsurvive = "region"'],
    ["listed acceptors", "main", ""],
  ]
) {
  exhaustiveTest(`a group with ${kind} that survives its region needs no backup`, async () => {
    await using site = new Site();
    await site.start({ fra: 1, iad: 1, sin: 1 }, layout);
    await fill(site, group);
    const before = await placement(site);
    await site.lose("sin");
    site.diesAfter = (action) => action === "recover --lose";
    expect((await site.rollout("restore --region sin --yes")).code).not.toBe(0);
    expect(await site.must("restore --region sin --yes")).toContain("use no backup");
    await expectFilled(site);
    expect(await placement(site)).toEqual(before);
    expect((await configOf(site)).groups.find(({ name }) => name === group)!.acceptors).toContain("sin-1");
  });
}

exhaustiveTest("nodes that were started empty are recognised, and rebuilt", async () => {
  await using site = new Site();
  await site.start({ fra: 1, iad: 1, sin: 3 });
  await fill(site);
  await site.lose("sin");
  for (const name of ["sin-1", "sin-2", "sin-3"]) site.bootEmpty(name);
  await site.noticed();
  for (const words of ["up", "replace sin-1", "restore --yes"]) {
    expect(await site.refused(words)).toContain("restore --region sin --dir");
  }
  expect(await reading(site, "sin/a", () => site.must("restore --region sin --yes"))).not.toContain(404);
  await expectFilled(site);
});

exhaustiveTest("a group without a policy returns to its nodes from a file, or empty", async () => {
  await using site = new Site();
  await site.start({ fra: 1, iad: 1, sin: 1 }, "[regions.fra]");
  await site.at("fra-1", "groups add asia --acceptors sin-1 --learners sin-1");
  await site.at("fra-1", "keys move asia --prefix sin/");
  await fill(site, "asia");
  const [before, file] = [await placement(site), join(site.directory, "saved.carillon")];
  await site.at("fra-1", `backup save ${file}`);
  await site.lose("sin");
  await stumbling(site, `restore --region sin --yes --from ${file}`);
  await expectFilled(site);
  await site.lose("sin");
  await site.must("restore --region sin --yes --empty");
  expect(await site.statusOf("sin-1", "sin/a")).toBe(404);
  expect(await placement(site)).toEqual(before);
  await site.lose("");
  await site.must("up --new-cluster");
});
