/** A node whose next entries are trimmed resumes from a peer's checkpoint. */
import { expect, spyOn, test } from "bun:test";
import { parseTopology } from "../../core/topology.ts";
import { CoreEnv } from "../harness/core_env.ts";

test("a heartbeat in the tick that resumes from a checkpoint asks for no second one", () => {
  const acceptors = ["n1", "n2", "n3"];
  const topology = parseTopology({
    nodes: acceptors.map((name) => ({ name })),
    groups: [{ name: "g1", acceptors }],
  });
  const env = new CoreEnv(topology, "sync", { sparseIndexEvery: 2, retainBytes: 0, suffixBytes: 0 });
  for (const id of [1, 2, 3]) env.start(id);
  env.tick(1_000);
  env.crash(3);
  for (const text of ["one", "two", "three"]) {
    env.propose(1, 1, text);
    env.tick(100);
  }
  for (const id of [1, 2]) env.checkpoint(id);
  env.tick(1_000);
  env.start(3);
  const { core, behind } = env.nodes.get(3)!;
  env.tick(1_000);
  expect([...behind]).toEqual([1]);

  // Holds back the next heartbeats.
  using step = spyOn(core!, "step").mockImplementation(() => {});
  env.tick(300, undefined, (id) => id !== 3);
  const inputs = step.mock.calls.map(([input]) => input);
  step.mockRestore();
  behind.clear();
  env.input(3, ...inputs, { kind: "resume", from: env.nodes.get(2)!.checkpoint!.groups });
  env.tick(1_000);
  expect([[...behind], env.view(3, 1)!.decided]).toEqual([[], env.view(1, 1)!.decided]);
});
