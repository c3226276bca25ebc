/** An operator of a cluster of real processes, who pastes what the program prints. */
import type { ClusterConfig } from "../../edge/cluster/control.ts";
import { type Ended, runProgram } from "./program.ts";
import { freePorts, type RealCluster, RealNode, sourceCommand } from "./real_cluster.ts";
import { testedBinary } from "./tested_binary.ts";
import { until } from "./until.ts";

export interface Machine {
  readonly region?: string;
  /** Default: the source, run by this Bun. */
  readonly command?: readonly string[];
}

/** Runs `carillon …` against a node, whether or not it succeeds. */
export function carillon(node: RealNode, words: string): Promise<Ended> {
  return runProgram(words.split(" "), { env: { CARILLON_URL: node.url } });
}

/** The same for a command that has to succeed. Resolves to what it printed. */
export async function succeed(node: RealNode, words: string): Promise<string> {
  const { code, stdout, stderr } = await carillon(node, words);
  if (code === 0) return stdout;
  throw new Error(`carillon ${words} at ${node.name} exited with ${code}\n${stdout}${stderr}`);
}

/** A machine that is not a node yet: it has no process and no configuration. */
export async function newMachine(
  cluster: RealCluster,
  name: string,
  { command = testedBinary ?? sourceCommand }: Machine = {},
): Promise<RealNode> {
  const [http, link] = await freePorts(2) as [number, number];
  const node = new RealNode(name, [http, link], cluster.directory, command);
  cluster.nodes.push(node);
  return node;
}

/** Invites `node`, and starts it with the printed command as it is. */
export async function join(
  host: RealNode,
  node: RealNode,
  { region = "local" }: Machine = {},
): Promise<void> {
  const printed = await succeed(
    host,
    `nodes invite ${node.name} --region ${region} --link 127.0.0.1:${node.linkPort} --http ${node.url}`,
  );
  paste(printed, node);
}

/** The variables of the command that `nodes invite` has printed, and its words after `carillon`. */
export function printedStart(printed: string): { env: Record<string, string>; words: string[] } {
  const [, variables, words] = /^(?:env )?((?:\w+=\S+ )*)carillon (start .*)$/m.exec(printed) ?? [];
  if (words === undefined) throw new Error(`Cannot paste this: ${printed}`);
  const env = Object.fromEntries(
    [...variables!.matchAll(/(\w+)=(\S+)/g)].map(([, name, value]) => [name!, value!]),
  );
  return { env, words: words.split(" ") };
}

/** Starts `node` with the command that `nodes invite` has printed. */
export function paste(printed: string, node: RealNode): void {
  const { env, words } = printedStart(printed);
  node.env = env;
  node.args = words.slice(1).map((word) => word === `./${node.name}` ? node.directory : word);
  node.start();
}

/** The cluster's configuration, as this node reports it. */
export async function clusterConfig(node: RealNode): Promise<ClusterConfig> {
  const answer = await fetch(`${node.url}/v1/config`, { signal: AbortSignal.timeout(5_000) });
  if (!answer.ok) throw new Error(`Cannot ask ${node.name} for the cluster: ${await answer.text()}`);
  return await answer.json() as ClusterConfig;
}

/**
 * The same without `survival`, which depends on the peers that the node reaches at this moment. A node is ready as soon
 * as it reaches a quorum, and on a busy machine it may suspect a peer at any time.
 */
export async function comparableConfig(node: RealNode): Promise<ClusterConfig> {
  const text = JSON.stringify(await clusterConfig(node));
  return JSON.parse(text, (key, value) => key === "survival" ? undefined : value) as ClusterConfig;
}

export async function put(node: RealNode, key: string, value: string): Promise<void> {
  const answer = await fetch(`${node.url}/v1/kv/${key}`, { method: "PUT", body: value });
  if (!answer.ok) throw new Error(`Cannot put ${key} at ${node.name}: ${await answer.text()}`);
}

/** Reads from this node's replica; null if the key does not exist. */
export async function ownCopy(node: RealNode, key: string): Promise<string | null> {
  const answer = await fetch(`${node.url}/v1/kv/${key}?consistency=local`);
  return answer.ok ? await answer.text() : null;
}

/** The acceptors of the first group, once all running nodes agree. */
export async function voters({ nodes }: RealCluster): Promise<string> {
  let said: string[] = [];
  await until("all nodes report the same acceptors", async () => {
    const configs = await Promise.all(nodes.filter(({ running }) => running).map(clusterConfig));
    said = configs.map(({ groups }) => groups[0]!.acceptors.join());
    return new Set(said).size === 1;
  });
  return said[0]!;
}

/** The state of each node by name, as this node reports it. */
export async function states(node: RealNode): Promise<Record<string, string>> {
  return Object.fromEntries((await clusterConfig(node)).nodes.map(({ name, state }) => [name, state]));
}

/** Writes at each running node, and waits until all others have replicated the write. */
export async function allServe({ nodes }: RealCluster, mark: string): Promise<void> {
  const running = nodes.filter((node) => node.running);
  for (const node of running) {
    const key = `mark/${node.name}`;
    await put(node, key, mark);
    for (const other of running) {
      await until(
        `${other.name} has the write of ${node.name}`,
        async () => await ownCopy(other, key) === mark,
      );
    }
  }
}
