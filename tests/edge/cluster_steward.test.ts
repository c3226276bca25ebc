/** A node follows what its cluster says of itself. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../core/topology.ts";
import { documentKey, foundDocument, withMeta } from "../../edge/cluster/document.ts";
import { Steward } from "../../edge/cluster/steward.ts";
import { open } from "../../mod.ts";
import { until } from "../harness/operator.ts";

test("a change that could not be written down is adopted again, and the operator is told once", async () => {
  await using node = await open({ http: false });
  const topology = withMeta(parseTopology({ nodes: [{ name: "n1" }] }));
  await node.kv.put(documentKey, { json: { ...foundDocument(topology, {}), version: 1 } });
  const said: string[] = [];
  let tries = 0;
  const steward = new Steward({
    kv: node.kv,
    topology,
    saved: null,
    keys: () => ({}),
    view: () => expect.unreachable(),
    adopt: () => ++tries < 3 ? Promise.reject(new Error("no space left")) : Promise.resolve(),
    after: (_, callback) => {
      const timer = setTimeout(callback);
      return () => clearTimeout(timer);
    },
    log: (sentence) => said.push(sentence),
  });
  steward.start();
  await until("it is adopted", () => tries === 3, 5_000);
  steward.close();
  expect(said).toEqual([expect.stringContaining("no space left")]);
});
