/**
 * The nodes of forwarding.ts in real time, for tests with nodes of an older release, which cannot be simulated. Recording
 * middleboxes are on every port between them: TCP and UDP of the link, and HTTP. Clients call the nodes directly.
 */
import { Buffer } from "node:buffer";
import type { GroupInput } from "../../edge/config/tables.ts";
import type { NodeOptions } from "../../edge/node/options.ts";
import { type LocalCarillon, open } from "../../mod.ts";
import { type Name, names, onlyAtN1, secrets, secretsIn } from "./forwarding.ts";
import { newKeyRing } from "./node_keys.ts";
import { freePorts } from "./ports.ts";
import { Middlebox } from "./middlebox.ts";
import { until } from "./until.ts";

type Open = (options: NodeOptions) => Promise<LocalCarillon>;
type Wire = "link tcp" | "link udp" | "http tcp" | "http udp";

export interface RecordedOptions {
  readonly options?: (name: Name) => Partial<NodeOptions>;
  /** Instead of the one group at n1. */
  readonly groups?: readonly GroupInput[];
  /** The `open` of another release, by node. */
  readonly releases?: Partial<Record<Name, Open>>;
}

export class RecordedCluster implements AsyncDisposable {
  readonly nodes = new Map<Name, LocalCarillon>();
  readonly notices: string[] = [];
  readonly links: Middlebox;
  readonly http: Middlebox;
  readonly #ports: readonly number[];
  readonly #options: RecordedOptions;
  readonly #ring = newKeyRing(names);
  #recorded: { readonly wire: Wire; readonly path: string; readonly bytes: Uint8Array }[] = [];

  private constructor(ports: readonly number[], links: Middlebox, http: Middlebox, options: RecordedOptions) {
    this.#ports = ports;
    this.links = links;
    this.http = http;
    this.#options = options;
    for (const [port, middlebox] of [["link", links], ["http", http]] as const) {
      for (const from of names) {
        for (const to of names.filter((name) => name !== from)) {
          middlebox.set(from, to, {
            record: (bytes, protocol) =>
              this.#recorded.push({
                wire: `${port} ${protocol}`,
                path: `${from} ${to}`,
                bytes: Buffer.from(bytes),
              }),
          });
        }
      }
    }
  }

  static async start(options: RecordedOptions = {}): Promise<RecordedCluster> {
    const ports = await freePorts(6);
    const middlebox = (first: number): Promise<Middlebox> =>
      Middlebox.start(new Map(names.map((name, index) => [name, ports[first + index]!])));
    const cluster = new RecordedCluster(ports, await middlebox(0), await middlebox(3), options);
    try {
      await Promise.all(names.map((name) => cluster.open(name, options.releases?.[name])));
      await cluster.connected();
    } catch (error) {
      await cluster[Symbol.asyncDispose]();
      throw error;
    }
    return cluster;
  }

  async open(self: Name, release: Open = open): Promise<void> {
    const at = names.indexOf(self);
    const nodes = names.map((name) => ({
      name,
      link: `127.0.0.1:${name === self ? this.#ports[at] : this.links.port(self, name)}`,
      http: name === self ? this.url(self) : `http://127.0.0.1:${this.http.port(self, name)}`,
    }));
    const groups = this.#options.groups ?? [onlyAtN1];
    const node = await release({
      topology: { nodes, groups },
      self,
      keys: this.#ring.keys,
      privateKey: this.#ring.privateKeyOf(self),
      token: secrets.token,
      http: { host: "127.0.0.1", port: this.#ports[3 + at]! },
      onNotice: (message) => this.notices.push(`${self}: ${message}`),
      ...this.#options.options?.(self),
    });
    this.nodes.set(self, node);
  }

  async connected(): Promise<void> {
    await Promise.all([...this.nodes.values()].map(async (node) => {
      await node.ready(45_000);
      await until("all are connected", async () => (await node.status()).nodes.every((one) => one.connected));
    }));
  }

  url(name: Name): string {
    return `http://127.0.0.1:${this.#ports[3 + names.indexOf(name)]}`;
  }

  /** Which secrets were visible since the last call, and how many bytes each wire carried. */
  takeRecording(): { readonly visible: string[]; readonly bytes: Partial<Record<Wire, number>> } {
    const recorded = this.#recorded.splice(0);
    const flows = [...Map.groupBy(recorded, ({ wire, path }) => `${wire} ${path}`).values()]
      .map((pieces) => Buffer.concat(pieces.map(({ bytes }) => bytes)));
    const bytes: Partial<Record<Wire, number>> = {};
    for (const piece of recorded) bytes[piece.wire] = (bytes[piece.wire] ?? 0) + piece.bytes.byteLength;
    return { visible: secretsIn(flows), bytes };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([...this.nodes.values()].map((node) => node.close()));
    await this.links[Symbol.asyncDispose]();
    await this.http[Symbol.asyncDispose]();
  }
}
