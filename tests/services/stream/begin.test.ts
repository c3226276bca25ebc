/** A stream from now has exactly the events after the position that it reports. */
import { afterEach, expect, test } from "bun:test";
import type { Version } from "../../../services/api.ts";
import type { Services } from "../../../services/services.ts";
import type { MergedOptions } from "../../../services/stream/merged.ts";
import { PeerNetwork } from "../../harness/peer_network.ts";
import { settled } from "../../harness/sequencer.ts";
import { closedAfterEach, type ServicesCluster } from "../../harness/services_cluster.ts";

const start = closedAfterEach(afterEach);

type Events = AsyncIterable<{ readonly kind: string; readonly position?: Version }>;
type Open = (node: Services, options: MergedOptions) => Events;

const streams: readonly (readonly [string, Open])[] = [
  ["deliveries of one group", (node, options) => node.deliveries(["eu"], options)],
  ["deliveries of two groups", (node, options) => node.deliveries(["eu", "us"], options)],
  ["commands", (node, options) => node.commands(["eu", "us"], options)],
];

/** n1 and n2 have both groups, and n3 reads them from n1. */
function cluster(): ServicesCluster {
  const replicas = { acceptors: ["n1"], learners: ["n1", "n2"] };
  const groups = [
    { name: "eu", ...replicas, keys: [{ to: "m" }] },
    { name: "us", ...replicas, keys: [{ from: "m" }] },
  ];
  return start({ nodes: 3, topology: { groups }, peers: new PeerNetwork() });
}

async function positionsUpTo(last: Version, events: Events): Promise<readonly Version[]> {
  const positions: Version[] = [];
  for await (const { kind, position } of events) {
    if (kind === "caught-up") continue;
    positions.push(position!);
    if (position === last) break;
  }
  return positions;
}

for (const [name, open] of streams) {
  test.each([1, 3])(
    `${name} at n%d begin at the reported position, although a replica is behind`,
    async (id) => {
      const { services, orderers, sequencer } = cluster();
      const [node, other] = [services[id - 1]!, services[1]!];
      const send = async (text: string): Promise<Version> => {
        sequencer.pass(5_000);
        return (await other.multicast(["eu"], text)).position;
      };
      await send("applied");
      await settled();
      orderers[0]!.pause();
      await send("in flight");
      const begun: Version[] = [];
      // The second shares the source of the first.
      const both = [0, 1].map(() => open(node, { onBegin: (position) => begun.push(position) }));
      await settled();
      orderers[0]!.resume();
      await settled();
      const last = await send("last");
      for (const events of both) expect(await positionsUpTo(last, events)).toEqual([last]);
      expect(begun).toHaveLength(2);
      for (const after of begun) expect(await positionsUpTo(last, open(node, { after }))).toEqual([last]);
    },
  );
}

test("a message that is delivered in the tick that opens the stream is after the reported position", async () => {
  const { services: [a, b], orderers } = cluster();
  orderers[0]!.pause();
  await b!.multicast(["eu"], "in flight");
  let after: Version | undefined;
  const events = a!.deliveries(["eu"], { onBegin: (position) => after = position });
  const { position } = await b!.multicast(["eu"], "first");
  orderers[0]!.resume();
  expect(await positionsUpTo(position, events)).toEqual([position]);
  expect(after! < position).toBe(true);
  expect(await positionsUpTo(position, a!.deliveries(["eu"], { after: after! }))).toEqual([position]);
});

test("a stream that is stopped immediately still reports a position from which nothing is missed", async () => {
  const { services: [a] } = cluster();
  await a!.multicast(["eu"], "before");
  let after: Version | undefined;
  await a!.deliveries(["eu"], { onBegin: (position) => after = position })[Symbol.asyncIterator]().return!();
  const { position } = await a!.multicast(["eu"], "later");
  expect(await positionsUpTo(position, a!.deliveries(["eu"], { after: after! }))).toEqual([position]);
});

test("sampled commands resume with the first command of the period in which they began", async () => {
  const { services: [a], sequencer } = cluster();
  await a!.multicast(["eu"], "an earlier period");
  sequencer.pass(5_000_000);
  await a!.multicast(["us"], "another group");
  let after: Version | undefined;
  const events = a!.commands(["eu"], { everyMs: 1_000, onBegin: (position) => after = position });
  await settled();
  const { position } = await a!.multicast(["eu"], "sampled");
  sequencer.pass(5_000_000);
  const { position: last } = await a!.multicast(["eu"], "last");
  expect(await positionsUpTo(last, events)).toEqual([position, last]);
  expect(await positionsUpTo(last, a!.commands(["eu"], { everyMs: 1_000, after: after! }))).toEqual([
    position,
    last,
  ]);
});
