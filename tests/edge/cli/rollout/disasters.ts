/** The story that every platform's driver must support: a region is lost, and later the cluster. */
import { expect } from "bun:test";
import type { Shell } from "../deploy/operator.ts";

/** `nodes`: the one in fra, and the one in sin. `lose` returns the script that destroys a node with its volume. */
export async function expectRestorable(
  operator: Shell,
  nodes: readonly [string, string],
  lose: (node: string) => string,
  { flags = "--name c --regions fra,sin --nodes-per-region 1", discards = false } = {},
): Promise<void> {
  const cli = "carillon rollout run --";
  await operator.install(flags);
  await operator.run(`rm deploy/*/secrets/backup.key; head -c 500000 /dev/urandom > value
    ${cli} kv put sin/a - < value; ${cli} backup save - > saved`);
  await operator.run(lose(nodes[1]));
  const restore = "carillon rollout restore --from saved --yes --wait 90s";
  const compare = `${cli} kv get sin/a | cmp - value`;
  expect(await operator.run(`${restore} --region sin; ${compare}`)).not.toMatch(/starting .*fra/);
  await operator.run(`carillon rollout up ${nodes[1]} --restart; ${compare}`);
  await operator.run(nodes.map(lose).join("\n"));
  await operator.run(`${restore}${discards ? " --discard" : ""}; ${compare}`);
}
