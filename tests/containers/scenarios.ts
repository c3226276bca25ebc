/** What an operator does on every platform, by the manual's commands and beside a writer. */
import { expect } from "bun:test";
import { version } from "../../edge/version.ts";
import { currentLevel } from "../../services/call/levels/command_levels.ts";
import { needsRelease, OlderRelease } from "../harness/older_release.ts";
import { Deployment, lastRelease, type Platform } from "./deployment.ts";
import { testMsMax, withEngine } from "./engine.ts";

const cli = "carillon rollout run --";

export interface Edits {
  /** For the test's title. */
  readonly what: string;
  /** Edits the files of the last release, before their first rollout. That finds its programs in /root/earlier first. */
  make(deployment: Deployment): Promise<void> | void;
  /** Checks that the platform has them. */
  expectApplied(deployment: Deployment): Promise<void>;
}

export function testScenarios(platform: Platform, edits: Edits): void {
  const test = (
    title: string,
    scenario: (deployment: Deployment) => Promise<void>,
    register = withEngine,
  ): void =>
    register(`${platform.name}: ${title}`, async () => {
      await using deployment = await Deployment.prepare(platform);
      await scenario(deployment);
    }, testMsMax);
  test("a cluster is installed, gets another setting, and renews its certificates", installation);
  test(
    `an upgrade from ${lastRelease.version} keeps ${edits.what}`,
    (deployment) => upgrade(deployment, edits),
    OlderRelease.exists(lastRelease.commit) ? withEngine : needsRelease(lastRelease.commit),
  );
  test("a lost volume is replaced", lostVolume);
  test("a full node stays within its memory limit, and one that is killed there returns", memoryLimit);
  test("a backup is restored after the loss of all volumes", restore);
}

export async function install(deployment: Deployment): Promise<void> {
  await deployment.generate();
  await deployment.run("sh up.sh");
}

/** Runs a rollout that looks for the nodes in the wrong place. `listing` prints what it must not create there. */
export async function expectNothingChanged(deployment: Deployment, listing: string): Promise<void> {
  const state = `${listing}; find . -type f | sort | xargs sha256sum`;
  const before = await deployment.run(state);
  const { code, stderr } = await deployment.engine.attempt(`sh ${deployment.directory}/up.sh`);
  expect(stderr).toMatch(/Cannot find the nodes of cluster .*Nothing was changed/s);
  expect(code).not.toBe(0);
  expect(await deployment.run(state)).toBe(before);
}

async function installation(deployment: Deployment): Promise<void> {
  const { platform } = deployment;
  await deployment.engine.run(await deployment.generate());
  expect(await deployment.run(`${cli} kv get hello`)).toBe("world");
  const writer = await deployment.startWriter();
  await deployment.becomesHealthy();

  // A restart must not replace this key with the one in secrets/.
  const inFirst = platform.exec(platform.nodes[0]);
  const nodeKey = (): Promise<string> => deployment.run(`${inFirst} cat /var/lib/carillon/node.key`);
  const generated = await nodeKey();
  await deployment.run(`${inFirst} carillon init --rotate`);
  const rotated = await nodeKey();
  expect(rotated).not.toBe(generated);

  const putLarge = `head -c 1100000 /dev/zero | ${cli} kv put large -`;
  expect((await deployment.engine.attempt(putLarge)).stderr).toContain("at most 1048576");
  await deployment.run(`printf '\\n[store]\\nvalueKb = 1100\\n' >> carillon.toml; sh up.sh`);
  for (const node of platform.nodes) await deployment.run(`export VIA=${node}; ${putLarge}`);
  expect(await nodeKey()).toBe(rotated);

  // A rollout checks that each node serves its new certificate.
  const certificate = `${deployment.directory}/secrets/tls/${platform.nodes[0]}.crt`;
  const before = deployment.engine.read(certificate);
  await deployment.run("carillon rollout renew");
  expect(deployment.engine.read(certificate)).not.toBe(before);

  await deployment.becomesHealthy();
  expect(await deployment.atEach(platform.restarts)).toEqual(["0", "0", "0"]);
  await writer.finish();
  expect(writer.failures).toEqual([]);
}

