/** Full nodes under a real memory limit. */
import { existsSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { basename, join } from "node:path";
import process from "node:process";
import { withRetries } from "../../edge/backups/restore/retry.ts";
import { kindsText } from "../../edge/health/memory_text.ts";
import { open } from "../../edge/open.ts";
import type { ClusterStatus } from "../../services/api/status.ts";
import { limitedCgroup } from "../../tests/harness/cgroup.ts";
import { fastestCommand, RealCluster, type RealNode } from "../../tests/harness/real_cluster.ts";
import { until } from "../../tests/harness/until.ts";
import { flag, parseFlags } from "../command/flags.ts";
import { executableOf } from "../compare/builds.ts";
import { callAll } from "../load/callers.ts";
import { printLine, printTable, progress } from "../report/results.ts";
import { decimal } from "../report/table.ts";
import { fills, type Kind, layoutFor, patient, selfLimiting } from "../scenarios/full.ts";
import { writableHierarchy } from "../systems/cpu_caps.ts";
import { onExit } from "../systems/processes.ts";

const options = parseFlags(
  "full",
  {
    megabytes: flag.count("memory limit and budget of each node, in MiB", 256),
    kinds: flag.choices(Object.keys(fills) as Kind[], "what fills the nodes", undefined, "keys"),
    steps: flag.choices(["transfer", "restart", "replace", "backup", "restore", "delete"], "what follows"),
    "key-bytes": flag.count("length of keys and sessions, from 40; longer ones fill the nodes sooner", 40),
    binary: flag.binary,
    dir: flag.directory,
  },
  `Fills three nodes in cgroups until they refuse more. Then a paused node needs a state transfer, all restart, one gets an
empty disk, and a backup is saved. It is restored into a cluster with twice the memory, since a full one has no room for
the writes that were in flight. One transaction deletes all keys, and the nodes restart.
Exits with 1 if a node is killed or a step fails. Needs Linux and root.`,
);
const withinMs = 1_800_000;
const command = options.binary === undefined ? fastestCommand() : [await executableOf(options.binary)];
const transferred = "resumes from a checkpoint of another node";

/** The nodes take their budget from their cgroups. */
async function startLimited(
  stack: AsyncDisposableStack,
  kind: Kind,
  megabytes: number,
): Promise<RealCluster> {
  const cgroups = [1, 2, 3].map(() => {
    const cgroup = stack.use(limitedCgroup(megabytes * 2 ** 20, writableHierarchy("memory")?.parent));
    if (cgroup !== null) return cgroup;
    throw new Error(
      "Cannot limit the nodes' memory: no cgroup with the memory controller is writable. Run this on Linux as root",
    );
  });
  const commands = cgroups.map((cgroup) => cgroup.wrap(command));
  const cluster = stack.use(
    await RealCluster.start({ parent: options.dir, commands, ...layoutFor(kind) }),
  );
  stack.defer(onExit(() => {
    for (const node of cluster.nodes) node.signal("SIGKILL");
    // Only an empty cgroup can be removed.
    Bun.sleepSync(1_000);
    rmSync(cluster.directory, { recursive: true, force: true });
    for (const cgroup of cgroups) cgroup[Symbol.dispose]();
  }));
  return cluster;
}

/** Since the node's start, without the pages of the executable, which the kernel can evict. */
function peakMb({ pid }: RealNode): number {
  const status = readFileSync(`/proc/${pid}/status`, "latin1");
  const [peak, mapped] = [/^VmHWM:\s+(\d+)/m, /^RssFile:\s+(\d+)/m].map((field) =>
    Number(field.exec(status)![1])
  );
  return Math.round((peak! - mapped!) / 1_024);
}

/** Returns the seconds of the work, and the highest peak of the nodes. Throws if one has died. */
async function measured(step: string, { nodes }: RealCluster, work: () => Promise<unknown>): Promise<string> {
  const startedAt = performance.now();
  await work().finally(() => {
    const dead = nodes.find(({ running }) => !running);
    if (dead === undefined) return;
    throw new Error(
      `${dead.name} ${dead.signalled ? "was killed" : "exited"} in the ${step}:\n${dead.output.slice(-600)}`,
    );
  });
  const cell = `${decimal((performance.now() - startedAt) / 1_000)} (${Math.max(...nodes.map(peakMb))})`;
  progress(`${step}: ${cell}`);
  return cell;
}

async function backup(verb: string, file: string, { nodes }: RealCluster): Promise<void> {
  const child = Bun.spawn([...command, "backup", verb, file, "--url", nodes[0]!.url], {
    stdout: "ignore",
    stderr: "pipe",
  });
  const [code, stderr] = await Promise.all([child.exited, new Response(child.stderr).text()]);
  if (code !== 0) throw new Error(stderr);
}

/** A read would prove nothing, since a node that lags forwards it. */
async function caughtUp(node: RealNode, version: string): Promise<void> {
  await node.ready(withinMs);
  await using client = await open(node.url);
  await until(`${node.name} has caught up`, async () => {
    await Bun.sleep(100);
    return !node.running || (await withRetries(() => client.status())).position >= version;
  }, withinMs);
  await node.ready(withinMs);
}

async function keysAt({ url }: RealNode): Promise<number> {
  await using client = await open(url);
  return (await withRetries(() => client.kv.count({ prefix: "key/", ...patient }))).count;
}

async function run(kind: Kind, row: string[]): Promise<void> {
  await using stack = new AsyncDisposableStack();
  const cluster = await startLimited(stack, kind, options.megabytes);
  const [first, , third] = cluster.nodes as [RealNode, RealNode, RealNode];
  const client = stack.use(await open(first.url));
  const file = join(cluster.directory, "full.backup");
  await client.kv.put("filler", "", patient);
  const fill = await measured("fill", cluster, async () => {
    const report = ({ memory }: ClusterStatus): void =>
      progress(`${kind}: ${kindsText(memory!.stateBytes!)}`);
    const reporting = setInterval(() => client.status().then(report, () => {}), 30_000);
    const { count, refusal } = await fills[kind](client, cluster, options["key-bytes"])
      .finally(() => clearInterval(reporting));
    printLine(
      `${kind}: ${refusal?.message.replace(/"[^"]{60,}"/g, '"…"') ?? "no refusal for memory"} [${
        kindsText((await client.status()).memory!.stateBytes!)
      }]`,
    );
    if (refusal === null && !selfLimiting.includes(kind)) {
      throw new Error("Cannot fill the nodes: nothing was refused");
    }
    row.push(`${count}`);
  });
  row.push(fill);

  let keys = await keysAt(first);
  const checkKeys = async (node: RealNode): Promise<void> => {
    const found = await keysAt(node);
    if (found !== keys) throw new Error(`Cannot continue: ${node.name} has ${found} of ${keys} keys`);
  };
  const latest = async (): Promise<string> => (await client.status()).position;
  const steps = {
    // A running replica keeps its old state until it has loaded the new one.
    async transfer(): Promise<string> {
      const [large, seen] = [new Uint8Array(512 << 10), third.output.length];
      for (let count = 208; count < 6_000; count *= 2) {
        third.signal("SIGSTOP");
        const overwrite = () => withRetries(() => client.kv.put("filler", large, patient));
        await measured("overwriting", cluster, () => callAll(count, overwrite, 4));
        third.signal("SIGCONT");
        const cell = await measured("transfer", cluster, async () => caughtUp(third, await latest()));
        if (third.output.includes(transferred, seen)) return cell;
      }
      throw new Error("Cannot cause a state transfer: the journal was not trimmed");
    },
    restart: () =>
      measured("restart", cluster, async () => {
        const version = await latest();
        await Promise.all(cluster.nodes.map((node) => node.kill()));
        for (const node of cluster.nodes) node.start();
        await Promise.all(cluster.nodes.map((node) => caughtUp(node, version)));
      }),
    replace: () =>
      measured("replacement", cluster, async () => {
        await third.kill();
        for (const name of readdirSync(third.directory)) {
          if (name !== basename(third.keyFile)) rmSync(join(third.directory, name), { recursive: true });
        }
        third.start();
        await caughtUp(third, await latest());
      }),
    backup: () => measured("backup", cluster, () => backup("save", file, cluster)),
    async restore(): Promise<string> {
      if (!existsSync(file)) await steps.backup();
      const target = await startLimited(stack, kind, 2 * options.megabytes);
      const cell = await measured("restore", target, () => backup("restore", file, target));
      await checkKeys(target.nodes[0]!);
      return cell;
    },
    async delete(): Promise<string> {
      const cell = await measured("deletion", cluster, async () => {
        await withRetries(() => client.txn().deleteRange({ prefix: "key/" }).commit(patient));
        // The data file with its history is written afterwards.
        await Bun.sleep(keys > 0 ? 3_000 : 0);
      });
      if (keys > 0) await steps.restart();
      keys = 0;
      return cell;
    },
  };
  for (const step of options.steps) {
    row.push(await steps[step]());
    await checkKeys(third);
  }
}

const head = ["kind", "accepted", "fill", ...options.steps];
const rows: string[][] = [];
for (const kind of options.kinds) {
  const row: string[] = [kind];
  await run(kind, row).catch((error: Error) => {
    printLine(`${kind} FAILED: ${error.message}`);
    process.exitCode = 1;
  });
  rows.push(head.map((_, at) => row[at] ?? "failed"));
  progress(rows.at(-1)!.join(" | "));
}
printLine(`Seconds, and the highest private MiB since the nodes' start, of ${options.megabytes}:`);
printTable(head, rows);
