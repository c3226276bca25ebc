/** /v1/cluster, /v1/nodes, /v1/groups and /v1/links: what this node knows about the cluster. */
import type { Service } from "../../../security/access/service.ts";
import type { ServerContext } from "../context.ts";
import { accepted, envelope } from "../negotiate.ts";

export function addClusterRoutes(server: ServerContext): void {
  const add = (path: string, read: (service: Service) => Promise<object>): void =>
    server.add("GET", path, async ({ request, service }) => {
      const format = accepted(request.headers.get("accept"), ["json", "cbor"]);
      return envelope(format, 200, { ...await read(service) });
    }, { exempt: true });
  add("/v1/cluster", (service) => service.status());
  add("/v1/nodes", (service) => service.status().then(({ nodes, position }) => ({ nodes, position })));
  add("/v1/groups", (service) => service.status().then(({ groups, position }) => ({ groups, position })));
  add("/v1/links", ({ admin }) => admin.links());
}
