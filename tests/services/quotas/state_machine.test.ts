/** A state machine at its quota refuses new commands, completes those that it has, and can shrink. */
import { expect, test } from "bun:test";
import { stateMachine } from "../../../state-machine.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { limit, outcomeOf, startAlone } from "./kit.ts";

onVirtualTime();

test("an accepted command gets its exchange and result, and a snapshot makes room", async () => {
  await using cluster = await startAlone();
  const node = cluster.node("a");
  const partitions = ["t/1/a", "t/1/b"];
  const machine = stateMachine<string, string>(node, { partitions });
  let gate: Promise<unknown> = Promise.resolve();
  const serve = (partition: string, count = 0) =>
    machine.serve<number>(partition, {
      rulesVersion: 1,
      async apply(command, { exchange }) {
        await gate;
        await exchange(command.length);
        return String(++count);
      },
      snapshot: () => [count],
      async restore(items) {
        for await (count of items);
      },
    });
  const [a, b] = [await serve("t/1/a"), await serve("t/1/b")];
  for (let n = 0; n < 20; n++) await machine.call("t/1/a", "v".repeat(1_000));
  gate = cluster.sleep(100).then(() => limit(cluster, { bytes: 10_000 }));
  expect(await machine.call(partitions, "")).toEqual({ "t/1/a": "21", "t/1/b": "1" });
  expect(await outcomeOf(machine.call("t/1/a", ""))).toBe("bytes");

  const { next } = await node.log("t/1/a/results").info();
  await a.snapshot();
  for (const log of ["commands", "results"]) await node.log(`t/1/a/${log}`).trim(next - 1);
  await a.stop();
  const restarted = await serve("t/1/a");
  expect(await machine.call("t/1/a", "")).toBe("22");

  // Beyond the margin, a replica waits.
  gate = cluster.sleep(100).then(async () => {
    for (let n = 0; n < 5; n++) await cluster.at("a").forRestore.kv.put(`t/1/${n}`, new Uint8Array(1e6));
  });
  const late = machine.call("t/1/a", "");
  expect(await Promise.race([late, cluster.sleep(1_500)])).toBeUndefined();
  await node.kv.deleteRange({ prefix: "t/1/" });
  expect(await late).toBe("23");
  await Promise.all([restarted.stop(), b.stop()]);

  await node.log("t/2/results").create();
  expect(await outcomeOf(node.log("t/2/results").append("v".repeat(10_000)))).toBe("bytes");
});
