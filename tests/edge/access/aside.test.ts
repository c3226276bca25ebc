/** A request that waits for other groups takes no admission room, and its number and bytes stay bounded. */
import { expect, test } from "bun:test";
import { runtime } from "#runtime";
import { parseTopology } from "../../../core/topology.ts";
import { Admission, type Admitted } from "../../../edge/access/admission.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

const times = <T>(count: number, make: (at: number) => T): T[] =>
  Array.from({ length: count }, (_, at) => make(at));
const ops = (at: number) => [{ put: `a${at}`, text: "" }, { put: `z${at}`, text: "" }];

/** The path and the bodies of 40 commands for both groups. */
const protocols: Record<string, readonly [path: string, bodies: object[]]> = {
  transactions: ["/v1/txn", times(40, (at) => ({ ops: ops(at) }))],
  appends: ["/v1/append", times(40, () => ({ logs: ["eu", "us"], records: [{ text: "" }] }))],
  "the calls of a batch": ["/v1/batch", [{ calls: times(40, (at) => ({ txn: { ops: ops(at) } })) }]],
};

for (const [name, [path, bodies]] of Object.entries(protocols)) {
  slow.test(`${name} leave the room to others while they wait for a distant group`, async () => {
    await using cluster = await Cluster.start(
      withMeta(parseTopology({
        nodes: [{ name: "eu1", region: "eu" }, { name: "us1", region: "us" }],
        groups: [
          { name: "eu", acceptors: ["eu1"], learners: ["eu1"], keys: [{ from: "", to: "m" }] },
          { name: "us", acceptors: ["us1"], learners: ["us1"], keys: [{ from: "m" }] },
        ],
      })),
      { delayMs: (from, to) => from === to ? 0 : 100 },
    );
    await cluster.settled();
    const node = cluster.node("eu1");
    for (const group of ["eu", "us"]) await node.log(group).create({ group });
    const post = async (body: object): Promise<string> => {
      const url = cluster.url("eu1") + path;
      const headers = { "content-type": "application/json" };
      const response = await fetch(url, { method: "POST", body: JSON.stringify(body), headers });
      return `${response.ok} ${(await response.text()).includes("error")}`;
    };
    await post(bodies[0]!);
    const admission = node.components.access().admission!;
    // The room is then 32. A batch may use half of it.
    admission.restrict(true);
    admission.restrict = () => {};
    const responses = [];
    for (const body of bodies) {
      responses.push(post(body));
      await cluster.sleep(2);
    }
    await cluster.sleep(10);
    expect(admission.stats()).toMatchObject({ requests: 0, room: 32, refused: 0 });
    expect(admission.stats().bytes).toBeGreaterThan(1_000);
    const all = Promise.all(responses);
    // A second round would take twice as long.
    if (bodies.length === 1) expect(await cluster.time(() => all)).toBeLessThan(330);
    expect(new Set(await all)).toEqual(new Set(["true false"]));
    await cluster.sleep(10);
    expect(admission.stats()).toMatchObject({ requests: 0, bytes: 0 });
  });
}

test("only so many requests leave the room, and the largest holder cannot keep another's in it", () => {
  const admission = new Admission(runtime.clock, { requestsMax: 16 });
  const [large, small] = ["large", "small"].map((id) => ({ id, credential: id }));
  const entered: Admitted[] = [];
  const enter = (holder = large): boolean => {
    entered.push(admission.enter(10, Infinity, false, holder));
    return entered.at(-1)!.setAside(true);
  };
  expect(times(48, () => enter())).toEqual(times(48, (at) => at < 32));
  expect(enter).toThrow("limit of concurrent requests");
  expect(enter(small)).toBeTrue();
  expect(admission.stats()).toMatchObject({ requests: 16, bytes: 490 });
  for (const admitted of entered) admitted.leave();
  expect(admission.stats()).toMatchObject({ requests: 0, bytes: 0 });
  expect(times(32, () => enter())).not.toContain(false);
});
