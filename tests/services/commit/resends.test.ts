/**
 * Each group judges a resend by its own idempotency records and horizon, which moves and evictions change in one group alone.
 * All groups must still end a multi-group transaction alike.
 */
import { expect } from "bun:test";
import { sendBy } from "../../../edge/requests/send.ts";
import { type Carillon, open } from "../../../mod.ts";
import { partitionsOf } from "../../../services/call/partitions.ts";
import type { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";
import { until } from "../../harness/until.ts";
import { withoutVotes } from "../../harness/unvoted.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";
import { started } from "../revert/kit.ts";

onVirtualTime();

const idempotencyKeys = 4;
/** The transaction increments `a` in the first group and `z` in the last. */
const groups = [
  { name: "first", keys: [{ to: "h" }] },
  { name: "middle", keys: [{ from: "h", to: "s" }] },
  { name: "last", keys: [{ from: "s" }] },
];

type Step = (cluster: Cluster) => Promise<void>;

let others = 0;

/** Evicts all records from the group of this key. */
function evict(key: string): Step {
  return async (cluster) => {
    for (let n = 0; n <= idempotencyKeys; n++) {
      await cluster.node("n1").kv.put(key, "", { idempotencyKey: `${others++}` });
    }
  };
}

function move(prefix: string, group: string): Step {
  return async (cluster) => {
    await cluster.node("n1").admin.moveKeys(group, { prefix });
    const target = groups.findIndex(({ name }) => name === group) + 1;
    await until(
      "the keys have moved",
      () =>
        cluster.names.every((node) =>
          partitionsOf(cluster.at(node).context.orderer.topology).groupOf(prefix) === target &&
          cluster.control(node).config().pending.length === 0
        ),
    );
  };
}

/** What happens between the first attempt and the resend. */
type Story = readonly [name: string, steps: readonly Step[]];

/** The target of a move inherits the source's loss of records, so it refuses a resend unless it has its record. */
const arrivals: readonly Story[] = [
  ["other keys arrive in the first group", [evict("m"), move("n", "first")]],
  ["other keys arrive in the last group", [evict("m"), move("n", "last")]],
];

/** Only one of the two groups has the record afterwards, and the other refuses. */
const evictions: readonly Story[] = [
  ["the first group evicts its records", [evict("b")]],
  ["the last group evicts its records", [evict("y")]],
  ["the first key moves without its record", [evict("b"), move("a", "middle")]],
  ["the last key moves without its record", [evict("y"), move("z", "middle")]],
  ["the only record moves away", [evict("b"), move("z", "middle")]],
];

const moves: readonly Story[] = [
  ["the first key moves", [move("a", "middle")]],
  ["the last key moves", [move("z", "middle")]],
  ["the keys change places", [move("a", "last"), move("z", "first")]],
];

/** `n3` has no replicas, so it uses delegates. */
function start(): Promise<Cluster> {
  const placed = groups.map((group) => ({ ...group, acceptors: ["n1"], learners: ["n1", "n2"] }));
  return started(3, { serviceLimits: { idempotencyKeys } }, { groups: placed });
}

interface Ending {
  /** What the caller is told. */
  readonly outcome: string;
  /** The values of both keys, at each node with replicas. */
  readonly values: readonly string[];
}

async function commit(cluster: Cluster, client: Pick<Carillon, "txn">): Promise<Ending> {
  const outcome = await client.txn().increment("a", 1).increment("z", 1)
    .commit({ idempotencyKey: "once", timeoutMs: 30_000 }).then(() => "applied", ({ outcome }) => outcome);
  const values = ["n1", "n2"].map(async (node) =>
    (await cluster.node(node).kv.getMany(["a", "z"])).map((entry) => entry?.text() ?? "0").join()
  );
  return { outcome, values: await Promise.all(values) };
}

/** The first attempt goes to `n1`, and the client's resend to the node `at`. */
async function resend(steps: readonly Step[], lost: "request" | "response", at: string): Promise<Ending> {
  await using cluster = await start();
  let isLost = false;
  const send = sendBy(async (url, outgoing) => {
    const request = (node: string): Promise<Response> =>
      fetch(String(url).replace(cluster.url("n1"), cluster.url(node)), outgoing as RequestInit);
    if (isLost || !("idempotency-key" in outgoing.headers)) return await request(isLost ? at : "n1");
    isLost = true;
    if (lost === "response") await (await request("n1")).bytes();
    for (const step of steps) await step(cluster);
    throw new Error(`The ${lost} was lost`);
  });
  await using client = await open(cluster.url("n1"), { send, batch: false });
  // The position of this response dates the first attempt. Without one, every group would refuse the resend.
  await client.kv.put("n", "");
  return await commit(cluster, client);
}

const [neither, both] = [["0,0", "0,0"], ["1,1", "1,1"]];

for (const at of ["n1", "n3"]) {
  slow.test.each([...arrivals, ...evictions])(
    `no group applies a resend at ${at} that one refuses, after %s`,
    async (_, steps) => {
      expect(await resend(steps, "request", at)).toEqual({ outcome: "unknown", values: neither });
    },
  );

  slow.test.each([...moves])(`both groups apply a resend at ${at} after %s`, async (_, steps) => {
    expect(await resend(steps, "request", at)).toEqual({ outcome: "applied", values: both });
  });

  slow.test.each([...arrivals, ...moves])(
    `both groups replay a resend at ${at} after %s`,
    async (_, steps) => {
      expect(await resend(steps, "response", at)).toEqual({ outcome: "applied", values: both });
    },
  );

  slow.test.each([...evictions])(`no group applies a resend at ${at} again after %s`, async (_, steps) => {
    expect(await resend(steps, "response", at)).toEqual({ outcome: "unknown", values: both });
  });
}

slow.test.each([...evictions])("no group applies an unmarked retry again after %s", async (_, steps) => {
  await using cluster = await start();
  await commit(cluster, cluster.node("n1"));
  for (const step of steps) await step(cluster);
  expect((await commit(cluster, cluster.node("n3"))).values).toEqual(both);
});

slow.test("the first group aborts a voted resend that the last refuses after a move", async () => {
  expect(await resend(arrivals[1]![1], "request", "n2")).toEqual({ outcome: "unknown", values: neither });
});

slow.test("no group applies an unvoted resend that one refuses", async () => {
  using _ = withoutVotes();
  for (const [story, steps] of [...arrivals, ...evictions.slice(0, 2)]) {
    expect(await resend(steps, "request", "n1"), story).toEqual({ outcome: "unknown", values: neither });
  }
});
