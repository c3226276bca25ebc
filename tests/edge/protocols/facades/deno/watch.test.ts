/** A Deno KV watch through an outage, on virtual time. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../../../core/topology.ts";
import { Watch, WatchOutput } from "../../../../../edge/protocols/facades/deno/messages.ts";
import * as pb from "../../../../../edge/protocols/facades/protobuf.ts";
import { Cluster } from "../../../../harness/cluster.ts";
import { until } from "../../../../harness/until.ts";
import { packed, sumOf } from "./kit.ts";

test("a watch that is opened without a quorum waits for one", async () => {
  const nodes = [{ name: "n1" }, { name: "n2" }, { name: "n3" }];
  await using cluster = await Cluster.start(parseTopology({ nodes }), { durability: "sync" });
  const post = (method: string, body: Uint8Array<ArrayBuffer>): Promise<Response> =>
    fetch(`${cluster.url("n1")}/v1/deno/app/${method}`, { method: "POST", body });
  const key = packed("n");
  expect((await post("atomic_write", sumOf(key, 1))).status).toBe(200);
  cluster.kill("n2", "n3");
  const counts: number[] = [];
  let hasEnded = false;
  const read = async (): Promise<void> => {
    for await (const frame of (await post("watch", pb.encode(Watch, { keys: [{ key }] }))).body!) {
      // A heartbeat has only its length.
      if (frame.length > 4) counts.push(pb.decode(WatchOutput, frame.subarray(4)).keys[0]!.entry!.value[0]!);
    }
  };
  void read().catch(() => {}).then(() => hasEnded = true);
  await cluster.sleep(25_000);
  await cluster.open("n2", "n3");
  await until("the first snapshot", () => hasEnded || counts.length === 1);
  // A quorum confirms reads before it has elected a coordinator.
  await until("a write", async () => (await post("atomic_write", sumOf(key, 1))).ok);
  await until("the second", () => hasEnded || counts.length === 2);
  expect([counts, hasEnded]).toEqual([[1, 2], false]);
});