async function upgrade(deployment: Deployment, edits: Edits): Promise<void> {
  const statuses = async (): Promise<unknown[]> =>
    (await deployment.atEach((node) => `VIA=${node} sh cli.sh status --ndjson`)).map((text) =>
      JSON.parse(text)
    );
  const clusterId = (): Promise<string> => deployment.run("grep -E '^id = \"[0-9a-f]{32}\"' carillon.toml");
  await deployment.generateWithLastRelease();
  await edits.make(deployment);
  await deployment.run("PATH=/root/earlier:$PATH sh up.sh");
  const writer = await deployment.startWriter();
  await edits.expectApplied(deployment);
  const id = await clusterId();
  expect(await statuses()).toMatchObject(
    Array(3).fill({ version: lastRelease.version, commandLevel: lastRelease.level }),
  );

  await deployment.generate("--force");
  await deployment.run("sh up.sh --hold");
  expect(await statuses()).toMatchObject(Array(3).fill({ version, commandLevel: lastRelease.level }));
  await deployment.run("carillon rollout finish");
  await deployment.becomesHealthy();
  await edits.expectApplied(deployment);
  expect(await clusterId()).toBe(id);
  expect(await statuses()).toMatchObject(Array(3).fill({ version, commandLevel: currentLevel }));
  await writer.finish();
  expect(writer.failures).toEqual([]);
}

async function lostVolume(deployment: Deployment): Promise<void> {
  const { platform } = deployment;
  await install(deployment);
  const writer = await deployment.startWriter();
  // In turn, so that in the end no node has its first volume.
  for (const node of platform.nodes) {
    await deployment.run(platform.lose([node]));
    await writer.progresses();
    await deployment.run(`carillon rollout replace ${node}`);
    await deployment.becomesHealthy();
  }
  await writer.finish();
  expect(writer.failures).toEqual([]);
}

async function memoryLimit(deployment: Deployment): Promise<void> {
  const { platform, engine, directory } = deployment;
  const limitMb = 256;
  await deployment.generate();
  const configuration = engine.read(`${directory}/carillon.toml`).replace(/^\[node\]\nmemoryMb = .*\n/m, "");
  engine.write(`${directory}/carillon.toml`, `${configuration}\n[node]\nmemoryMb = ${limitMb}\n`);
  await deployment.generate("--force");
  await deployment.run("sh up.sh");
  const ofCgroup = async (file: string): Promise<number[]> =>
    (await deployment.atEach((node) => `${platform.exec(node)} cat /sys/fs/cgroup/memory/memory.${file}`))
      .map(
        Number,
      );
  expect(await ofCgroup("limit_in_bytes")).toEqual(Array(3).fill(limitMb << 20));
  const writer = await deployment.startWriter();

  expect(await writer.fill("filler/")).toMatchObject({ code: "too-large", outcome: "none" });
  // The values are larger than the limit, so with the page cache each node has reached it.
  expect(Math.min(...await ofCgroup("max_usage_in_bytes"))).toBeGreaterThan(0.95 * (limitMb << 20));
  expect(await deployment.atEach(platform.restarts)).toEqual(["0", "0", "0"]);
  await writer.expectStored();

  // Each of these processes is smaller than the node, so the kernel kills the node.
  const [victim] = platform.nodes;
  const hoard = `for _ in $(seq ${limitMb / 8}); do dd if=/dev/zero bs=8M count=1 | sleep 120 & done; wait`;
  expect(await engine.attempt(`cd ${directory}; ${platform.exec(victim)} sh -c '${hoard}'`)).toMatchObject({
    code: 137,
  });
  await deployment.until(platform.wasOutOfMemory(victim));
  await deployment.until(`[ "$(${platform.restarts(victim)})" = 1 ]; ${platform.isHealthy(victim)}`);

  await deployment.run(`${cli} kv del --prefix filler/`);
  await deployment.becomesHealthy();
  await writer.finish();
  expect(await deployment.atEach(platform.restarts)).toEqual(["1", "0", "0"]);
  expect(writer.failures.filter((code) => !code.startsWith("too-large"))).toEqual([]);
}

async function restore(deployment: Deployment): Promise<void> {
  const { platform } = deployment;
  await install(deployment);
  const writer = await deployment.startWriter();
  await writer.progresses(200);
  const saved = new Set(writer.acknowledged.keys());
  await deployment.run(`${cli} backup save - > /root/saved.carillon`);
  await deployment.run(platform.lose(platform.nodes));
  // Only the writes between the backup and the loss may be missing. The writer continues throughout.
  for (const key of writer.acknowledged.keys()) if (!saved.has(key)) writer.acknowledged.delete(key);
  // Kubernetes has already given the new pods empty volumes, which a restore cannot tell from full ones.
  const discard = platform.name === "kubernetes" ? "--discard" : "";
  await deployment.run(`carillon rollout restore --from /root/saved.carillon --yes ${discard}`);
  await deployment.becomesHealthy();
  await writer.finish();
}
