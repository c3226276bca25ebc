/**
 * The HTTP API of a node, or of a cluster that is reached over HTTP, as a part of another server.
 *
 * ```ts
 * import { open } from "@carillon/carillon";
 * import { honoApp } from "@carillon/carillon/server";
 * import { Hono } from "hono";
 *
 * const carillon = await open({ data: "./data", token: process.env.CARILLON_TOKEN! });
 *
 * const app = new Hono();
 * app.route("/carillon", honoApp(carillon)); // GET /carillon/v1/kv/hello
 * export default app;
 * ```
 *
 * `fetchHandler` and `nodeHandler` do the same for other servers.
 *
 * A request has only the rights of its own token, unless the option `authorize` admits it. A node without tokens serves
 * only admitted requests.
 *
 * @module
 */
export {
  type Api,
  fetchHandler,
  honoApp,
  type MountOptions,
  nodeHandler,
  type NodeRequest,
  type NodeResponse,
} from "./edge/mount.ts";
