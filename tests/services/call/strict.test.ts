/** Two groups, each with a node of its own that votes. The second node's clock is two seconds behind. */
import { runtime } from "#runtime";
import { expect, spyOn, test } from "bun:test";
import type { NodeId } from "../../../core/ids.ts";
import { parseTopology, type TopologyInput } from "../../../core/topology.ts";
import { decodeCbor, encodeCbor } from "../../../edge/codec/cbor.ts";
import { type RunningNode, startNode } from "../../../edge/node/start_node.ts";
import type { Runtime } from "../../../edge/runtime.ts";
import { freePorts } from "../../harness/ports.ts";
import type { WriteResult } from "../../../services/api.ts";
import { createServices, type Services } from "../../../services/services.ts";
import { failure } from "../../harness/failure.ts";
import { testIdentity } from "../../harness/identity.ts";
import { elapse, until } from "../../harness/until.ts";

const behindMicros = 2_000_000;
const late: Runtime = {
  ...runtime,
  clock: {
    ...runtime.clock,
    now() {
      const { mono, wall } = runtime.clock.now();
      return { mono, wall: wall - behindMicros };
    },
  },
};

const groups: NonNullable<TopologyInput["groups"]> = [
  { name: "eu", keys: [{ from: "", to: "m" }], acceptors: ["n1"] },
  { name: "us", keys: [{ from: "m" }], acceptors: ["n2"] },
];

async function withNodes(
  use: (one: Services, two: Services, running: readonly RunningNode[]) => Promise<void>,
  more: readonly NonNullable<TopologyInput["groups"]>[number][] = [],
): Promise<void> {
  const nodes = (await freePorts(2)).map((port, at) => ({ name: `n${at + 1}`, link: `127.0.0.1:${port}` }));
  const topology = parseTopology({ cluster: "strict", nodes, groups: [...groups, ...more] });
  const running: RunningNode[] = [];
  const services: Services[] = [];
  const start = async (self: NodeId, machine: Runtime): Promise<void> => {
    const [host, port] = topology.nodes[self - 1]!.link.split(":");
    const node = await startNode({
      runtime: machine,
      topology,
      self,
      durability: "memory",
      limits: { stallMs: 5_000 },
      link: { host: host!, port: Number(port) },
      identity: testIdentity(runtime.cryptography, topology, self),
      log: () => {},
      onFatal: (error) => {
        throw error;
      },
    });
    running.push(node);
    const after = (ms: number, callback: () => void): () => void => {
      const timer = setTimeout(callback, ms);
      return () => clearTimeout(timer);
    };
    services.push(createServices(node.orderer, { after, encodeCbor, decodeCbor }));
  };
  try {
    await start(1, runtime);
    await start(2, late);
    await until(
      "every group has a coordinator",
      () => running.every((node) => node.view().groups.every(({ coordinator }) => coordinator !== 0)),
    );
    await use(services[0]!, services[1]!, running);
  } finally {
    for (const each of services) await each.close();
    for (const node of running) await node.close();
  }
}

const versionOf = (result: WriteResult): string => result.ok ? result.version : "";

test("a write that starts after a strict write has a later position, in any group", async () => {
  await withNodes(async (one, two) => {
    for (let n = 0; n < 50; n++) {
      const first = versionOf(await one.kv.put("a", `${n}`, { strict: true }));
      const second = versionOf(await two.kv.put("z", `${n}`));
      expect([first, second].toSorted()).toEqual([first, second]);
      await elapse(n % 5 * 10, "idle groups exchange their clocks, so the pace varies");
    }
  });
});

test("a strict write is applied, but not answered, while another group has not passed its position", async () => {
  await withNodes(async (one, _two, [, n2]) => {
    await one.kv.put("a", "before", { strict: true });
    const silence = spyOn(n2!.link!, "send").mockImplementation(() => {});
    let isAnswered = false;
    const strict = one.kv.put("a", "strict", { strict: true }).finally(() => isAnswered = true);
    await until("it is applied", async () => (await one.kv.get("a"))?.text() === "strict");
    await one.kv.put("b", "ordinary");
    expect(isAnswered).toBeFalse();
    silence.mockRestore();
    expect((await strict).ok).toBeTrue();
  });
});

test("what is written at a node comes after everything that was read there", async () => {
  await withNodes(async (one, two) => {
    for (let n = 0; n < 50; n++) {
      const first = versionOf(await one.kv.put("a", `${n}`));
      await two.kv.get("a");
      const second = versionOf(await two.kv.put("z", `${n}`));
      const third = versionOf(await one.kv.put("a", "once more"));
      const fourth = versionOf(await one.kv.put("z", "once more"));
      expect([first, second].toSorted()).toEqual([first, second]);
      expect([third, fourth].toSorted()).toEqual([third, fourth]);
      await elapse(n % 5 * 10, "idle groups exchange their clocks, so the pace varies");
    }
  });
});

test("a node that does not replicate all groups rejects strict writes", async () => {
  await withNodes(async (one, two) => {
    const refused = await failure(two.kv.put("a", "strict", { strict: true }));
    expect([refused.code, refused.outcome]).toEqual(["unreachable", "none"]);
    expect(await one.kv.get("a")).toBeNull();
    expect((await one.kv.put("a", "strict", { strict: true })).ok).toBe(true);
  }, [{ name: "alone", acceptors: ["n1"], learners: ["n1"], proposers: ["n1"] }]);
});
