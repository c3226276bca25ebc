/** What `doctor` and `regions ls` make of layouts, and of where writes enter. */
import { expect, test } from "bun:test";
import type { ClusterConfig, WriteReport } from "../../../edge/admin/api.ts";
import { byPrefix } from "../../../edge/admin/usage.ts";
import { warnOfPolicies } from "../../../edge/cli/cluster/cluster.ts";
import type { Call } from "../../../edge/cli/command.ts";
import type { Finding } from "../../../edge/cli/doctor/findings.ts";
import { regionFindings } from "../../../edge/cli/doctor/regions.ts";
import { sampledTimes, writerFindings } from "../../../edge/cli/doctor/writers.ts";
import { announce, removeNode } from "../../../edge/cluster/changes/membership.ts";
import { ClusterControl, type ControlOptions } from "../../../edge/cluster/control.ts";
import type { ClusterDocument } from "../../../edge/cluster/document/document.ts";
import type { ClusterStatus } from "../../../services/api.ts";
import { founded } from "../cluster/regional.ts";

const three = { fra: 3, iad: 3, sin: 3 };
const regions = Object.keys(three).map((name) => ({ name }));
const regional = founded(three, { regions });

const controlOf = (topology: ClusterDocument): ClusterControl =>
  new ClusterControl(
    {
      configStore: null,
      topology,
      keys: () => ({}),
      view: () => ({ groups: [], peers: [] }),
    } as unknown as ControlOptions,
  );
const configOf = (document: ClusterDocument): ClusterConfig => controlOf(document).config();
const lines = (findings: readonly Finding[]): string[] =>
  findings.map(({ what, text, remedy }) => `${what} ${text} → ${remedy}`);
const examine = (document: ClusterDocument, groups: readonly object[] = []): string[] =>
  lines(regionFindings(configOf(document), { groups } as ClusterStatus));

/** What a node reports after these numbers of writes to keys with these prefixes. */
function reportOf(
  document: ClusterDocument,
  node: string,
  writes: Readonly<Record<string, number>>,
): WriteReport {
  const samples = Object.entries(writes).flatMap(([prefix, count]) =>
    Array.from({ length: count }, (_, index) => ({ kind: "write", key: prefix + index, count: 1 } as const))
  );
  return { node, prefixes: byPrefix(samples, controlOf(document).groupsOfKeys()) };
}

const written = (document: ClusterDocument, byNode: Record<string, Record<string, number>>): string[] =>
  lines(
    writerFindings(
      configOf(document),
      Object.entries(byNode).map(([node, writes]) => reportOf(document, node, writes)),
    ),
  );

test("each region reports what a write costs, what it survives, and where its data is", () => {
  const document = founded(three, {
    regions: [{ name: "fra", survive: "region" }, { name: "iad", replicas: ["sin"] }],
  });
  expect(configOf(document).regions).toMatchObject([
    {
      write: { region: "iad", roundTripMs: 95 },
      survives: { nodes: 2, region: true },
      storedIn: ["fra", "iad", "sin"],
    },
    {
      write: { region: "iad", roundTripMs: 0 },
      survives: { nodes: 1, region: false },
      storedIn: ["iad", "sin"],
    },
    { name: "sin", policy: null, groups: [], write: null, survives: null },
  ]);
});

test("layouts that defeat their purpose get a warning, and others none", () => {
  expect(examine(regional)).toEqual(["regions all 3 are placed as the policy says → null"]);
  expect([examine(founded({ fra: 1, iad: 1, sin: 1 })), examine(founded({ fra: 7 }))]).toEqual([[], []]);
  expect(examine(founded(three))).toEqual([
    "group main has 9 acceptors across regions: every write waits for iad (about 95 ms), and 5 would survive a region as well → " +
    "give each region a group of its own, starting with: carillon regions add fra --group main --survive region",
  ]);
  expect(examine(founded({ fra: 3, iad: 3 }))[0]).toContain(
    "and yet it would not survive the loss of every region",
  );
  expect(examine(founded(three, { regions: regions.slice(0, 2) }))).toEqual([
    "region sin has nodes but no group, so all of its writes travel to other regions → carillon regions add sin",
  ]);
  expect(examine(regional, [{ name: "sin", coordinator: "fra-1" }])[0]).toContain(
    "its writes travel to fra first",
  );
});

test("so do policies that cannot hold any more", () => {
  const spread = founded({ fra: 3, iad: 1, sin: 1 }, { regions: [{ name: "fra", survive: "region" }] });
  expect(examine(announce(5, { region: "iad" })(spread))[0]).toEndWith(
    "that needs acceptors in 3 regions. It keeps copies in fra, iad, from which carillon recover can continue → add nodes in another region, or accept it: carillon regions set fra --survive node",
  );
  expect(examine(removeNode("sin-1")(regional))[0]).toContain("that needs 3 acceptors in sin");
});

test("keys that another region writes are named, with the command that moves them", () => {
  const move = (region: string, prefix: string) =>
    expect.stringMatching(`from ${region}, .* → carillon keys move ${region} --prefix ${prefix}$`);
  expect(written(regional, {
    "fra-1": { "fra/a/": 500, "tenant/1/": 300, "shared/": 300 },
    "sin-1": { "sin/": 500, "tenant/42/orders/": 900, "shared/": 300, "rare/": 20 },
    "sin-2": { "tenant/42/": 900 },
    "iad-1": { "it's:": 400 },
  })).toEqual([
    move("sin", "tenant/42/"),
    expect.stringContaining(String.raw`keys move iad --prefix 'it'\''s:'`),
  ]);
  const users = Object.fromEntries(Array.from({ length: 50 }, (_, index) => [`user/${index}/`, 10]));
  expect(written(regional, { "iad-1": users })).toEqual([move("iad", "user/")]);
  expect(written(founded(three, { regions: regions.slice(0, 1) }), { "sin-1": { "a/": 300 } })[0])
    .toEndWith("carillon regions add sin --prefix a/");
});

test("writes are not compared while a node of another region lacks its sample", () => {
  const document = founded({ fra: 1, iad: 1, sin: 1 });
  const sin = reportOf(document, "sin-1", { "": 300 });
  const fra = reportOf(document, "fra-1", {});
  const findings = (upMs: number, writes: WriteReport | null): number =>
    writerFindings(
      configOf(document),
      [sin],
      sampledTimes([
        { name: "sin-1", status: { upMs: 86_400_000 } as ClusterStatus, writes: sin },
        { name: "fra-1", status: { upMs } as ClusterStatus, writes },
      ]),
    ).length;
  expect([findings(30_000, fra), findings(600_000, null), findings(600_000, fra)]).toEqual([0, 0, 1]);
});

test("a group whose writers are at another of its acceptors should be coordinated there", () => {
  expect(written(founded({ fra: 1, iad: 1, sin: 1 }), { "sin-1": { "": 300 } })).toEqual([
    "group main is coordinated in fra, but 100 % of its writes come from sin → carillon groups set main --acceptors sin-1,fra-1,iad-1",
  ]);
});

test("a command warns of the policies that it breaks, and of no others", async () => {
  const before = founded({ fra: 1, iad: 1, sin: 1 }, {
    regions: [{ name: "fra", survive: "region" }, { name: "iad" }],
  });
  const notes: string[] = [];
  const call = { output: { paint: () => "!", note: (text: string) => notes.push(text) } } as unknown as Call;
  await warnOfPolicies(call, configOf(removeNode("sin-1")(before)), configOf(before));
  expect(notes).toEqual([expect.stringMatching(/^! region fra .* but would not: .* copies in fra, iad,/)]);
});
