/**
 * Real hosts and services in this process, with an HTTP app on each: messages go from host to host as
 * objects, journals are kept in memory. What is between the app and the order is exactly what a node has.
 */
import { runtime } from "#runtime";
import type { Input } from "../../../../core/effects.ts";
import { type NodeId, origin } from "../../../../core/ids.ts";
import { defaultLimits } from "../../../../core/limits.ts";
import { CoreNode } from "../../../../core/node.ts";
import { parseTopology, type Topology, type TopologyInput } from "../../../../core/topology.ts";
import { decodeCbor, encodeCbor } from "../../../../edge/codec/cbor.ts";
import { ClusterControl } from "../../../../edge/cluster/control.ts";
import { withMeta } from "../../../../edge/cluster/document.ts";
import { ConfigStore } from "../../../../edge/cluster/config_store.ts";
import { AuditTrail } from "../../../../edge/security/credentials/audit.ts";
import { CredentialStore } from "../../../../edge/security/credentials/store.ts";
import { clusterStatus } from "../../../../edge/health/status.ts";
import { Events } from "../../../../edge/health/events.ts";
import { Observer } from "../../../../edge/health/observer.ts";
import { Host } from "../../../../edge/node/host.ts";
import { type App, createApp } from "../../../../edge/protocols/http/app.ts";
import type { Journal } from "../../../../edge/storage/journal/journal.ts";
import { openJournal } from "../../../../edge/storage/journal/open.ts";
import { HostOrderer } from "../../../../edge/node/orderer.ts";
import { forUsers } from "../../../../edge/node/start_node.ts";
import type { NodeView } from "../../../../core/view.ts";
import type { ClusterStatus } from "../../../../services/api.ts";
import { createServices, type Services } from "../../../../services/services.ts";
import { ResponseCheck } from "./described.ts";
import type { LinkStats } from "../../../../edge/security/access/telemetry.ts";
import { Access, type AccessOptions } from "../../../../edge/security/access/access.ts";
import type { HttpOptions } from "../../../../edge/protocols/http/context.ts";
import type { PeerNetwork } from "../../../harness/peer_network.ts";
import { until } from "../../../harness/until.ts";

/** The options of the access layer and of the HTTP app, in one object. */
export type AppContext = AccessOptions & HttpOptions;

export interface TestNode {
  readonly name: string;
  readonly access: Access;
  readonly app: App;
  readonly services: Services;
  readonly observer: Observer;
  readonly orderer: HostOrderer;
  readonly core: CoreNode;
  readonly audit: AuditTrail;
  /** `app.fetch` without the check that the API describes the response. */
  unchecked(request: Request): Promise<Response>;
  /** From now on the other nodes receive nothing from this one. */
  halt(): Promise<void>;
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

/** Resolves once every node knows a coordinator of each of its groups. Without `peers`, services call no other nodes. */
export async function startNodes(
  input: TopologyInput,
  contextOf: (name: string, topology: Topology) => Partial<AppContext> = () => ({}),
  peers?: PeerNetwork,
): Promise<TestCluster> {
  const topology = withMeta(parseTopology(input));
  const members = new Map<NodeId, Member>();
  for (const { id } of topology.nodes) members.set(id, await Member.start(id, topology, members));
  const nodes = topology.nodes.map(({ id, name }) =>
    nodeOf(name, members.get(id)!, topology, contextOf(name, topology), peers)
  );
  for (const member of members.values()) member.submit({ kind: "wake" });
  await until(
    "every group has a coordinator",
    () =>
      [...members.values()].every(({ core }) =>
        core.view().groups.every(({ coordinator }) => coordinator !== 0)
      ),
  );
  for (const { observer } of nodes) observer.poll();
  return {
    nodes,
    topology,
    async [Symbol.asyncDispose]() {
      for (const { audit } of nodes) audit.close();
      for (const { services } of nodes) await services.close();
      for (const member of members.values()) await member.stop();
      responses[Symbol.dispose]();
    },
  };
}

function nodeOf(
  name: string,
  member: Member,
  topology: Topology,
  extra: Partial<AppContext>,
  peers: PeerNetwork | undefined,
): TestNode {
  const { clock } = runtime;
  const services = createServices(member.orderer, {
    after: (ms, callback) => clock.wakeAt(clock.now().mono + ms, callback),
    encodeCbor,
    decodeCbor,
    ...peers && { peers: peers.of(member.orderer.self) },
  });
  const nameOfNode = (id: number): string =>
    topology.nodes.find((node) => node.id === id)?.name ?? String(id);
  const nameOfGroup = (id: number): string =>
    topology.groups.find((group) => group.id === id)?.name ?? String(id);
  const { self } = member.orderer;
  const view = (): NodeView => forUsers(member.core.view());
  const status = (): ClusterStatus =>
    clusterStatus({
      self,
      topology,
      durability: "memory",
      position: services.position(),
      view: view(),
      now: clock.now(),
      journalBytes: 0,
      upMs: 0,
    });
  const names = { node: nameOfNode, group: nameOfGroup };
  const events = new Events(runtime.clock, name);
  const observer = new Observer({
    self,
    names,
    view,
    now: () => clock.now().mono,
    notReady: () => status().notReady,
    draining: () => false,
    refused: () => 0,
  }, (event) => events.tell(event));
  // Records stay in memory, so that tests can check that a refused request changes no replica.
  const refuse = (): Promise<never> => Promise.reject(new Error("Cannot store an audit record in this test"));
  const kv = services.cluster && new Proxy(services.cluster, {
    get: (kv, method) => method === "scan" ? kv.scan.bind(kv) : refuse,
  });
  const audit = new AuditTrail({ platform: runtime, kv, nodeName: name });
  // No retries.
  audit.close();
  const context: AppContext = {
    platform: runtime,
    carillon: { ...services, status: () => Promise.resolve({ ...status(), blocked: services.blocked() }) },
    nodeName: name,
    version: "0.0.0-test",
    position: () => services.position(),
    view,
    now: () => clock.now(),
    names,
    nodes: topology.nodes,
    cluster: controlOf(member, services),
    credentials: new CredentialStore(runtime.clock, {
      kv: services.cluster,
    }),
    audit,
    events,
    metrics: { services: () => services.stats() },
    ...extra,
  };
  const access = new Access(context);
  const { fetch, routes, hono } = createApp(access, context);
  const app: App = {
    routes,
    hono,
    fetch: responses.around(fetch),
  };
  return {
    name,
    access,
    app,
    services,
    observer,
    orderer: member.orderer,
    core: member.core,
    unchecked: async (request) => await fetch(request),
    audit,
    halt: () => member.stop(),
    request: async (path, init) =>
      await app.fetch(new Request(path.startsWith("/") ? `http://localhost${path}` : path, init)),
  };
}

/** What the cluster is made of, and how that is changed. No node adopts the changes. */
function controlOf({ core, orderer: { self, topology } }: Member, { cluster }: Services): ClusterControl {
  const view = (): NodeView => core.view();
  const configStore = new ConfigStore({
    kv: cluster!,
    topology,
    saved: null,
    keys: () => ({}),
    view,
    adopt: () => Promise.resolve(),
    after: (ms, callback) => runtime.clock.wakeAt(runtime.clock.now().mono + ms, callback),
    log: () => {},
  });
  return new ClusterControl({
    after: runtime.clock.after,
    configStore,
    topology,
    keys: () => ({}),
    view,
    self,
    force: () => {},
    logsIn: () => Promise.resolve([]),
    newToken: () => ({ token: "carillon-join-1 secret", join: "cj1_listing" }),
  });
}

/** A core on its host, with a journal in memory and the other nodes for a network. */
class Member {
  readonly core: CoreNode;
  readonly orderer: HostOrderer;
  readonly topology: Topology;
  readonly #journal: Journal;
  readonly #host: Host;
  #stopped: Promise<void> | null = null;

