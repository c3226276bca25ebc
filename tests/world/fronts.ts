/** What stands between clients and nodes: the nodes' ports and tokens, the clients' network, and the real client. */
import type { Millis, NodeId } from "../../core/ids.ts";
import { connect } from "../../edge/client.ts";
import { hintsHeader } from "../../edge/formats/hints.ts";
import type { Pass } from "../../edge/requests/send.ts";
import { dataGrants, type TokenCredential } from "../../edge/security/credentials/record.ts";
import { hashOf } from "../../edge/security/credentials/secret.ts";
// Nodes load the adapters on first use, and a module that is not loaded yet takes real time.
import "../../edge/protocols/facades/deno/connect.ts";
import "../../edge/protocols/facades/etcd/server.ts";
import type { LocalNode } from "../../edge/node/node.ts";
import type { NodeOptions } from "../../edge/node/options.ts";
import type { Carillon } from "../../services/api.ts";
import type { Prng } from "../sim/prng.ts";
import type { Buggify } from "./buggify.ts";
import { harmless } from "./datagrams.ts";
import { has } from "./features/feature.ts";
import type { Incarnation } from "./machine.ts";
import { hostOf, Network, outside } from "./network.ts";
import { outsideClock } from "./runtime.ts";
import type { World } from "./world.ts";

/** The calls that every front has. */
export type Api = Pick<
  Carillon,
  "kv" | "txn" | "transact" | "session" | "log" | "logs" | "append" | "multicast" | "deliveries"
>;

export const ports = { http: 4100, etcd: 2379 } as const;
const tokens = {
  none: undefined,
  root: "the-root-token-of-the-world",
  scoped: "a-token-for-all-data",
} as const;
/** Clients with different ones are different holders of idempotency records. */
const scopedTokens = [tokens.scoped, "a-second-token-for-all-data", "a-third-token-for-all-data"];

