/** The tables of the cluster view. */
import { expect, test } from "bun:test";
import { ClusterControl, type ControlOptions } from "../../edge/cluster/control.ts";
import { listingsOf } from "../../edge/console/cluster/listings.tsx";
import type { ClusterStatus } from "../../services/api.ts";
import { founded } from "../edge/cluster/regional.ts";

test("global data has a row, but does not count as a region; times are marked as estimates", () => {
  const counts = { fra: 1, iad: 1, sin: 1 };
  const regions = Object.keys(counts).map((name) => ({ name }));
  const topology = founded(counts, { regions, global: { prefixes: ["flags/"] } });
  const options = { configStore: null, topology, keys: () => ({}) } as unknown as ControlOptions;
  const status = { groups: [], nodes: [] } as unknown as ClusterStatus;
  const { rows, count, note } = listingsOf(new ClusterControl(options).config(), status)[0]!;
  expect([rows.map(({ id }) => id), count]).toEqual([["fra", "iad", "sin", "+global"], 3]);
  expect(note).toContain("estimates");
});
