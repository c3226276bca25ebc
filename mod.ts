/**
 * Carillon: ordered, replicated data at the edge. A strongly consistent key-value store, distributed logs and
 * atomic multicast, in this process or over HTTP, with the same interface.
 *
 * ```ts
 * import { open } from "@carillon/carillon";
 *
 * // Starts a node in this process. To use a running one instead: await open("http://localhost:4100")
 * const carillon = await open({ data: "./data" });
 * const put = await carillon.kv.put("user/ada", { json: { name: "Ada" } }, { ifVersion: null });
 * if (!put.ok) console.log("exists at", put.current?.version);
 *
 * const audit = carillon.log("audit");
 * await audit.create();
 * await audit.append("ada was here");
 * for await (const record of audit.tail({ from: 0 })) {
 *   console.log(record.offset, record.text());
 *   break;
 * }
 * await carillon.close();
 * ```
 *
 * Expected outcomes, such as a lost compare-and-set, are values. Everything else throws a {@link
 * CarillonError} with a `code` to branch on and an `outcome` that says whether a write may have been applied.
 *
 * @module
 */

// All of the client's exports. `open` is replaced by one that can also start a node.
export * from "./client.ts";
export { type LocalCarillon, type NodeOptions, open, type PublicKeys } from "./edge/open.ts";
export { newJoinToken, newNodeKey } from "./edge/node_keys.ts";
export type { Durability } from "./core/node.ts";
export type { Shape, TopologyInput } from "./core/topology.ts";
export type { ClusterInput, GlobalInput, RegionInput } from "./edge/cluster/regions/input.ts";
export type { Happening, NodeEvent } from "./edge/health/event.ts";
