/** The tables of the cluster view. */
import { expect, test } from "bun:test";
import { ClusterControl, type ControlOptions } from "../../edge/cluster/control.ts";
import { type Listing, listingsOf } from "../../edge/console/cluster/listings.tsx";
import type { ClusterStatus } from "../../services/api.ts";
import { sharded } from "../edge/cli/sharded.ts";
import { founded } from "../edge/cluster/regional.ts";
import { abridged } from "../../edge/protocols/http/abridged.ts";
import { tenant, withTenants } from "../edge/cluster/tenants.ts";

test("global data has a row, but does not count as a region; times are marked as estimates", () => {
  const counts = { fra: 1, iad: 1, sin: 1 };
  const regions = Object.keys(counts).map((name) => ({ name }));
  const topology = founded(counts, { regions, global: { prefixes: ["flags/"] } });
  const options = {
    configStore: null,
    topology,
    keys: () => ({}),
    view: () => ({ groups: [], peers: [] }),
  } as unknown as ControlOptions;
  const status = { groups: [], nodes: [] } as unknown as ClusterStatus;
  const { rows, count, note } = listingsOf(new ClusterControl(options).config(), status, {
    owners: [],
    filter: "",
  })[0]!;
  expect([rows.map(({ id }) => id), count]).toEqual([["fra", "iad", "sin", "+global"], 3]);
  expect(note).toContain("estimates");
});

test("a region with shards has a table of them and its spares", () => {
  const status = { groups: [], nodes: [{ name: "fra-7", connected: true }] } as unknown as ClusterStatus;
  const shards = [{ group: "fra.2", pressure: 0.5, cpu: 0.5, index: 0.1, disk: 0.02 }];
  const [, { rows, count, note }, members] = listingsOf(sharded({ fra: 8 }), status, {
    owners: [],
    filter: "",
  }, [
    { region: "fra", state: "balanced", description: "", shards },
  ]) as [Listing, Listing, Listing];
  expect([count, rows.map(({ words }) => words.join(" "))]).toEqual([2, [
    "fra fra fra-1 fra-2 fra-3",
    "fra.2 fra fra-4 fra-5 fra-6",
    "spares fra fra-7",
    "none (unreachable) fra fra-8",
  ]]);
  expect(rows[1]!.cells.slice(3)).toEqual(["50 %", "10 %", "2 %"]);
  expect(members.rows.slice(6).map(({ cells }) => cells[2])).toEqual([
    "member, spare",
    "member, unreachable",
  ]);
  expect(note).toEndWith("the balancer of fra: carillon regions set REGION --balance off");
});

test("the table of shards does not offer --balance off while one is being emptied", () => {
  const config = sharded({ fra: 6 });
  const regions = config.regions!.map((one) => ({ ...one, policy: { ...one.policy!, emptying: "fra.2" } }));
  const status = { groups: [], nodes: [] } as unknown as ClusterStatus;
  expect(listingsOf({ ...config, regions }, status, { owners: [], filter: "" })[1]!.note)
    .toBe("Each share is that of the shard's busiest node.");
});

test("of many key ranges, the table has the first that match its filter", () => {
  const options = {
    configStore: null,
    topology: withTenants(1_000),
    keys: () => ({}),
    view: () => ({ groups: [], peers: [] }),
  } as unknown as ControlOptions;
  const config = new ClusterControl(options).config();
  const status = { groups: [], nodes: [] } as unknown as ClusterStatus;
  const table = (filter: string) =>
    listingsOf(abridged(config, 5) as typeof config, status, { owners: config.groups, filter }).at(-1)!;
  expect([table("").rows.length, table("").count]).toEqual([200, 2_001]);
  expect(table("").note).toContain("The first 200 of 2001");
  expect(table(`${tenant(900)}key`).rows.map(({ id }) => id)).toEqual([tenant(900)]);
});
