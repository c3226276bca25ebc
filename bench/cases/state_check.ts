/** The cost of one replica state check. */
import { runtime } from "#runtime";
import { parseTopology } from "../../core/topology.ts";
import { Checkpoints } from "../../edge/storage/checkpoints/checkpoints.ts";
import { decodeCbor, encodeCbor } from "../../edge/codec/cbor.ts";
import { startNode } from "../../edge/node/start_node.ts";
import { StateHasher } from "../../services/integrity/state_hash.ts";
import { defaultServiceLimits } from "../../services/limits.ts";
import { KvMachine } from "../../services/machines/kv/machine.ts";
import { LogMachine } from "../../services/machines/log/machine.ts";
import { createServices } from "../../services/services.ts";
import { flag, parseFlags } from "../command/flags.ts";
import { printLine, printTable } from "../report/results.ts";
import { sum } from "../report/statistics.ts";
import { decimal } from "../report/table.ts";
import { removeDirectory, scratchDirectory } from "../systems/processes.ts";

const { keys, records, size } = parseFlags(
  "state-check",
  {
    keys: flag.count("keys", 1_000_000),
    records: flag.count("log records", 1_000_000),
    size: flag.count("value and record size in bytes", 100),
  },
  `Measures CPU time and the longest stall of the event loop. Data files are on disk, every tenth key has a TTL, and the
table of idempotency keys is full.`,
);
const bytes = new Uint8Array(size).fill(7);
const tick = (): Promise<void> => new Promise((resolve) => runtime.clock.soon(resolve));

/** CPU time, because other processes may be running. Includes the garbage collector's threads. */
function cpuMs(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1_000;
}

const data = await scratchDirectory();
const { clock, crc32 } = runtime;
const shared = { topology: parseTopology({ nodes: [{ name: "n1" }] }), self: 1, log: console.error };
const node = await startNode({
  ...shared,
  runtime,
  data,
  durability: "sync",
  link: null,
  identity: null,
  onFatal: console.error,
});
const after = (ms: number, callback: () => void) => clock.wakeAt(clock.now().mono + ms, callback);
const { replicas } = createServices(node.orderer, {
  after,
  encodeCbor,
  decodeCbor,
  checksum: crc32,
  held: true,
});
const hash = (key: Uint8Array, bytes: Uint8Array): Uint8Array => runtime.cryptography.hmacSha256(key, bytes);
const checkpoints = new Checkpoints({ ...shared, node: node.checkpointing, replicas, clock, hash, crc32 });
try {
  await checkpoints.restore();
  const replica = replicas[0]!;
  const states = replica.sections.map(({ state }) => state);
  const kv = states.find((state) => state instanceof KvMachine)!;
  const logs = states.find((state) => state instanceof LogMachine)!;
  const count = Math.max(keys, records);
  for (let at = 0; at < count; at++) {
    const position = { major: at + 1, group: 1, minor: 0 };
    if (at < keys) kv.write(position, `user/${at}`, "", bytes, at % 10 === 0 ? 2 ** 52 : null);
    if (at < records) logs.appendAt(position, `log-${at % 100}`, [{ type: "", bytes }]);
    if (at < defaultServiceLimits.idempotencyKeys) {
      replica.idempotency.ofHome.keep(String(at).padStart(36, "0"), {
        fingerprint: "f".repeat(16),
        position,
        outcome: "x",
      });
    }
    replica.files.settle();
    if (at % 10_000 === 0) await tick();
  }
  while (replica.files.full.some(({ stored }) => stored === null)) await tick();

  const rows: string[][] = [];
  for (const run of ["first", "second", "third"]) {
    runtime.collectGarbage();
    const steps: number[] = [];
    let since = cpuMs();
    const pause = async (): Promise<void> => {
      steps.push(cpuMs() - since);
      await tick();
      since = cpuMs();
    };
    const hasher = new StateHasher(replica, { major: count, group: 1, minor: 0 }, runtime.crc32, pause);
    await pause();
    await hasher.hash();
    await pause();
    rows.push([run, String(steps.length), ...[sum(steps), steps[0]!, Math.max(...steps)].map(decimal)]);
  }
  printLine(`${keys} keys and ${records} records`);
  printTable(["check", "steps", "CPU ms", "capture ms", "longest step ms"], rows);
} finally {
  await checkpoints.close();
  await node.close();
  await removeDirectory(data);
}
