/** Steps that scenarios of bare cores share. */
import { expect } from "bun:test";
import type { GroupId, NodeId } from "../../core/ids.ts";
import type { Limits } from "../../core/limits.ts";
import { parseTopology, type TopologyInput } from "../../core/topology.ts";
import { CoreEnv } from "../harness/core_env.ts";

/** Returns once the first acceptor of each group coordinates it, and all nodes know its log. */
export function startCores(
  count: number,
  input: Omit<TopologyInput, "nodes"> = {},
  limits: Partial<Limits> = {},
): CoreEnv {
  const nodes = Array.from({ length: count }, (_, index) => ({ name: `n${index + 1}` }));
  const env = new CoreEnv({ ...parseTopology({ nodes, ...input }), changes: true }, "sync", limits);
  for (const id of env.nodes.keys()) env.start(id);
  for (const { id, acceptors, members } of env.topology.groups) {
    tickUntil(
      env,
      () =>
        members.every((node) =>
          env.view(node, id)!.coordinator === acceptors[0] && env.view(node, id)!.decided > 0
        ),
    );
  }
  return env;
}

export function tickUntil(env: CoreEnv, condition: () => boolean): void {
  env.tick(10_000, condition);
  expect(condition(), `Timed out waiting for: ${condition}`).toBe(true);
}

export function isolate(env: CoreEnv, node: NodeId): void {
  for (const other of env.nodes.keys()) {
    env.cut(node, other);
    env.cut(other, node);
  }
}

/** Orders each command in an entry of its own. */
export function order(env: CoreEnv, node: NodeId, group: GroupId, texts: readonly string[]): void {
  for (const text of texts) {
    env.propose(node, group, text);
    tickUntil(env, () => env.view(node, group)!.pendingCommands === 0);
  }
}

/** What the node's subscriptions have delivered since the last `take`. */
export function deliveredAt(env: CoreEnv, node: NodeId): string[] {
  return env.take().filter((line) => line.startsWith(`n${node} delivers`)).map((line) => line.split('"')[1]!);
}
