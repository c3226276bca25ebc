/**
 * A `Cluster` with one more service boundary and HTTP app on each node. A test can replace their parts, such as admission
 * or metrics, and each response is checked against the API's description.
 */
import { parseTopology, type Topology, type TopologyInput } from "../../../../core/topology.ts";
import { Access, type AccessOptions } from "../../../../edge/access/access.ts";
import type { Admission } from "../../../../edge/access/admission.ts";
import type { LinkStats } from "../../../../edge/access/telemetry.ts";
import { withMeta } from "../../../../edge/cluster/document/document.ts";
import type { HostOrderer } from "../../../../edge/node/host/orderer.ts";
import { type App, createApp } from "../../../../edge/protocols/http/app.ts";
import type { HttpOptions } from "../../../../edge/protocols/http/context.ts";
import { AuditTrail } from "../../../../edge/security/credentials/audit.ts";
import type { Services } from "../../../../services/services.ts";
import { Cluster, type ClusterOptions } from "../../../harness/cluster.ts";
import { ResponseCheck } from "./described.ts";

/** The options of the access layer and of the HTTP app, in one object. */
export type AppContext = AccessOptions & HttpOptions;

export interface TestNode {
  readonly name: string;
  readonly access: Access;
  readonly app: App;
  readonly services: Services;
  readonly orderer: HostOrderer;
  readonly audit: AuditTrail;
  /** That of the node itself, which admits the calls of its peers. */
  readonly admission: Admission;
  /** How many are open, apart from those that the node has opened for itself. */
  streams(): number;
  /** `app.fetch` without the check that the API describes the response. */
  unchecked(request: Request): Promise<Response>;
  /** From now on the other nodes receive nothing from this one. */
  halt(): void;
  /** `app.request` with a path. */
  request(path: string, init?: RequestInit): Promise<Response>;
}

export interface TestCluster extends AsyncDisposable {
  readonly nodes: readonly TestNode[];
  readonly topology: Topology;
}

/** The statistics of an established UDP link. */
export const udpLink: LinkStats = {
  peer: "n2",
  address: "n2:4101",
  driver: "udp",
  reason: "as configured",
  connectedMs: 61_000,
  rttMs: 88.5,
  lossRatio: 0.25,
  mtuBytes: 1_232,
  congestionWindowBytes: 24_640,
  retransmitted: 5,
  lost: 4,
  sent: 100,
  received: 90,
  sentBytes: 17,
  receivedBytes: 18,
  dropped: 3,
  reconnects: 2,
  queuedBytes: 0,
  udp: { state: "open", failure: null, failingMs: null, passedBytes: 1_232, stuckBytes: 1_452 },
};

const responses = new ResponseCheck();

/** Resolves once every node is ready. */
export async function startNodes(
  input: TopologyInput,
  contextOf: (name: string, topology: Topology) => Partial<AppContext> = () => ({}),
  options: ClusterOptions = {},
): Promise<TestCluster> {
  const topology = withMeta(parseTopology(input));
  const cluster = await Cluster.start(topology, options);
  await cluster.settled();
  return {
    nodes: cluster.names.map((name) => nodeOf(cluster, name, contextOf(name, topology))),
    topology,
    async [Symbol.asyncDispose]() {
      await cluster[Symbol.asyncDispose]();
      responses[Symbol.dispose]();
    },
  };
}

function nodeOf(cluster: Cluster, name: string, extra: Partial<AppContext>): TestNode {
  const { services, node: { orderer }, access: parts } = cluster.node(name).components;
  // Records stay in memory, so that tests can check that a refused request changes no replica.
  const refuse = (): Promise<never> => Promise.reject(new Error("Cannot store an audit record in this test"));
  const kv = services.cluster && new Proxy(services.cluster, {
    get: (kv, method) => method === "scan" ? kv.scan.bind(kv) : refuse,
  });
  const audit = new AuditTrail({ platform: parts().platform, kv, nodeName: name });
  // No retries.
  audit.close();
  const context: AppContext = { ...parts(), audit, ...extra };
  const ownStreams = services.stats().streams;
  const access = new Access(context);
  const { fetch, routes, hono } = createApp(access, context);
  const app: App = { routes, hono, fetch: responses.around(fetch) };
  return {
    name,
    access,
    app,
    services,
    orderer,
    audit,
    admission: parts().admission!,
    streams: () => services.stats().streams - ownStreams,
    unchecked: async (request) => await fetch(request),
    halt: () => cluster.kill(name),
    request: async (path, init) =>
      await app.fetch(new Request(path.startsWith("/") ? `http://localhost${path}` : path, init)),
  };
}
