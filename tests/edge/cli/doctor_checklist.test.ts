// The checks of the production checklist that `doctor` makes.
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { checklistFindings } from "../../../edge/cli/doctor/checklist.ts";
import type { Finding, Report } from "../../../edge/cli/doctor/findings.ts";
import { setupIn } from "../../../edge/cli/doctor/setup.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Cluster } from "../../harness/cluster.ts";
import { slow } from "../../harness/slow.ts";
import { sharded } from "./sharded.ts";

const warnings = (findings: readonly Finding[]): string[] =>
  findings.filter(({ what, level }) => what === "checklist" && level !== "fine").map(({ text }) => text);

slow.test("a careless setup gets a warning for each mistake, which its remedy ends, and exits with 0", async () => {
  let space = { freeBytes: 1e10, totalBytes: 1e11, isVolatile: true };
  await using cluster = await Cluster.start(withMeta(parseTopology({ nodes: [{ name: "n1" }] })), {
    durability: "async",
    options: () => ({ token: "root-token" }),
    runtime: (own) => ({
      ...own,
      resources: { ...own.resources, openFilesMax: 4_096 },
      openDisk: async (path) => ({ ...await own.openDisk(path), space: () => Promise.resolve(space) }),
    }),
  });
  const doctor = async (token: string = "root-token"): Promise<string[]> => {
    const { code, stdout } = await cluster.carillon(1, ["doctor", "--json"], {
      env: { CARILLON_TOKEN: token },
    });
    expect(code).toBe(0);
    return warnings(JSON.parse(stdout).findings);
  };
  const node = cluster.node(1);
  await node.log("orders").create();
  await cluster.sleep(301_000);
  const before = await doctor();
  // Its own requests are no scrapes.
  expect(await doctor()).toEqual(before);

  space = { ...space, freeBytes: 3e10, isVolatile: false };
  await node.log("orders").append("a");
  await node.log("orders").trim(1);
  await node.admin.createToken("ada", { grants: [{ kind: "cluster", rights: ["admin"] }] });
  const { token } = await node.admin.createToken("shop", {
    grants: [{ kind: "keys", prefix: "shop/", rights: ["read"] }, { kind: "cluster", rights: ["observe"] }],
  });
  await (await fetch(`${cluster.url(1)}/metrics`, { headers: { authorization: `Bearer ${token}` } })).text();
  await cluster.sleep(11_000);
  const after = await doctor();
  expect(before.filter((text) => !after.includes(text))).toEqual([
    "the data directory is in memory, or is deleted with its container, at n1",
    "less than 20 % of the disk is free at n1",
    "nothing has scraped /metrics for 5 minutes at n1",
    "applications and operators have no tokens of their own",
    "neither a retention nor a trim bounds 1 log: orders",
  ]);
  expect(after).toEqual([
    "the cluster has one node, so it survives no failure",
    "writes are acknowledged without a sync at n1",
    "the open-file limit is below 65536 at n1",
    "no backups are scheduled at n1",
    "the history is bounded only by its size, so it may be too short to undo a mistake, at n1",
  ]);
  expect(await doctor(token!)).toEqual([
    ...after,
    "tokens and logs are unchecked: that needs the right admin",
  ]);
});

test("undeclared hosts, shards without `together`, even quorums and plain backups are reported", () => {
  const reports = (encrypted: number) =>
    ["a", "a", "b"].map((machine, at) => ({
      name: `fra-${at + 1}`,
      trouble: null,
      durability: "sync",
      backups: {},
      setup: setupIn(
        `carillon_machine_info{machine="${machine}",deployment=""} 1\ncarillon_backup_encrypted ${encrypted}\n`,
      ),
    } as Report));
  const careless = sharded({ fra: 6 });
  const even = { ...careless.groups[0]!, name: "own", acceptors: [..."abcd"], q1: 3, q2: 3 };
  expect(warnings(checklistFindings(reports(0), { ...careless, groups: [even] }))).toEqual([
    "group own has 4 acceptors, which survive no more failures than 3",
    "fra-1, fra-2 run on one machine, but count as several hosts",
    'region fra has shards but no "together", so related keys may be divided between shards',
    "backups are not encrypted at fra-1, fra-2, fra-3",
  ]);
  const careful = sharded({ fra: 6 }, { together: ["fra/*/"] });
  const nodes = careful.nodes.map((node, at) => ({ ...node, host: "aabbcc"[at]! }));
  expect(warnings(checklistFindings(reports(1), { ...careful, nodes }))).toEqual([]);
});