export class Fronts {
  /** Clients are close to all nodes, so that they call often however slow the cluster is. */
  readonly network: Network;
  /** When the latest response that has reached a client left its node. */
  answeredAt: Millis = 0;
  readonly #world: World;
  readonly #prng: Prng;
  readonly #clients = new Map<string, Api>();
  readonly #nodes = new Set<LocalNode>();
  /** When a client last sent a request to each node. */
  readonly #addressedAt = new Map<NodeId, Millis>();
  #credentials: readonly TokenCredential[] = scopedTokens.map((token, at) => ({
    name: `data${at || ""}`,
    hash: hashOf(token),
    // Without `history`, a watch may skip values until the cluster has recorded the token's first load.
    grants: [...dataGrants, { kind: "keys", prefix: "", rights: ["read", "history"] }],
  }));

  constructor(world: World, prng: Prng, buggify: Buggify, onArrival: (node: NodeId, bytes: number) => void) {
    this.#world = world;
    this.#prng = prng;
    this.network = new Network({
      loop: world.loop,
      prng: prng.split("network"),
      faults: { delayMinMs: 0.1, delayTypicalMs: 0.2, loss: 0, bytesPerMs: 100_000, datagrams: harmless },
      machines: world.machines,
      buggify,
      events: {
        onArrival: (from, to, bytes, sentAt) => {
          if (to === outside) this.answeredAt = Math.max(this.answeredAt, sentAt!);
          onArrival(from + to, bytes);
        },
      },
    });
  }

  /** What the plan's clients send. */
  get token(): string | undefined {
    return tokens[this.#world.plan.fronts.token];
  }

  /** Like `token`, for one client. */
  drawToken(prng: Prng): string | undefined {
    return this.token === tokens.scoped ? prng.pick(scopedTokens) : this.token;
  }

  /** What an operator sends. */
  get rootToken(): string | undefined {
    return this.token && tokens.root;
  }

  optionsOf(node: NodeId): Pick<NodeOptions, "http" | "etcd" | "token"> {
    const { fronts: { token }, features, work: { clients } } = this.#world.plan;
    const servesEtcd = features.includes("etcd-port") ||
      ["etcd", "survivals", "full-restore"].some((kind) => kind in clients);
    const host = hostOf(node);
    return {
      http: { host, port: ports.http },
      ...servesEtcd && { etcd: { host, port: ports.etcd } },
      ...token !== "none" && { token: tokens.root },
    };
  }

  /** Gives a node the configured tokens, now and whenever they change. */
  assembled(incarnation: Incarnation, node: LocalNode): void {
    if (this.token === undefined || !incarnation.alive) return;
    this.#nodes.add(node);
    incarnation.onEnd(() => this.#nodes.delete(node));
    node.changeTokens([tokens.root], this.#credentials);
  }

  /** Adds a token to the configuration of all nodes at the same moment. It replaces one of the same name. */
  configure(credential: TokenCredential): void {
    this.#credentials = [...this.#credentials.filter(({ name }) => name !== credential.name), credential];
    for (const node of this.#nodes) node.changeTokens([tokens.root], this.#credentials);
  }

  /** The real client of one node, or of all. Its callers share it, so that their calls can meet in a batch. */
  client(node: NodeId | "all", token: string | undefined = this.token): Api {
    const name = `${node} ${token}`;
    if (!this.#clients.has(name)) this.#clients.set(name, this.#connect(node, token));
    return this.#clients.get(name)!;
  }

  /** A new client of all nodes, which routes by hints. */
  ownClient(): Api {
    const client = this.#connect("all", this.token, true);
    this.#clients.set(`own ${this.#clients.size}`, client);
    return client;
  }

  /** A new HTTP client, whose requests are counted. */
  pass(): Pass {
    const pass = this.network.pass();
    return (url, outgoing) => {
      this.#world.coverage.requested(outgoing.method, url);
      this.#addressedAt.set(Number(/(\d+):\d+/.exec(url)![1]), this.#world.loop.queue.now);
      const response = pass(url, outgoing);
      this.#world.recorder?.requested(outgoing.method, url, response);
      return has(this.#world.plan, "wrong-hints") ? response.then((one) => this.#falsify(one)) : response;
    };
  }

  /** The nodes that a client that fails over may have tried. Undefined if it has sent nothing, and so waits for earlier calls. */
  addressedSince(time: Millis): NodeId[] | undefined {
    const nodes = [...this.#addressedAt].flatMap(([node, at]) => at >= time ? node : []);
    return nodes.length === 0 ? undefined : nodes;
  }

  /** Gives half of the hints other nodes, all keys, or a version from the future. */
  #falsify(response: Response): Response {
    const hints = response.headers.get(hintsHeader);
    const prng = this.#prng;
    if (hints === null || prng.chance(0.5)) return response;
    const [field, wrong] = prng.pick<readonly [RegExp, () => string]>(
      [
        [/node=\w+/g, () => `node=n${prng.between(1, 10)}`],
        [/range=[^&,]*/g, () => "range=."],
        [/version=\d+/g, () => "version=1000000"],
      ],
    );
    response.headers.set(hintsHeader, hints.replace(field, wrong));
    this.#world.coverage.add("wrongHints");
    return response;
  }

  #connect(node: NodeId | "all", token: string | undefined, routes = false): Api {
    const { loop, machines, plan: { fronts: { batch } } } = this.#world;
    const nodes = node === "all" ? this.#prng.shuffle([...machines.keys()]) : [node];
    const prng = this.#prng.split(`client ${this.#clients.size}`);
    return connect(
      nodes.map((id) => urlOf(id, "http")),
      { batch, nearest: prng.chance(0.5) || routes, ...token !== undefined && { token } },
      this.pass(),
      { platform: { clock: outsideClock(loop), entropy: () => prng.next() } },
    );
  }
}

export function urlOf(node: NodeId, port: keyof typeof ports): string {
  return `http://${hostOf(node)}:${ports[port]}`;
}
