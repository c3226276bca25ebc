/** Every option in the operations' records has its effect, on every kind of handle. A new option fails here until it has a case. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { checked } from "../../../edge/library/checked.ts";
import { open } from "../../../mod.ts";
import { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { caseOf, farMs } from "./cases.ts";
import { type Handle, operations, Scene } from "./scene.ts";

/** The fields of a range count as options. */
const pairs = operations.flatMap((operation) =>
  [...operation.parameters, operation.options].flatMap((names) =>
    typeof names === "string" ? [] : Object.keys(names)
  )
    .map((option) => ({ operation, option, title: `${operation.label} ${option}` }))
);

const topology = withMeta(parseTopology({
  nodes: [{ name: "acceptor", region: "next" }, { name: "replica" }, { name: "gateway" }, {
    name: "distant",
  }],
  groups: [
    { name: "near", keys: [{ to: "n" }], acceptors: ["acceptor"], learners: ["acceptor", "replica"] },
    { name: "own", keys: [{ from: "n", to: "~" }], acceptors: ["replica"], learners: ["replica"] },
    { name: "far", keys: [{ from: "~" }], acceptors: ["distant"], learners: ["distant"] },
  ],
}));

const delayMs = (from: number, to: number): number =>
  from === to ? 0 : Math.max(from, to) === 4 ? farMs : Math.min(from, to) === 1 ? 25 : 0;

test("every option has a case", () => {
  expect(pairs.filter(({ operation, option }) => !caseOf(operation.label, option)).map(({ title }) => title))
    .toEqual([]);
});

slow.test.each(["embedded", "client", "batched", "session", "forwarded"] as const)(
  "every option has its effect: %s",
  async (kind) => {
    await using cluster = await Cluster.start(topology, { delayMs });
    await cluster.settled();
    await using client = await open(cluster.url("replica"), { batch: kind === "batched" });
    const handleOf = (): Handle => ({
      embedded: { calls: checked(cluster.node("replica")) },
      client: { calls: client },
      batched: { calls: client, beside: () => void client.kv.get("a", { consistency: "local" }) },
      session: { calls: client.session() },
      forwarded: { calls: checked(cluster.node("gateway")) },
    }[kind]);
    const tried = pairs.filter(({ operation }) => kind !== "session" || operation.method !== "deliveries")
      .map((pair, at) => ({
        ...pair,
        scene: new Scene(cluster, handleOf(), pair.operation, `a/${at + 100}`),
      }));
    const failures: string[] = [];
    // The cases run concurrently, so that they share their waits.
    const attempt = <T>(title: string, part: Promise<T> | undefined): Promise<T | void> =>
      Promise.race([part, cluster.sleep(15_000).then(() => Promise.reject(new Error("it does not end")))])
        .catch((error) => void failures.push(`${title}: ${error.message.replace(/\s+/g, " ")}`));
    // A revert cannot go back beyond the first write of a group.
    await cluster.node("replica").kv.put("n", "");
    await Promise.all(tried.map(({ scene }) => scene.fill()));
    // This opens the links that later calls need.
    for (const node of ["replica", "gateway"]) {
      await until("all groups respond", () => cluster.node(node).kv.count().then(() => true, () => false));
    }
    await cluster.sleep(100);
    const rests = await Promise.all(
      tried.map(({ title, operation, option, scene }) =>
        attempt(title, caseOf(operation.label, option)?.(scene))
      ),
    );
    cluster.partition(["acceptor"]);
    await cluster.sleep(3_000);
    await Promise.all(tried.map(({ title }, at) => attempt(title, rests[at]?.())));
    expect(failures).toEqual([]);
    expect((await client.admin.metrics()).includes("/v1/batch")).toBe(kind === "batched");
  },
);
