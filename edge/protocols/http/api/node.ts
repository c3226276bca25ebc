/** The status routes, for operators, orchestrators and monitoring. */
import { queryOf } from "./admin_query.ts";
import { guarded } from "./failures.ts";
import type { Failure, Operation } from "./operation.ts";
import * as parameter from "./parameters.ts";
import type { SchemaName } from "./schemas.ts";

const open: readonly Failure[] = ["bad-request", "internal"];

function aboutCluster(
  id: string,
  path: string,
  summary: string,
  description: string,
  schema: SchemaName,
): Operation {
  return {
    id,
    summary,
    answers: { 200: { description, body: { json: schema, cbor: schema } } },
    errors: guarded,
    curl: `curl localhost:4100${path}`,
  };
}

export const nodeOperations: Readonly<Record<string, Operation>> = {
  "GET /v1/cluster": aboutCluster(
    "getCluster",
    "/v1/cluster",
    "Get this node's view of the cluster",
    "Nodes, groups, and the state of this node.",
    "Cluster",
  ),
  "GET /v1/nodes": aboutCluster("listNodes", "/v1/nodes", "List the nodes", "Nodes.", "Nodes"),
  "GET /v1/groups": aboutCluster("listGroups", "/v1/groups", "List the groups", "Groups.", "Groups"),
  "GET /v1/links": aboutCluster(
    "listLinks",
    "/v1/links",
    "List this node's links to its peers",
    "The link to each other node.",
    "Links",
  ),
  "GET /v1/events": {
    id: "listEvents",
    summary: "List or follow this node's events",
    query: {
      ...queryOf("GET /v1/events"),
      follow: parameter.flag("Keep the stream open and send new events."),
    },
    headers: { "last-event-id": parameter.lastEventId("") },
    answers: {
      200: {
        description: "Events, oldest first.",
        body: { json: "EventPage", cbor: "EventPage", ndjson: "Event", "cbor-seq": "Event", sse: "Event" },
      },
    },
    errors: [...guarded, "closed"],
    curl: "curl localhost:4100/v1/events",
  },
  "GET /livez": {
    id: "isLive",
    summary: "Liveness probe",
    query: { verbose: parameter.flag("List the checks.") },
    answers: {
      200: { description: "The process is live.", body: { json: "Live" } },
    },
    errors: [...open, [503, "internal"]],
    curl: "curl localhost:4100/livez",
  },
  "GET /readyz": {
    id: "isReady",
    summary: "Readiness probe",
    query: {
      verbose: parameter.flag("List the checks, and what the node is waiting for."),
      exclude: parameter.names("Checks to skip, separated by commas.", "lag"),
    },
    answers: { 200: { description: "The node is ready for requests.", body: { json: "Ready" } } },
    errors: [...open, "joining", "draining"],
    curl: "curl localhost:4100/readyz",
  },
  "GET /version": {
    id: "getVersion",
    summary: "Get the node's version",
    answers: { 200: { description: "The node's version and name.", body: { json: "Version" } } },
    errors: open,
    curl: "curl localhost:4100/version",
  },
  "GET /metrics": {
    id: "getMetrics",
    summary: "Get the metrics of the node",
    answers: { 200: { description: "Prometheus text.", body: { text: null } } },
    errors: guarded,
    curl: "curl localhost:4100/metrics",
  },
  "GET /problems/{code}": {
    id: "explainError",
    summary: "Explain an error code",
    answers: { 200: { description: "The meaning of the code.", body: { json: "Explanation" } } },
    errors: [...open, "not-found"],
    curl: "curl localhost:4100/problems/no-quorum",
  },
  "GET /openapi.json": {
    id: "getDescription",
    summary: "Get the OpenAPI document",
    answers: { 200: { description: "An OpenAPI document.", body: { json: "Document" } } },
    errors: open,
    curl: "curl localhost:4100/openapi.json",
  },
  "GET /docs": {
    id: "showDescription",
    summary: "Show the API reference in a browser",
    answers: { 200: { description: "A page.", body: { html: null } } },
    errors: open,
    curl: "curl localhost:4100/docs",
  },
};
