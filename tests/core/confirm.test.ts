/** A linearizable read asks enough acceptors to meet every quorum. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../core/topology.ts";
import { CoreEnv } from "../harness/core_env.ts";

test("an acceptor that is cut off confirms no read before it has what the others decided", () => {
  const env = new CoreEnv(parseTopology({ nodes: [{ name: "n1" }, { name: "n2" }, { name: "n3" }] }), "sync");
  const events = (): string[] => env.take().filter((line) => /^n3 (delivers|confirms)/.test(line));
  for (const id of [1, 2, 3]) env.start(id);
  env.tick(1_000);
  for (const id of [1, 2]) env.cut(id, 3);
  env.propose(1, 1, "acknowledged");
  env.tick(10);
  env.confirm(3, [1]);
  env.tick(100);
  expect(events()).toEqual([]);
  env.mend();
  env.tick(1_000);
  expect(events()).toEqual(['n3 delivers g1 "acknowledged"', "n3 confirms read 1"]);
});
