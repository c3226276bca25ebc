/** Commands wait in memory while the journal has no room for them. */
import { expect, test } from "bun:test";
import { metaId, parseTopology } from "../../core/topology.ts";
import { CoreEnv } from "../harness/core_env.ts";
import { deliveredAt, order, startCores, tickUntil } from "./kit.ts";

test.each([["coordinator", 1], ["follower", 3]])(
  "a %s without room takes its commands later, even if each is larger than the room",
  (_: string, node: number) => {
    const env = startCores(3);
    env.input(node, { kind: "room", bytes: 0 });
    for (const text of ["first", "second"]) env.propose(1, 1, text);
    env.tick(300);
    expect(deliveredAt(env, node)).toEqual([]);
    for (let turn = 0; turn < 2; turn++) {
      env.input(node, { kind: "room", bytes: 1 });
      env.tick(300);
    }
    expect(deliveredAt(env, node)).toEqual(["first", "second"]);
  },
);

test("the configuration group does not wait for room that other groups use up", () => {
  const topology = parseTopology({ nodes: [{ name: "n1" }] });
  const meta = { ...topology.groups[0]!, id: metaId, name: "meta" };
  const env = new CoreEnv({ ...topology, meta, changes: true }, "sync");
  env.start(1);
  tickUntil(env, () => env.view(1, metaId)!.decided > 0);
  env.input(1, { kind: "room", bytes: 0 });
  order(env, 1, metaId, ["change"]);
});
