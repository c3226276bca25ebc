/** /v1/cluster, /v1/nodes, /v1/groups and /v1/links: what this node knows about the cluster. */
import type { Service } from "../../../access/service.ts";
import { rangesMaxHeader } from "../../../cluster/document/range_lists.ts";
import { abridged } from "../abridged.ts";
import { guarded } from "../api/failures.ts";
import { rangesHeader } from "../api/parameters.ts";
import type { SchemaName } from "../api/schemas.ts";
import { route, type RouteCall, type Routes } from "../route.ts";

export const statusRoutes: Routes = {
  ...status("/v1/cluster", (service) => service.status(), {
    id: "getCluster",
    summary: "Get this node's view of the cluster",
    answer: ["Cluster", "Nodes, groups, and the state of this node."],
  }),
  ...status("/v1/nodes", (service) => service.status().then(({ nodes, position }) => ({ nodes, position })), {
    id: "listNodes",
    summary: "List the nodes",
    answer: ["Nodes", "Nodes."],
  }),
  ...status(
    "/v1/groups",
    (service) => service.status().then(({ groups, position }) => ({ groups, position })),
    {
      id: "listGroups",
      summary: "List the groups",
      answer: ["Groups", "Groups."],
    },
  ),
  ...status("/v1/links", ({ admin }) => admin.links(), {
    id: "listLinks",
    summary: "List this node's links to its peers",
    answer: [
      "Links",
      "The link to each other node. The node first measures the round trip to each region for which it knows none.",
    ],
  }),
};

interface About {
  readonly id: string;
  readonly summary: string;
  readonly answer: readonly [schema: SchemaName, description: string];
}

function status(path: string, read: (service: Service) => Promise<object>, about: About): Routes {
  const { id, summary, answer: [schema, description] } = about;
  const declared = route({
    id,
    summary,
    answers: { 200: { description, body: { json: schema, cbor: schema } } },
    headers: schema === "Cluster" || schema === "Groups" ? rangesHeader : {},
    errors: guarded,
    curl: `curl localhost:4100${path}`,
    exempt: true,
    serve: async (call: RouteCall<{ readonly [rangesMaxHeader]?: number }>) =>
      call.answer(abridged(await read(call.service), call.given[rangesMaxHeader])),
  });
  return { [`GET ${path}`]: declared };
}
