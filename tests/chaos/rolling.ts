/**
 * Nodes stopped and started again one after the other under `curl --retry`, which knows nothing of Carillon:
 * `bun tests/chaos/rolling.ts --restarts 100 --writers 24`. Every append must be in the log exactly once, and
 * no connection may close without a response.
 *
 * Half of the writers send an Idempotency-Key and retry after all errors: that is safe whatever happens,
 * `kill -9` included. The others send none and use curl's default retries, after 5xx and refused
 * connections: safe as long as nodes are stopped with SIGTERM and restarted one at a time, because then only
 * requests are refused that have changed nothing. In addition, a library client with the URLs of all
 * nodes writes without idempotency keys, and must not see any error.
 */
import { parseArgs } from "node:util";
import { type Carillon, open } from "../../mod.ts";
import { builtCommand, RealCluster, type RealNode } from "../harness/real_cluster.ts";
import { elapse } from "../harness/until.ts";
import { amount } from "./amount.ts";

export interface RollingOptions {
  readonly restarts: number;
  readonly writers: number;
  readonly command?: readonly string[];
  readonly log?: (line: string) => void;
}

export interface Rolled {
  /** Appends that curl reports as successful. */
  readonly acknowledged: number;
  /** Attempts that curl retried. */
  readonly retried: number;
  /** One line per violation. */
  readonly faults: readonly string[];
}

const logName = "rolling";
const pauseMs = 20;

export async function roll({ restarts, writers, command, log = () => {} }: RollingOptions): Promise<Rolled> {
  await using cluster = await RealCluster.start(command === undefined ? {} : { command });
  await using client = await open(cluster.nodes.map(({ url }) => url));
  await client.log(logName).create();
  const notes: Notes = { acknowledged: new Map(), retried: 0, faults: [] };
  let stopping = false;
  const write = async (name: string, appendOne: (text: string) => Promise<void>): Promise<void> => {
    for (let number = 0; !stopping; number++) {
      await appendOne(`${name}/${number}`);
      await elapse(pauseMs, "load pacing");
    }
  };
  const running = Array.from({ length: writers }, (_, writer) => {
    const node = cluster.nodes[writer % cluster.nodes.length]!;
    return write(`${writer}`, (text) => appendByCurl(node, text, writer % 2 === 0, notes));
  });
  running.push(write("client", (text) => appendByClient(client, text, notes)));
  for (let restart = 1; restart <= restarts; restart++) {
    const node = cluster.nodes[restart % cluster.nodes.length]!;
    const began = performance.now();
    node.signal("SIGTERM");
    const code = await node.exited();
    if (code !== 0) notes.faults.push(`${node.name} ended with ${code} after a SIGTERM`);
    const stoppedMs = performance.now() - began;
    node.start();
    await cluster.ready(120_000);
    const readyMs = performance.now() - began;
    log(
      `restart ${restart}: ${node.name} stopped in ${stoppedMs.toFixed(0)} ms, ready after ${
        readyMs.toFixed(0)
      } ms; ` +
        `${notes.acknowledged.size} appends, ${notes.retried} attempts made again, ${notes.faults.length} faults`,
    );
    await elapse(500, "its clients reconnect before the next node stops");
  }
  stopping = true;
  await Promise.all(running);
  const records: string[] = [];
  for (let from = 0, tail = 1; from < tail;) {
    const page = await client.log(logName).read({ from });
    records.push(...page.records.map((record) => record.text()));
    [from, tail] = [page.next, page.tail];
  }
  return {
    acknowledged: notes.acknowledged.size,
    retried: notes.retried,
    faults: [...notes.faults, ...compare(notes.acknowledged, records)],
  };
}

interface Notes {
  /** Offsets by text. */
  readonly acknowledged: Map<string, number>;
  retried: number;
  readonly faults: string[];
}

async function appendByClient(client: Carillon, text: string, notes: Notes): Promise<void> {
  try {
    const appended = await client.log(logName).append(text);
    if (appended.ok) notes.acknowledged.set(text, appended.first);
  } catch (error) {
    notes.faults.push(`append ${text}: ${(error as Error).message}`);
  }
}

async function appendByCurl(node: RealNode, text: string, keyed: boolean, notes: Notes): Promise<void> {
  const retrying = keyed
    ? ["--retry-all-errors", "-H", `Idempotency-Key: "${text}"`]
    : ["--retry-connrefused"];
  const args = [
    "-sS",
    "--fail-with-body",
    "--retry",
    "60",
    ...retrying,
    "-d",
    text,
    "-H",
    "Content-Type: text/plain",
  ];
  const curl = Bun.spawn(["curl", ...args, `${node.url}/v1/logs/${logName}/records`], {
    stdin: "ignore",
    stdout: "pipe",
    stderr: "pipe",
  });
  const [answer, said, code] = await Promise.all([
    new Response(curl.stdout).text(),
    new Response(curl.stderr).text(),
    curl.exited,
  ]);
  // curl's code for each failed attempt: 7 is a refused connection, 22 an error status, and any other a broken one.
  const failures = said.match(/curl: \(\d+\).*/g) ?? [];
  notes.retried += failures.length;
  for (const line of failures) {
    if (!/\((7|22)\)/.test(line)) notes.faults.push(`append ${text} at ${node.name}: ${line}`);
  }
  if (code !== 0) {
    notes.faults.push(`append ${text} at ${node.name} ended with ${code}: ${said.trim()} ${answer.trim()}`);
  } else notes.acknowledged.set(text, JSON.parse(answer.trimEnd().split("\n").at(-1)!).first);
}

function compare(acknowledged: ReadonlyMap<string, number>, records: readonly string[]): string[] {
  const faults: string[] = [];
  const seen = new Set<string>();
  for (const text of records) {
    if (seen.has(text)) faults.push(`append ${text} is in the log twice`);
    seen.add(text);
  }
  for (const [text, offset] of acknowledged) {
    if (!seen.has(text)) faults.push(`append ${text} was acknowledged and is lost`);
    else if (records[offset] !== text) faults.push(`append ${text} is not at offset ${offset}, as was said`);
  }
  return faults;
}

if (import.meta.main) {
  const { values } = parseArgs({
    options: { restarts: { type: "string", default: "100" }, writers: { type: "string", default: "24" } },
  });
  const { acknowledged, retried, faults } = await roll({
    restarts: amount("restarts", values.restarts),
    writers: amount("writers", values.writers),
    command: builtCommand(),
    log: console.log,
  });
  for (const fault of faults) console.log(`fault: ${fault}`);
  console.log(
    `${values.restarts} restarts, ${acknowledged} appends, ${retried} attempts made again, ${faults.length} faults`,
  );
  process.exit(faults.length === 0 ? 0 : 1);
}
