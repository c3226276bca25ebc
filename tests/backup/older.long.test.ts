/** Backups and tails between this version and c2bd5cb. */
import { expect } from "bun:test";
import { open } from "../../mod.ts";
import { needs } from "../harness/prerequisite.ts";
import { runProgram } from "../harness/program.ts";
import { OlderRelease } from "../harness/older_release.ts";
import { RealCluster } from "../harness/real_cluster.ts";
import { serve } from "./served.ts";

const withOlderRelease = needs("commit c2bd5cb in the clone", OlderRelease.exists("c2bd5cb"));

withOlderRelease(
  "both versions restore and follow at nodes of the other",
  async () => {
    await using older = await OlderRelease.of("c2bd5cb");
    await using cluster = await RealCluster.start({ nodes: 1, command: older.command });
    const oldUrl = cluster.nodes[0]!.url;
    await using source = await serve();
    const log = source.services.log("jobs");
    await log.create({ retention: { records: 1 } });
    await log.appendAll(["a", "b", "c"]);
    await log.consumer("worker").seek(0);
    const backup = await (await fetch(`${source.url}/v1/backup`)).bytes();

    await using client = await open(oldUrl);
    expect(await runProgram(["backup", "restore", "-", "--url", oldUrl], { input: backup })).toMatchObject({
      code: 0,
      stderr: expect.stringContaining("3 records have a new timestamp"),
    });
    expect(await client.log("jobs").consumers()).toMatchObject([{ name: "worker", waiting: 3 }]);
    const tail = ["log", "tail", "jobs", "--count", "3", "--url"];
    expect((await runProgram([...tail, oldUrl])).stdout).toBe("a\nb\nc\n");
    expect((await runProgram([...tail, source.url], { command: older!.command })).stdout).toBe("a\nb\nc\n");

    await using target = await serve();
    const olderBackup = await (await fetch(`${oldUrl}/v1/backup`)).bytes();
    expect(await target.carillon(["backup", "restore", "-"], olderBackup)).toMatchObject({ code: 0 });
    const [first] = (await target.services.log("jobs").read()).records;
    expect(first!.appendedAtMs).toBe((await client.log("jobs").info()).firstAtMs!);

    await target.services.log("jobs").delete({ insist: true });
    const restore = ["backup", "restore", "-", "--url", target.url];
    expect(await runProgram(restore, { command: older!.command, input: backup })).toMatchObject({ code: 0 });
  },
  120_000,
);

withOlderRelease("a release without partial backups refuses one", async () => {
  await using source = await serve({
    nodes: ["n1", "n2", "n3"].map((name) => ({ name, region: name })),
    groups: [
      { name: "asia", acceptors: ["n3"], keys: [{ from: "m" }] },
      { name: "eu", acceptors: ["n1"], keys: [{ to: "m" }] },
    ],
  });
  await source.services.kv.put("a", "1");
  await source.cluster.stop(3);
  const response = await fetch(`${source.url}/v1/backup?partial=true`);
  expect(response.headers.get("carillon-partial")).toBe("true");
  const input = await response.bytes();
  await using older = await OlderRelease.of("c2bd5cb");
  const { code, stderr } = await runProgram(["backup", "inspect", "-"], { command: older!.command, input });
  expect([code, stderr]).toEqual([1, expect.stringContaining("made by a newer version")]);
}, 120_000);
