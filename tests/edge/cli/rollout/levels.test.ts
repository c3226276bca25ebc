/** What a rollout does about the command level. The nodes' data directories are real. */
import { afterAll, expect, test } from "bun:test";
import { spawnSync } from "node:child_process";
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { DeployNode } from "../../../../edge/cli/deploy/platform.ts";
import { finish } from "../../../../edge/cli/rollout/levels.ts";
import { type Release, releaseIn } from "../../../../edge/cli/deploy/release.ts";
import { vacate } from "../../../../edge/cli/rollout/replace.ts";
import { up } from "../../../../edge/cli/rollout/up.ts";
import type { Ran } from "../../../../edge/runtime/subprocess.ts";
import { open } from "../../../../mod.ts";
import { currentLevel } from "../../../../services/call/levels/command_levels.ts";
import { slow } from "../../../harness/slow.ts";
import { inRealTime, onVirtualTime } from "../../../harness/virtual_time.ts";
import { deployed, newFolder } from "../deploy/kit.ts";
import { Fleet } from "./fleet.ts";

onVirtualTime();

const root = newFolder();
afterAll(() => rmSync(root, { recursive: true, force: true }));
const folder = (): string => mkdtempSync(join(root, "in-"));
const failureOf = (run: Promise<void>): Promise<string> => run.then(() => "", ({ message }) => message);

/** Release 1 is 0.5.0, and release 2 is 0.6.0. */
class Levelled extends Fleet {
  level = 6;
  readonly path = "my deployment";
  readonly data = folder();

  static async running(): Promise<Levelled> {
    const fleet = new Levelled(["fra"]);
    for (const { name } of fleet.nodes) mkdirSync(join(fleet.data, name));
    await fleet.run(up);
    fleet.actions.length = 0;
    return fleet;
  }

  releaseOf(): Promise<Release> {
    return Promise.resolve({ name: "it", level: this.release + 5, version: `0.${this.release + 4}.0` });
  }

  override async exec(node: DeployNode, script: string): Promise<Ran> {
    if (script.includes("CARILLON_NODE_DATA")) {
      const env = { ...process.env, CARILLON_NODE_DATA: join(this.data, node.name) };
      const { status, stdout, stderr } = spawnSync("sh", ["-c", script], { env, encoding: "utf8" });
      return { code: status!, stdout, stderr };
    }
    const isHeld = this.nodes.some(({ name }) => existsSync(join(this.data, name, "hold-level-6")));
    if (
      script.includes("upgrade finish") ||
      !isHeld && this.nodes.every(({ name }) => this.box(name).runs === 2)
    ) this.level = 7;
    const ran = await super.exec(node, script);
    if (ran.code !== 0 || !/^carillon (status|upgrade)/.test(script)) return ran;
    const { runs } = this.box(node.name);
    const more = {
      version: `0.${runs + 4}.0`,
      commandLevel: this.level,
      ...isHeld && runs === 2 && this.level === 6 && { heldLevel: 6 },
    };
    return { ...ran, stdout: JSON.stringify({ ...JSON.parse(ran.stdout), ...more }) };
  }
}

slow.test("an upgrade is held, rolled back and finished, and then the earlier release is refused", async () => {
  const fleet = await Levelled.running();
  fleet.release = 2;
  await fleet.run((rollout) => up(rollout, { holds: true }));
  expect(fleet.said.join("\n")).toContain("the upgrade is held at command level 6");
  expect(fleet.said.join("\n")).toContain("carillon rollout finish --dir 'my deployment'");
  fleet.release = 1;
  await fleet.run(up);
  expect(await failureOf(fleet.run((rollout) => finish(rollout, [])))).toContain(
    "fra-1, fra-2, fra-3 must be upgraded",
  );
  fleet.release = 2;
  await fleet.run(up);
  await fleet.run((rollout) => finish(rollout, []), { isDryRun: true });
  expect(fleet.level).toBe(6);
  await fleet.run((rollout) => finish(rollout, []));
  // A repetition succeeds.
  await fleet.run((rollout) => finish(rollout, []));

  [fleet.release, fleet.actions.length, fleet.box("fra-1").state] = [1, 0, "stopped"];
  expect(await failureOf(fleet.run(up))).toContain("it is too old");
  expect(await failureOf(fleet.run((rollout) => vacate(rollout, fleet.node("fra-1"), null)))).toContain(
    "it is too old",
  );
  expect([fleet.actions, fleet.outages]).toEqual([[], []]);
});

