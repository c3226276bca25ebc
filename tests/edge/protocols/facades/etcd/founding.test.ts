/** Clients that call while a new cluster is starting. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../../../core/topology.ts";
import { withMeta } from "../../../../../edge/cluster/document/document.ts";
import { Cluster } from "../../../../harness/cluster.ts";
import { elapse } from "../../../../harness/until.ts";
import { onVirtualTime } from "../../../../harness/virtual_time.ts";

onVirtualTime();

test("a new cluster hands out no timestamp before it begins at 1", async () => {
  const nodes = ["n1", "n2", "n3"].map((name) => ({ name }));
  await using cluster = await Cluster.start(withMeta(parseTopology({ nodes })), {
    delayMs: () => 50,
    options: (name) => ({ etcd: { host: "127.0.0.1", port: 2_370 + Number(name.slice(1)) } }),
  });
  const mend = cluster.isolate(["n1"]);
  const revision = async (): Promise<string | undefined> => {
    const options = { method: "POST", body: JSON.stringify({ TTL: 600 }) };
    return (await (await fetch(`${cluster.node("n1").etcdUrl}/v3/lease/grant`, options)).json()).header
      ?.revision;
  };
  const calls: Promise<string | undefined>[] = [];
  for (let ms = 0; ms < 8_000; ms += 100) {
    // By then, n1 has given up waiting for the levels of the others.
    if (ms === 3_000) mend();
    calls.push(revision());
    await elapse(100, "the client's next attempt");
  }
  expect([...new Set(await Promise.all(calls))].filter((one) => one !== undefined)).toEqual(["1"]);
});
