/** Three nodes of which only n1 has the data, so that the others forward, and requests that carry secrets. */
import { parseTopology } from "../../core/topology.ts";
import { withMeta } from "../../edge/cluster/document/document.ts";
import { Cluster, type ClusterOptions } from "./cluster.ts";

export const names = ["n1", "n2", "n3"] as const;
export type Name = (typeof names)[number];

export const onlyAtN1 = { name: "main", acceptors: ["n1"], learners: ["n1"], keys: [{ from: "" }] };

/** What must not be visible between nodes. */
export const secrets = {
  token: "secret-token-4f1c",
  key: "secret-key-9a2e",
  value: "secret-value-77d0",
} as const;

type Reachable = { url(name: Name): string };

/** By default, each node has the secret token. */
export async function startForwarding(given: ClusterOptions = {}): Promise<Cluster> {
  const topology = withMeta(parseTopology({ nodes: names.map((name) => ({ name })), groups: [onlyAtN1] }));
  const cluster = await Cluster.start(topology, {
    ...given,
    options: (name) => ({ token: secrets.token, ...given.options?.(name) }),
  });
  await cluster.settled();
  return cluster;
}

/** Sends the secret token, unless `init` has another. */
export function ask(cluster: Reachable, at: Name, path: string, init: RequestInit = {}): Promise<Response> {
  const headers = { authorization: `Bearer ${secrets.token}`, ...init.headers as Record<string, string> };
  return fetch(cluster.url(at) + path, { ...init, headers });
}

/** The names of the secrets that any of the flows contains. */
export function secretsIn(flows: readonly Buffer[]): string[] {
  return Object.entries(secrets).filter(([, text]) => flows.some((flow) => flow.includes(text))).map((
    [name],
  ) => name);
}

/** Every kind of forwarded request, sent to `at`. Each returns a response that must contain the given text. */
export function forwardedRequests(
  cluster: Reachable,
  at: Name,
): readonly (readonly [what: string, send: () => Promise<Response>, contains: string])[] {
  const { key, value } = secrets;
  const txn = JSON.stringify({ ops: [{ put: key, text: value }] });
  return [
    ["put", () => ask(cluster, at, `/v1/kv/${key}`, { method: "PUT", body: value }), ""],
    ["get", () => ask(cluster, at, `/v1/kv/${key}`), value],
    ["watch", () => ask(cluster, at, `/v1/watch?key=${key}&limit=1`), value],
    ["transaction", () => ask(cluster, at, "/v1/txn", { method: "POST", body: txn }), "results"],
    ["named node", () => ask(cluster, at, `/v1/kv/${key}?node=n1`), value],
    ["backup", () => ask(cluster, at, "/v1/backup?node=n1"), value],
  ];
}
