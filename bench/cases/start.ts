/** Start-up time and memory of a dev node: as it is by default, with the etcd port, and of another build. */
import { fastestCommand } from "../../tests/harness/real_cluster.ts";
import { flag, parseFlags } from "../command/flags.ts";
import { lines } from "../load/measure.ts";
import { printTable } from "../report/results.ts";
import { decimal, spread } from "../report/table.ts";
import { memoryBytes } from "../systems/processes.ts";
import { commandAt } from "../systems/wide_area.ts";

const options = parseFlags("start", {
  quick: flag.quick,
  rounds: flag.count("starts of each variant, in turns", 25, 3),
  against: flag.path("an executable or checkout of another version; build this one too"),
});

async function start(
  command: readonly string[],
): Promise<{ readonly ms: number; readonly mebibytes: number }> {
  const startedAt = performance.now();
  const node = Bun.spawn([...command], { stdin: "ignore", stdout: "pipe", stderr: "inherit" });
  try {
    for await (const line of lines(node.stdout)) {
      if (!line.startsWith("ready")) continue;
      return { ms: performance.now() - startedAt, mebibytes: memoryBytes([node.pid]).rss / 2 ** 20 };
    }
    throw new Error(`Cannot measure ${command.join(" ")}: it exited with code ${await node.exited}`);
  } finally {
    node.kill("SIGKILL");
    await node.exited;
  }
}

const dev = ["dev", "--port", "0"];
const variants = Object.entries({
  "this version": [...fastestCommand(), ...dev],
  "with the etcd port": [...fastestCommand(), ...dev, "--etcd-port", "0"],
  ...options.against !== undefined && { [options.against]: [...commandAt(options.against), ...dev] },
}).map(([name, command]) => ({ name, command, samples: [] as Awaited<ReturnType<typeof start>>[] }));

for (let round = 0; round < options.rounds; round++) {
  for (const { command, samples } of variants) samples.push(await start(command));
}
printTable(
  ["dev node", "ready after ms", "resident MiB"],
  variants.map(({ name, samples }) => [
    name,
    spread(samples.map(({ ms }) => ms), decimal),
    spread(samples.map(({ mebibytes }) => mebibytes), decimal),
  ]),
);
