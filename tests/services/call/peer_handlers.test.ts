/** A node registers handlers for peer calls, and asks several nodes at once. */
import { expect, test } from "bun:test";
import { CarillonError } from "../../../core/errors.ts";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { askNodes } from "../../../services/call/peers/ask_nodes.ts";
import { handledCall } from "../../../services/call/peers/operations.ts";
import { Cluster } from "../../harness/cluster.ts";

const greetCall = handledCall<string, string>("test.greet", "no handler");
const asking = { what: () => "greet", options: { timeoutMs: 500 } };

async function threeNodes(): Promise<Cluster> {
  const nodes = [{ name: "n1" }, { name: "n2" }, { name: "n3" }];
  const cluster = await Cluster.start(withMeta(parseTopology({ nodes })));
  await cluster.settled();
  return cluster;
}

test("each node replies with its own handler, or with the default until it has one", async () => {
  await using cluster = await threeNodes();
  const { peers } = cluster.at(1).context;
  for (const node of [1, 2]) {
    cluster.at(node).context.peers.handle(greetCall, (text) => `${text} from ${node}`);
  }
  expect(await askNodes(peers, greetCall, [3, 2, 1], "hello", asking))
    .toEqual(["no handler", "hello from 2", "hello from 1"]);
});

test("a node that fails or is too slow does not hide the other replies, but a local bug is thrown", async () => {
  await using cluster = await threeNodes();
  const { peers } = cluster.at(1).context;
  cluster.at(2).context.peers.handle(
    greetCall,
    () => Promise.reject(new CarillonError("joining", "Cannot greet")),
  );
  cluster.at(3).context.peers.handle(greetCall, () => new Promise(() => {}));
  expect(await askNodes(peers, greetCall, [1, 2, 3], "", asking)).toEqual(["no handler", null, null]);
  const onFailure = (error: unknown, node: number) => `${(error as CarillonError).code} at ${node}`;
  expect(await askNodes(peers, greetCall, [2, 3], "", { ...asking, onFailure }))
    .toEqual(["joining at 2", "timeout at 3"]);
  peers.handle(greetCall, () => Promise.reject(new TypeError("a bug")));
  await expect(askNodes(peers, greetCall, [1], "", asking)).rejects.toThrow("a bug");
});
