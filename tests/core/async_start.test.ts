/** An election under `async` races with a node that returns with lost entries. */
import { expect, spyOn } from "bun:test";
import { Replicas } from "../../core/group/replicas.ts";
import { parseTopology } from "../../core/topology.ts";
import { CoreEnv } from "../harness/core_env.ts";
import { slow } from "../harness/slow.ts";

/** Returns the environment after n3 has met the lost entries, and whether the next ballot's command was delivered before. */
function race(): { env: CoreEnv; wasDelivered: boolean } {
  const nodes = ["n1", "n2", "n3"].map((name) => ({ name }));
  const env = new CoreEnv(parseTopology({ nodes, groups: [{ name: "g1" }] }), "async", {});
  const isolate = (node: number): void => {
    env.mend();
    for (const other of env.nodes.keys()) {
      env.cut(node, other);
      env.cut(other, node);
    }
  };
  for (const id of env.nodes.keys()) env.start(id);
  env.tick(1_000);
  isolate(3);
  env.propose(1, 1, "lost");
  env.tick(1_500);
  env.crash(2);
  env.lose(2, 1);
  isolate(1);
  env.start(2);
  env.holdDisk(3);
  env.tick(5_000, () => env.view(3, 1)!.promised > env.view(1, 1)!.promised);
  env.propose(2, 1, "new");
  env.persist(3);
  // n3 receives the entries, and nothing else.
  env.deliver(({ to, message }) => to !== 3 || message.kind === "accept");
  env.drop(() => true);
  const wasDelivered = env.take().includes('n2 delivers g1 "new"');

  isolate(2);
  env.tick(3_000);
  env.mend();
  env.tick(3_000);
  return { env, wasDelivered };
}

slow.test("with async, a returning node's lost entries do not replace a command of the next ballot", () => {
  const { env, wasDelivered } = race();
  expect(wasDelivered).toBe(true);
  expect([1, 2, 3].filter((id) => env.view(id, 1)!.isDiverged)).toEqual([1]);
  expect(env.take()).toContain('n3 delivers g1 "new"');
});

slow.test("nor if its coordinator has sync, and proposes it before the start is decided", () => {
  using _ = spyOn(Replicas.prototype, "allowCommands").mockReturnValue(true);
  const { env, wasDelivered } = race();
  const isLost = env.view(2, 1)!.isDiverged;
  expect({ wasDelivered, isLost }).not.toEqual({ wasDelivered: true, isLost: true });
});
