/** A region that is spelled in two ways is two regions. */
import { expect, test } from "bun:test";
import { loadConfig } from "../../../edge/config.ts";

function warningsOf(regions: readonly string[], rest = ""): readonly string[] {
  const nodes = regions.map((region, n) =>
    `[[nodes]]\nname = "n${n}"\nregion = "${region}"\nlink = "127.0.0.1:${4101 + n}"\n`
  );
  const file = { path: "f", text: nodes.join("") + rest };
  return loadConfig({ file, environment: {}, flags: new Map(), hostName: "n0", readSecret: String }).warnings;
}

test("a node whose region differs from another only in case or punctuation gets a warning with the remedy", () => {
  expect(warningsOf(["FRA", "fra", "fra"], "[regions.fra]")).toEqual([
    'node "n0" has region = "FRA", so it is not in region "fra"; if it belongs there, write region = "fra"',
  ]);
  expect(warningsOf(["eu-west", "eu-west", "eu_west"])).toEqual([
    expect.stringContaining('write region = "eu-west"'),
  ]);
  expect(warningsOf(["fra", "fra", "fra2"], "[regions.fra]")).toEqual([]);
});
