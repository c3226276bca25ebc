/** `place`, `locate` and an operator's moves in a region with shards. */
import { expect, test } from "bun:test";
import type { RegionalTopology } from "../../../edge/cluster/document/policy.ts";
import { withPolicyReplaced } from "../../../edge/cluster/document/policy.ts";
import { planPlacement } from "../../../edge/cluster/changes/prefix_homes.ts";
import type { ClusterDocument } from "../../../edge/cluster/document/document.ts";
import { slow } from "../../harness/slow.ts";
import { Balanced, tenant } from "./balanced.ts";

async function start(): Promise<Balanced> {
  const region = await Balanced.start({ fra: 6, iad: 1 }, {
    balance: { quickPollMs: 250, pollMs: 250, windowMs: 500 },
  });
  await region.write(20, 2);
  await region.set({ shards: 2, together: ["iad/*/"] });
  await region.filled(2);
  return region;
}

const pinsOf = ({ topology }: Balanced) => (topology as RegionalTopology).regions![0]!.pinned;
const homeOf = async ({ node }: Balanced, log: string) =>
  (await node.logs()).find(({ name }) => name === log)!.group;

slow.test("place leaves what is in any shard, and spreads new tenants over the open ones", async () => {
  await using region = await start();
  const { node } = region;
  const before = region.moves;
  expect([
    await node.place(tenant(19), "fra"),
    await node.place(tenant(0), "fra.2"),
    await node.place("fra/", "fra"),
  ]).toMatchObject(
    ["fra.2", "fra", "fra"].map((group) => ({ region: "fra", group, from: [], endsHistory: false })),
  );
  expect([region.moves, await node.locate("fra/")]).toMatchObject([before, {
    region: "fra",
    homes: [{ group: "fra" }, { group: "fra.2" }],
    movingTo: null,
  }]);
  await expect(node.place("x/", "nowhere")).rejects.toThrow("the choices are fra, iad.");

  const document = region.topology as ClusterDocument;
  const prefixes = Array.from({ length: 100 }, (_, at) => `iad/${at}/`);
  const groupsIn = (document: ClusterDocument) =>
    prefixes.map((prefix) =>
      planPlacement(document, { prefix, region: "fra", keepHistory: false, homes: [] }).placed.group
    );
  const groups = groupsIn(document);
  expect(Math.abs(groups.filter((group) => group === "fra").length - 50)).toBeLessThan(15);
  const policy = document.regions![0]!;
  expect(new Set(groupsIn(withPolicyReplaced(document, { ...policy, emptying: policy.moreGroups![0]! }))))
    .toEqual(new Set(["fra"]));

  // The parts of a tenant meet in one shard, and a prefix around both shards takes only the rest.
  const prefix = prefixes[groups.indexOf("fra.2")]!;
  const other = prefixes[groups.indexOf("fra")]!;
  for (const part of [`${prefix}a/`, `${prefix}b/`, other]) await node.place(part, "fra");
  await node.place("iad/", "fra");
  expect([`${prefix}a/`, `${prefix}b/`, other].map((key) => region.ownerOf(key))).toEqual([
    "fra.2",
    "fra.2",
    "fra",
  ]);
  expect((await node.locate("iad/")).region).toBe("fra");
});

slow.test("a move to a shard pins its keys until they move to the region, or leave it", async () => {
  await using region = await start();
  const { node, cluster } = region;
  const { admin } = await cluster.client("fra-2");
  const moved = async (group: string, at: number, pin?: boolean) => {
    await admin.moveKeys(group, { prefix: tenant(at) }, { ...pin !== undefined && { pin } });
    await cluster.sleep(100);
    await region.filled(2);
    return [region.ownerOf(tenant(at)), pinsOf(region)?.map(({ from }) => from)];
  };
  expect(await moved("fra.2", 1)).toEqual(["fra.2", [tenant(1)]]);
  expect(await moved("fra.1", 18)).toEqual(["fra", [tenant(1), tenant(18)]]);
  expect(await moved("fra", 1)).toEqual(["fra.2", [tenant(18)]]);
  expect(await moved("fra", 1, false)).toEqual(["fra", [tenant(18)]]);
  await node.place(tenant(18), "iad");
  expect(pinsOf(region)).toBeUndefined();
});

slow.test("cancelling a move to a shard releases its pin", async () => {
  await using region = await start();
  const { node: { admin }, cluster } = region;
  for (const name of cluster.names) cluster.at(name).context.movePacer.admit = () => new Promise(() => {});
  await admin.moveKeys("fra.2", { prefix: tenant(1) });
  await region.until("it is pinned", () => pinsOf(region));
  expect((await region.report()).state).toBe("moving");
  await admin.cancelMoves("fra.2", { prefix: tenant(1) });
  await region.until("it is released", () => !pinsOf(region));
});

slow.test("a log stays in the shard to which an operator has moved it, until it is moved to the region", async () => {
  await using region = await start();
  const { node, cluster } = region;
  const name = `${tenant(1)}events`;
  await node.log(name).create();
  await node.admin.moveLogs("fra.2", { name });
  await cluster.sleep(4_000);
  expect(await homeOf(region, name)).toBe("fra.2");
  await node.admin.moveLogs("fra", { name });
  await region.until("it is back at its keys", async () => await homeOf(region, name) === "fra");
});

slow.test("moving logs without a slash to a shard pins no keys", async () => {
  await using region = await start();
  await region.node.log("frames").create();
  await region.node.admin.moveLogs("fra.2", { prefix: "fra" });
  await region.until("the log has moved", async () => await homeOf(region, "frames") === "fra.2");
  expect(pinsOf(region)).toBeUndefined();
});

test("a spare creates a log without a slash in its own region", async () => {
  await using region = await Balanced.start({ ams: 1, fra: 4 });
  await region.set({ shards: "auto" });
  await region.filled(1);
  const [spare] = (await region.node.admin.config()).regions!.find(({ name }) => name === "fra")!.spareNodes!;
  await region.cluster.node(spare!).log("plain").create();
  expect(await homeOf(region, "plain")).toBe("fra");
});

slow.test("a spare creates a log without a slash in a shard that has a quorum", async () => {
  await using region = await Balanced.start({ ams: 1, fra: 7, iad: 1 }, {
    balance: { quickPollMs: 250, pollMs: 250, windowMs: 500 },
  });
  await region.write(20, 2);
  await region.set({ shards: "auto" });
  await region.filled(2);
  const { regions, groups } = await region.node.admin.config();
  const [spare] = regions!.find(({ name }) => name === "fra")!.spareNodes!;
  region.cluster.kill(...groups.find(({ name }) => name === "fra")!.acceptors.slice(1));
  await region.cluster.sleep(3_000);
  expect(await region.cluster.node(spare!).log("plain").create()).toMatchObject({ group: "fra.2" });
});
