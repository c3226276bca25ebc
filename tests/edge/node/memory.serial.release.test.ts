/** Three executables with 256 MiB each: in cgroups where the machine allows that, and otherwise with the setting. */
import { expect } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { platform } from "node:process";
import { withRetries } from "../../../edge/backups/restore/retry.ts";
import { open } from "../../../mod.ts";
import { limitedCgroup } from "../../harness/cgroup.ts";
import { needs } from "../../harness/prerequisite.ts";
import { runProgram } from "../../harness/program.ts";
import { builtCommand, RealCluster, type RealNode } from "../../harness/real_cluster.ts";
import { until } from "../../harness/until.ts";

const limitMb = 256;
/** More than fits into memory beside the runtime. */
const values = 200;
const value = new Uint8Array(1 << 20).map((_, index) => index * 31 >> 3);
const patient = { timeoutMs: 60_000 };

function peakMb({ pid }: RealNode): number {
  return Number(/^VmHWM:\s+(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, "latin1"))![1]) / 1_024;
}

/** Makes `count` calls, `callers` at a time. Overload may delay them, but all must succeed. */
async function calls(
  count: number,
  callers: number,
  call: (index: number) => Promise<unknown>,
): Promise<void> {
  let next = 0;
  await Promise.all(Array.from({ length: callers }, async () => {
    for (let index = next++; index < count; index = next++) await withRetries(() => call(index), 200_000);
  }));
}

needs("Linux", platform === "linux")(
  "nodes stay within 256 MiB with large values, a state transfer, a restore and a full key index",
  async () => {
    const command = builtCommand();
    using stack = new DisposableStack();
    const cgroups = [1, 2, 3].map(() => stack.use(limitedCgroup(limitMb << 20)));
    const isContained = cgroups.every((cgroup) => cgroup !== null);
    await using cluster = await RealCluster.start({
      commands: cgroups.map((cgroup) => isContained ? cgroup!.wrap(command) : command),
      beforeStart(nodes) {
        if (!isContained) { for (const node of nodes) node.env = { CARILLON_NODE_MEMORY_MB: `${limitMb}` }; }
        return Promise.resolve();
      },
    });
    const [n1, n2, n3] = cluster.nodes as [RealNode, RealNode, RealNode];
    const check = (after: string): void => {
      const peaks = cluster.nodes.map((node) => node.running ? Math.round(peakMb(node)) : node.output);
      console.log(`peak MiB after ${after}: ${peaks.join(", ")}`);
      for (const peak of peaks) expect(peak).toBeLessThan(limitMb);
    };
    await using client = await open([n1.url, n2.url]);
    await using third = await open(n3.url);
    expect((await client.status()).memory).toMatchObject({
      budgetBytes: limitMb << 20,
      source: isContained ? "container" : "setting",
    });

    await n3.kill();
    await calls(values, 64, (index) => client.kv.put(`large/${index}`, value, patient));
    n3.start();
    await calls(values, values, async (index) => {
      const entry = await client.kv.get(`large/${index}`, patient);
      expect(Buffer.compare(entry!.bytes(), value)).toBe(0);
    });
    await n3.ready(120_000);
    await withRetries(() => third.kv.get("large/0", patient));
    expect(n3.output).toContain("resumes from a checkpoint of another node");
    check("large values and a state transfer");

    const file = join(cluster.directory, "saved.backup");
    const run = async (...args: string[]): Promise<void> => {
      expect(await runProgram([...args, "--url", n1.url], { command })).toMatchObject({
        code: 0,
      });
    };
    await run("backup", "save", file);
    await client.kv.deleteRange({ prefix: "large/" }, patient);
    await run("backup", "restore", file);
    expect((await client.kv.count({ prefix: "large/" })).count).toBe(values);
    check("a backup and its restore");

    const long = (index: number): string => `${index}`.padEnd(2_000, "k");
    const refusal = await calls(50_000, 128, (index) => client.kv.put(long(index), "", patient)).catch((
      error,
    ) => error);
    expect(refusal).toMatchObject({ code: "too-large", outcome: "none" });
    await until("the third node is full", async () => (await third.status()).memory!.refusesKeys);
    await expect(third.kv.put("new", "")).rejects.toMatchObject({ code: "too-large", outcome: "none" });
    await withRetries(() => third.kv.put("large/0", value, patient));
    const doctor = await runProgram(["doctor", "--url", n1.url], { command });
    expect(doctor.stdout).toContain("n3 refuses new keys");
    check("filling the key index");
  },
  280_000,
);