slow.test("the plan of an upgrade names both releases, and says whether it is final", async () => {
  const fleet = await Levelled.running();
  const plan = async (holds: boolean): Promise<string> => {
    fleet.said.length = 0;
    await fleet.run((rollout) => up(rollout, { holds }), { isDryRun: true });
    return fleet.said.join("\n");
  };
  expect(await plan(false)).not.toContain("release:");
  fleet.release = 2;
  expect(await plan(false)).toContain("release: 0.5.0 → 0.6.0\nthis upgrade is final");
  expect(await plan(true)).toContain("release: 0.5.0 → 0.6.0\nthis upgrade can be rolled back");
});

test("no node restarts while one runs a release before 0.5.0", async () => {
  const fleet = await Levelled.running();
  [fleet.box("fra-2").runs, fleet.release] = [0, 2];
  expect(await failureOf(fleet.run(up))).toContain("the data of fra-2 is below command level 6");
  expect(fleet.actions).toEqual([]);
});

test("a directory below level 6 is upgraded only with all nodes stopped", async () => {
  const fleet = await Levelled.running();
  const sector = readFileSync(join(import.meta.dir, "../../../data/superblock_7.bin"));
  writeFileSync(join(fleet.data, "fra-3/superblock"), Buffer.concat(Array(4).fill(sector)));
  fleet.release = 2;
  expect(await failureOf(fleet.run(up))).toContain("fra-3 is below command level 6");
  expect(fleet.actions).toEqual([]);
  for (const box of fleet.boxes.values()) box.state = "stopped";
  expect(await failureOf(fleet.run(up))).toBe("");
});

test("a node that has missed the upgrade is upgraded alone", async () => {
  const fleet = await Levelled.running();
  fleet.release = 2;
  await fleet.run(up);
  fleet.box("fra-3").runs = 0;
  fleet.level = 7;
  expect([await failureOf(fleet.run(up)), fleet.outages]).toEqual(["", []]);
});

test("no node restarts if the hold cannot be stored", async () => {
  const fleet = await Levelled.running();
  rmSync(fleet.data, { recursive: true });
  fleet.release = 2;
  expect(await failureOf(fleet.run((rollout) => up(rollout, { holds: true })))).toContain(
    "Cannot hold the upgrade",
  );
  expect(fleet.actions).toEqual([]);
});

test("if all nodes are down, their data shows the level", async () => {
  const fleet = await Levelled.running();
  await (await open({ data: join(fleet.data, "fra-2"), http: false })).close();
  for (const box of fleet.boxes.values()) box.state = "stopped";
  expect(await failureOf(fleet.run(up))).toContain(`this cluster needs level ${currentLevel}`);
});

slow.test.each(["docker", "compose", "kubernetes", "fly"])(
  "%s: deploy keeps the image, whose version counts before its tag",
  async (platform) => {
    const cwd = folder();
    const directory = join(cwd, "deploy", platform);
    await deployed(cwd, [platform, "--image", "a.invalid:5000/c:0.2.0"]);
    await deployed(cwd, [platform, "--force"]);
    expect(await releaseIn(directory, () => Promise.resolve(null))).toEqual({
      version: "0.2.0",
      name: "the image a.invalid:5000/c:0.2.0",
      level: 3,
    });
    expect(await releaseIn(directory, () => Promise.resolve("0.3.1\n"))).toMatchObject({ level: 4 });
    await deployed(cwd, [platform, "--image", "none", "--force"]);
    const dockerfile = readFileSync(join(directory, "Dockerfile"), "utf8");
    expect([dockerfile.includes("COPY carillon "), dockerfile.includes("--chmod")]).toEqual([true, false]);
  },
);

test(
  "the level of an executable is found without running it",
  inRealTime(async () => {
    const directory = folder();
    const source = readFileSync(
      join(import.meta.dir, "../../../../services/call/levels/upgraded.ts"),
      "utf8",
    );
    for (
      const [text, level] of [[source, currentLevel], [`${"\0".repeat(2 ** 20 - 4)}commands/3`, 3], [
        "#!/bin/sh",
        undefined,
      ]] as const
    ) {
      writeFileSync(join(directory, "carillon"), text);
      expect((await releaseIn(directory, () => Promise.resolve(null)))?.level).toBe(level);
    }
  }),
);
