/** The replicas of a node that starts and stops learning groups. */
import { afterEach, expect, test } from "bun:test";
import { origin } from "../../../core/ids.ts";
import { parseTopology, replaceTopology, type Topology } from "../../../core/topology.ts";
import { Requests } from "../../../services/replica/requests.ts";
import { defaultServiceLimits } from "../../../services/limits.ts";
import { Replicas } from "../../../services/replica/replicas.ts";
import { settled } from "../../harness/sequencer.ts";
import { closedAfterEach } from "../../harness/services_cluster.ts";
import { IdleOrderer } from "../../harness/idle_orderer.ts";

const cluster = closedAfterEach(afterEach);

const nodes = [{ name: "n1" }, { name: "n2" }];
/** As it comes from the cluster: every object is new. */
const learnedBy = (...first: string[]): Topology =>
  structuredClone(parseTopology({ nodes, groups: [{ name: "first", learners: first }, { name: "second" }] }));

test("a node serves a group as long as it learns it, and only with a complete replica", () => {
  const topology = { ...learnedBy("n1", "n2") };
  const orderer = new IdleOrderer(1, topology, origin(1, 1));
  const replicas = new Replicas(orderer, new Requests(() => () => {}, defaultServiceLimits));
  const served = (): string[] =>
    ["kv", "log", "messages", "catalog"].filter((service) => {
      try {
        return replicas[service as "kv"](1) !== undefined;
      } catch {
        return false;
      }
    });
  const everything = ["kv", "log", "messages", "catalog"];
  expect([served(), replicas.haveLeft()]).toEqual([everything, false]);

  replaceTopology(topology, learnedBy("n2"));
  expect([served(), replicas.haveLeft(), replicas.haveLeft()]).toEqual([[], true, false]);
  expect([replicas.drop(), replicas.all.map(({ name }) => name), replicas.drop()]).toEqual([
    true,
    ["second"],
    false,
  ]);

  // Until it has caught up, other nodes serve the group.
  const { groups: [first, second], ...rest } = learnedBy("n2");
  replaceTopology(topology, {
    ...rest,
    groups: [{ ...first!, next: { learners: [1], ready: [] } }, second!],
  });
  replicas.adopt();
  expect([replicas.all.map(({ name }) => name), served()]).toEqual([["second", "first"], []]);
  replaceTopology(topology, { ...rest, groups: [{ ...first!, learners: [1] }, second!] });
  expect(served()).toEqual(everything);
});

test("a restored replica that cannot subscribe to its group stays lost", async () => {
  const { services: [a, b], orderers: [, orderer] } = cluster({ nodes: 2 });
  await a!.kv.put("k", "1");
  await settled();
  const [from, to] = [a!.replicas[0]!, b!.replicas[0]!];
  const snapshot = from.snapshot();
  const restore = to.restore(snapshot.position);
  for (let piece = snapshot.next(1_000); piece !== null; piece = snapshot.next(1_000)) {
    restore.add(piece.slice());
  }
  for (const _ of restore.takeOwn());
  const { subscribe } = orderer!;
  orderer!.subscribe = () => {
    throw new Error("Cannot subscribe: this node does not learn the group");
  };
  expect(() => restore.finish()).toThrow("Cannot subscribe");
  // Its state is stale, so no decision may be based on it.
  expect(to.isLost).toBe(true);
  orderer!.subscribe = subscribe;
});
