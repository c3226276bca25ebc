/** A replica that has lost its disk serves no weak read until it has caught up with a node that votes. */
import { expect } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Cluster, wipe } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

slow.test("a wiped learner does not take another learner's prefix for the group's state", async () => {
  const names = ["n1", "n2", "n3"];
  const topology = parseTopology({
    nodes: names.map((name) => ({ name })),
    groups: [{ name: "main", acceptors: ["n1"], learners: names, keys: [{}] }],
  });
  await using cluster = await Cluster.start(withMeta(topology), { durability: "sync" });
  await cluster.node("n1").kv.put("early", "1");
  await cluster.sleep(3_000);
  await cluster.stop("n2");
  await cluster.node("n3").kv.put("kept", "1");
  for (const name of ["n1", "n3"]) await cluster.stop(name);
  wipe(cluster.directory("n3"));
  for (const name of ["n2", "n3"]) await cluster.open(name);
  await cluster.sleep(5_000);
  const read = () =>
    cluster.node("n3").kv.get("kept", { consistency: "local" }).then(
      (entry) => entry?.text(),
      ({ code }) => code,
    );
  expect(await read()).toBe("no-quorum");

  await cluster.open("n1");
  await cluster.sleep(5_000);
  await cluster.stop("n1");
  await cluster.sleep(5_000);
  expect(await read()).toBe("1");
});

slow.test("a wiped node does not deny a log that its catalog has yet to regain", async () => {
  const names = ["n1", "n2", "n3"];
  const members = { acceptors: ["n1"], learners: names };
  // With two groups, the catalog moves to the configuration group.
  const topology = parseTopology({
    nodes: names.map((name) => ({ name })),
    groups: [{ name: "a", ...members, keys: [{ to: "m" }] }, {
      name: "b",
      ...members,
      keys: [{ from: "m" }],
    }],
  });
  await using cluster = await Cluster.start(withMeta(topology), { durability: "sync" });
  await cluster.node("n1").log("early").create({ group: "a" });
  await cluster.sleep(10_000);
  await cluster.stop("n2");
  await cluster.node("n3").log("kept").create({ group: "b" });
  for (const name of ["n1", "n3"]) await cluster.stop(name);
  wipe(cluster.directory("n3"));
  for (const name of ["n2", "n3"]) await cluster.open(name);
  await cluster.sleep(5_000);
  const node = cluster.node("n3");
  const read = () =>
    Promise.all([
      node.log("kept").info({ consistency: "local" }).then(({ name }) => name),
      node.logs({ consistency: "local" }).then((logs) => logs.map(({ name }) => name).join()),
    ].map((result) => result.catch(({ code }) => code)));
  expect(await read()).toEqual(["no-quorum", "no-quorum"]);

  await cluster.open("n1");
  await cluster.sleep(5_000);
  for (const name of ["n1", "n2"]) await cluster.stop(name);
  await cluster.sleep(5_000);
  expect(await read()).toEqual(["kept", "early,kept"]);

  // Once refilled, the catalog needs no quorum after a restart either.
  await cluster.stop("n3");
  await cluster.open("n3");
  await cluster.sleep(5_000);
  const unknown = cluster.node("n3").log("unknown").info({ consistency: "local" });
  expect(await unknown.catch(({ code }) => code)).toBe("not-found");
});
