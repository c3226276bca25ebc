/** Thousands of readers of one log, in real time, at the node that coordinates its group. */
import { expect, spyOn, test } from "bun:test";
import { parseTopology } from "../../../../core/topology.ts";
import { queuedBytesMax, Readers } from "../../../../edge/access/readers.ts";
import { withMeta } from "../../../../edge/cluster/document/document.ts";
import { dataGrants } from "../../../../edge/security/credentials/record.ts";
import { Cluster } from "../../../harness/cluster.ts";
import { reaching } from "../../../harness/marks.ts";
import { until } from "../../../harness/until.ts";
import { StreamClient } from "./stream_client.ts";

const readerCount = 4_000;
const token = "root-token-of-this-test-0123456789";

test(
  "among 4 000 readers, a stopped and a revoked one disturb no other, and cause no election",
  reaching(["streams: a member falls behind"], async () => {
    const topology = withMeta(parseTopology({ nodes: ["n1", "n2", "n3"].map((name) => ({ name })) }));
    await using cluster = await Cluster.start(topology, { simulation: false, options: () => ({ token }) });
    await cluster.settled();
    const { coordinator } = (await cluster.node("n1").status()).groups.find(({ name }) => name === "main")!;
    const node = cluster.node(coordinator!);
    const log = node.log("l");
    await log.create();
    const app = await node.admin.createToken("app", { grants: [...dataGrants] });
    const ballots = async (): Promise<string[]> =>
      (await node.admin.metrics()).split("\n").filter((line) => line.startsWith("carillon_group_promised"));
    const before = await ballots();
    expect(before).not.toBeEmpty();

    let mostBytes = 0;
    const { add } = Readers.prototype;
    using counted = spyOn(Readers.prototype, "add").mockImplementation(function (this: Readers, bytes) {
      add.call(this, bytes);
      mostBytes = Math.max(mostBytes, this.bytes);
      counted.mockClear();
    });
    const open = (bearer: string): Promise<StreamClient> =>
      StreamClient.open(node, "/v1/logs/l/records?follow", { authorization: `Bearer ${bearer}` });
    // The first stream lends its source to the others, and the last has the smallest queue.
    const revoked = await open(app.token!);
    const others: StreamClient[] = [];
    while (others.length < readerCount - 2) {
      const count = Math.min(100, readerCount - 2 - others.length);
      others.push(...await Promise.all(Array.from({ length: count }, () => open(token))));
    }
    const stopped = await open(token);

    const written: string[] = [];
    const write = async (bursts: number): Promise<void> => {
      for (let burst = 0; burst < bursts; burst++) {
        const values = Array.from({ length: 4 }, (_, index) => `v${written.length + index}`);
        written.push(...values);
        await log.appendAll(values.map((value) => value.padEnd(1_000)));
        await until(
          "the burst has arrived",
          () => others.every(({ items }) => items.length >= written.length),
        );
      }
    };
    await write(1);
    stopped.stop();
    await write(4);
    const allowed = [...written];
    await node.admin.revokeCredential("app");
    await write(6);

    const expected = written.join();
    expect(others.filter(({ values }) => values.join() !== expected).length).toBe(0);
    expect(revoked.values).toEqual([...allowed, "unauthenticated"]);
    expect(stopped.values.length).toBeLessThan(written.length);
    stopped.resume();
    await until(
      "it has the rest, or has been cut off",
      () => stopped.items.length >= written.length || stopped.hasEnded,
    );
    const got = stopped.values.filter((value) => value !== "slow-reader");
    expect(got).toEqual(stopped.hasEnded ? written.slice(0, got.length) : written);
    expect(mostBytes).toBeWithin(1, queuedBytesMax);
    expect(await ballots()).toEqual(before);
    await Promise.all([stopped, ...others].map((client) => client.close()));
  }),
  120_000,
);
