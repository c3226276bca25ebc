/** `Carillon-Cluster`, by which a client tells clusters apart. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { Cluster } from "../../harness/cluster.ts";
import { onVirtualTime } from "../../harness/virtual_time.ts";

onVirtualTime();

test("all nodes report one hash, which changes with the members and with nothing else", async () => {
  const nodes = ["n1", "n2", "n3", "n4"].map((name) => ({ name }));
  await using cluster = await Cluster.start(withMeta(parseTopology({ nodes })));
  await cluster.settled();
  const hashesAfter = async (command: string): Promise<unknown[]> => {
    const { code, stderr } = await cluster.carillon("n1", command.split(" "));
    expect(code, stderr).toBe(0);
    await cluster.sleep(2_000);
    const responses = await Promise.all(
      ["n1", "n2", "n3"].map((node) => fetch(`${cluster.url(node)}/readyz`)),
    );
    return [...new Set(responses.map(({ headers }) => headers.get("carillon-cluster")))];
  };
  const isOneHash = [expect.stringMatching(/^[0-9a-f]{16}$/)];
  const first = await hashesAfter("nodes ls");
  expect(first).toEqual(isOneHash);
  expect(await hashesAfter("groups add other --acceptors n1")).toEqual(first);
  const smaller = await hashesAfter("nodes remove n4");
  expect(smaller).toEqual(isOneHash);
  expect(smaller).not.toEqual(first);
});