  private constructor(
    core: CoreNode,
    orderer: HostOrderer,
    journal: Journal,
    peers: ReadonlyMap<NodeId, Member>,
  ) {
    this.core = core;
    this.orderer = orderer;
    this.topology = orderer.topology;
    this.#journal = journal;
    this.#host = new Host({
      core,
      journal,
      clock: runtime.clock,
      outlets: {
        send: ({ to, message }) =>
          to.forEach((peer) => peers.get(peer)?.submit({ kind: "receive", from: orderer.self, message })),
        deliver: (delivery) => orderer.onDelivery(delivery),
        refuse: (refusal) => orderer.onRefusal(refusal),
        miss: (miss) => orderer.onMiss(miss),
        lose: (lost) => orderer.onLost(lost),
        blocked: (blocked) => orderer.onBlocked(blocked),
        behind: () => {},
        confirm: (confirmation) => orderer.onConfirmation(confirmation),
        proposed: (ticket) => orderer.onProposed(ticket),
        crash(error) {
          throw error;
        },
      },
    });
    orderer.attach(this.#host);
  }

  static async start(self: NodeId, topology: Topology, peers: ReadonlyMap<NodeId, Member>): Promise<Member> {
    const core = new CoreNode({
      id: self,
      topology,
      limits: defaultLimits,
      durability: "memory",
      seed: self,
      incarnation: 1,
    });
    const orderer = new HostOrderer({
      self,
      topology,
      origin: origin(self, 1),
      view: () => core.view(),
      cursor: (subscription) => core.cursor(subscription),
      now: () => runtime.clock.now().mono,
      send({ to, message }) {
        if (message.kind !== "note") return;
        for (const peer of to) peers.get(peer)?.orderer.onNote(self, message.bytes);
      },
    });
    const journal = await openJournal({
      disk: null,
      clock: runtime.clock,
      crc32: (bytes, seed) => runtime.crc32(bytes, seed),
      entropy: () => runtime.entropy(),
      durability: "memory",
      cluster: topology.cluster,
      node: self,
      onFailure(error) {
        throw error;
      },
    });
    await journal.recover((record) => core.restore(record));
    return new Member(core, orderer, journal, peers);
  }

  submit(input: Input): void {
    this.#host.submit(input);
  }

  stop(): Promise<void> {
    this.#stopped ??= this.#stop();
    return this.#stopped;
  }

  async #stop(): Promise<void> {
    this.orderer.close();
    this.#host.stop();
    await this.#journal.close();
  }
}
