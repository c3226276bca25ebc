/** A mock cluster for the page. It produces on demand what real nodes rarely do. */
import { consoleResponse } from "../../edge/protocols/http/routes/console.ts";
import type { ClusterStatus } from "../../services/api.ts";

type Answer = (query: URLSearchParams) => Response | Promise<Response>;

const utf8 = new TextEncoder();
const epoch = Date.UTC(2024, 0, 1);
/** Every node delivers a command in each period. */
const periodMs = 100;

export class FakeCluster implements AsyncDisposable {
  /** Requests that are no stream, by path. */
  readonly answers = new Map<string, Answer>();
  /** The oldest position that is left at a node. */
  readonly oldest = new Map<string, string>();
  readonly requests: URL[] = [];
  status: ClusterStatus;
  /** How many streams are open, as far as the server has noticed. */
  streams = 0;
  readonly #server: ReturnType<typeof Bun.serve>;

  /** With a node in each region: n1, n2, … */
  constructor(regions: readonly string[], merge = "ts") {
    this.status = statusOf(regions, merge);
    this.answers.set(
      "/v1/cluster",
      () => Response.json({ ...this.status, position: positionAt(Date.now()) }),
    );
    this.#server = Bun.serve({
      hostname: "127.0.0.1",
      port: 0,
      idleTimeout: 0,
      fetch: (request) => this.#answer(request),
    });
  }

  get url(): string {
    return `http://127.0.0.1:${this.#server.port}`;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#server.stop(true);
  }

  #answer(request: Request): Response | Promise<Response> {
    const { pathname, searchParams } = new URL(request.url);
    this.requests.push(new URL(request.url));
    if (pathname === "/") return consoleResponse(request);
    if (pathname === "/v1/order" && !this.answers.has(pathname)) return this.#order(searchParams);
    return this.answers.get(pathname)?.(searchParams) ?? problem(404, "not-found", {});
  }

  /** The same commands at every node, from the beginning of time. */
  #order(query: URLSearchParams): Response {
    const after = query.get("after")!;
    const oldest = this.oldest.get(query.get("node")!) ?? "";
    if (after < oldest) return problem(410, "compacted", { oldest });
    let next = Math.floor((epoch + parseInt(after.slice(0, 14), 16) / 1_000) / periodMs) + 1;
    let timer: ReturnType<typeof setInterval> | undefined;
    const body = new ReadableStream<Uint8Array>({
      start: (controller) => {
        this.streams++;
        const send = (...more: readonly unknown[]): void => {
          const lines: unknown[] = [];
          while (next * periodMs <= Date.now()) lines.push(commandAt(next++ * periodMs));
          controller.enqueue(
            utf8.encode([...lines, ...more].map((line) => `${JSON.stringify(line)}\n`).join("")),
          );
        };
        send({ kind: "caught-up", position: positionAt(Date.now()) });
        timer = setInterval(send, periodMs);
      },
      cancel: () => {
        this.streams--;
        clearInterval(timer);
      },
    });
    return new Response(body);
  }
}

/** Positions count microseconds since 2024. */
export function positionAt(ms: number): string {
  return ((ms - epoch) * 1_000).toString(16).padStart(14, "0") + "000100";
}

function commandAt(ms: number): unknown {
  return { kind: "put", position: positionAt(ms), group: "main", key: `key ${ms / periodMs}`, bytes: 1 };
}

function problem(status: number, code: string, facts: Readonly<Record<string, unknown>>): Response {
  return Response.json({ ...facts, status, code, detail: `Cannot answer: ${code}`, outcome: "none" }, {
    status,
  });
}

function statusOf(regions: readonly string[], merge: string): ClusterStatus {
  const nodes = regions.map((region, index) => ({
    id: index + 1,
    name: `n${index + 1}`,
    region,
    http: "",
    connected: true,
    rttMs: index === 0 ? null : 10,
  }));
  const group = {
    id: 1,
    name: "main",
    shape: "star",
    acceptors: nodes.map(({ name }) => name),
    coordinator: "n1",
    ballot: "1",
    decided: 1,
    spans: [],
    keys: [{ from: "", to: null }],
    roles: ["coordinator"],
    lag: 0,
    lagMs: 0,
  };
  return {
    cluster: "fake",
    node: "n1",
    version: "0",
    merge,
    durability: "sync",
    position: "",
    nodes,
    groups: [group],
    waits: [],
    journalBytes: 0,
    upMs: 0,
    notReady: [],
    notReadyReasons: [],
  };
}
