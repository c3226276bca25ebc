/** Equal calls of two credentials have separate exchanges, however many others lie between them. */
import { expect } from "bun:test";
import { commandRecord, digestOf } from "../../../edge/state_machine/records.ts";
import type { Machine } from "../../../state-machine.ts";
import type { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { started } from "../../services/revert/kit.ts";
import { type Command, listing, Process } from "./kit.ts";

onVirtualTime();

const both = ["a/m", "b/m"];
const between = Array.from({ length: 101 }, (_, at) => `other ${at}`);

/** Exchanges the number of the twin, from the `first` on. */
function counting(first: number, seen: unknown[]): Machine<Command> {
  let twins = 0;
  return {
    ...listing(),
    async apply(command, { exchange }) {
      if (command === "twin" && ++twins >= first) seen.push(await exchange(twins));
      return null;
    },
  };
}

/** Has logs, and no replica. */
async function idle(merge: string): Promise<Cluster> {
  const cluster = await started(1, { options: () => ({ token: "r".repeat(32) }) }, { merge });
  using process = new Process(cluster.node("n1"));
  for (const name of both) await process.serve(name, listing());
  return cluster;
}

/** Partition a leaves out the first exchange, so it waits in the second while b waits in the first. */
async function expectSeparateExchanges(cluster: Cluster): Promise<void> {
  using process = new Process(cluster.node("n1"));
  const seen: [unknown[], unknown[]] = [[], []];
  await process.serve("a/m", counting(2, seen[0]));
  await process.serve("b/m", counting(1, seen[1]));
  await until("both have exchanged", () => seen.every(({ length }) => length > 0));
  await cluster.sleep(3_000);
  const second = { "a/m": 2, "b/m": 2 };
  expect(seen).toEqual([[second], [{ "b/m": 1 }, second]]);
}

slow.test("twins are told apart under the merge rr", async () => {
  await using cluster = await idle("rr");
  const grants = [{ kind: "logs", prefix: "", rights: ["read", "append"] }] as const;
  const { token } = await cluster.node("n1").admin.createToken("app", { grants });
  using root = new Process(cluster.node("n1"));
  using app = new Process(await cluster.client("n1", token!));
  const send = async ({ machine }: Process, ...commands: readonly string[]): Promise<void> => {
    for (const one of commands) machine.call(both, one, { idempotencyKey: one }).catch(() => {});
    await cluster.sleep(500);
  };
  await send(root, "twin");
  await send(root, ...between);
  await send(app, "twin");
  await expectSeparateExchanges(cluster);
});

slow.test("twins are told apart within one millisecond", async () => {
  await using cluster = await idle("ts");
  const node = cluster.node("n1");
  await Promise.all(["twin", ...between, "twin"].map((command) => {
    const text = commandRecord(digestOf(command), both, JSON.stringify(command));
    return node.txn().append("a/m/commands", text).append("b/m/commands", text).commit();
  }));
  const { records } = await node.log("a/m/commands").read({ from: `tail-${between.length + 2}` });
  expect(records[0]!.appendedAtMs).toBe(records.at(-1)!.appendedAtMs);
  await expectSeparateExchanges(cluster);
});

slow.test("under the merge rr, a call that another process has made is applied once", async () => {
  await using cluster = await idle("rr");
  const node = cluster.node("n1");
  using process = new Process(node);
  for (const name of both) await process.serve(name, listing());
  const options = { idempotencyKey: "once" };
  await process.machine.call(both, "x", options);
  using other = new Process(node);
  expect(await other.machine.call(both, "x", options)).toEqual({ "a/m": 1, "b/m": 1 });
});
