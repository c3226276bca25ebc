/** What the port tells orchestrators and load balancers, over HTTP and gRPC. As in etcd, none of it needs a token. */
import { CarillonError } from "../../../../core/errors.ts";
import type { Exchange } from "../../../runtime/serve_rpc.ts";
import type { Encodable } from "../protobuf.ts";
import { Call, type Duplex, type Facade } from "./call.ts";
import { codes, RpcError } from "./errors.ts";
import { outageMs } from "./expiry.ts";
import { respondJson } from "./gateway.ts";
import type { HealthRequest, HealthResponse } from "./messages.ts";
import { linearizable, local, Snapshot } from "./snapshot.ts";

/**
 * kubeadm 1.34 requires 3.5.24, and Kubernetes sends progress requests from 3.5.13 on. With 3.6, tools would expect
 * storage versions and downgrades.
 */
export const etcdVersion = "3.5.26";

const serving = 1, notServing = 2, serviceUnknown = 3;
/** Anyone may open these streams, so they must leave room for the others. */
const healthWatchesMax = 256;
const healthPollMs = 1_000;

/** Resolves with the reason of a failure, or "". */
type Check = () => string | Promise<string>;

export class Probes {
  readonly #facade: Facade;
  readonly #endpoints: ReadonlyMap<string, Readonly<Record<string, Check>>>;
  readonly #serializable = this.#read(local);
  readonly #linearizable = this.#read(linearizable);

  constructor(facade: Facade) {
    this.#facade = facade;
    const node = (): string => failureOf(facade);
    this.#endpoints = new Map<string, Record<string, Check>>([
      // A read may depend on other nodes, and a restart of this one would not help.
      ["livez", { serializable_read: node }],
      ["readyz", {
        data_corruption: node,
        serializable_read: this.#serializable,
        linearizable_read: this.#linearizable,
        non_learner: () => "",
      }],
    ]);
  }

  /** False if the path is not that of a probe. */
  async serve(exchange: Exchange): Promise<boolean> {
    const [, path = "", search = ""] = /^\/([^?]*)\??(.*)/s.exec(exchange.path) ?? [];
    const query = new URLSearchParams(search);
    if (path === "version") {
      respondJson(exchange, 200, { etcdserver: etcdVersion, etcdcluster: etcdVersion.replace(/\d+$/, "0") });
    } else if (path === "health") {
      const reason = await (query.get("serializable") === "true" ? this.#serializable : this.#linearizable)();
      respondJson(exchange, reason ? 503 : 200, reason ? { health: "false", reason } : { health: "true" });
    } else {
      const [, endpoint = "", only] = /^([^/]*)(?:\/(.*))?$/s.exec(path)!;
      const checks = Object.entries(this.#endpoints.get(endpoint) ?? {})
        .filter(([name]) => name === (only ?? name));
      if (checks.length === 0) return false;
      const { isFine, text } = await report(checks, query);
      exchange.respond(isFine ? 200 : 503, {
        "content-type": "text/plain; charset=utf-8",
        "x-content-type-options": "nosniff",
      });
      exchange.end(new TextEncoder().encode(text));
    }
    return true;
  }

  /** Admission control does not count these reads, so concurrent probes share one. */
  #read(freshness: typeof local): Check {
    let pending: Promise<string> | null = null;
    const read = async (): Promise<string> => {
      try {
        await new Snapshot(new Call(this.#facade, this.#facade.own, outageMs), freshness).header();
        return "";
      } catch (error) {
        if (error instanceof CarillonError) return error.code;
        throw error;
      }
    };
    return () => withdrawalOf(this.#facade) || (pending ??= read().finally(() => pending = null));
  }
}

async function report(
  checks: readonly (readonly [string, Check])[],
  query: URLSearchParams,
): Promise<{ readonly isFine: boolean; readonly text: string }> {
  const excluded = new Set(query.getAll("exclude").filter((name) => name !== ""));
  const lines = await Promise.all(
    checks.filter(([name]) => !excluded.delete(name)).map(async ([name, check]) => {
      const reason = await check();
      return reason === "" ? `[+]${name} ok\n` : `[-]${name} failed: ${reason}\n`;
    }),
  );
  const isFine = lines.every((line) => line.startsWith("[+]"));
  if (excluded.size > 0) {
    const names = [...excluded].map((name) => JSON.stringify(name)).join(",");
    lines.push(`warn: some health checks cannot be excluded: no matches for ${names}\n`);
  }
  return { isFine, text: isFine ? `${query.has("verbose") ? lines.join("") : ""}ok\n` : lines.join("") };
}

/** The name of a failed check of the node's liveness, or "". Its details are not for everyone. */
function failureOf({ options }: Facade): string {
  return options.access.liveness().find(({ ok }) => !ok)?.name ?? "";
}

/** Why load balancers should avoid a node that still works, or "". */
function withdrawalOf({ options: { access } }: Facade): string {
  return access.isDraining() ? "draining" : access.isDrained ? "drained" : "";
}

/** As in etcd, a node without a quorum is serving: clients would otherwise fail their calls instead of waiting. */
function statusOf(facade: Facade): number {
  return failureOf(facade) === "" && withdrawalOf(facade) === "" ? serving : notServing;
}

export function checkHealth({ facade }: Call, { service }: HealthRequest): Promise<HealthResponse> {
  if (service !== "") return Promise.reject(new RpcError(codes.notFound, "unknown service"));
  return Promise.resolve({ status: statusOf(facade) });
}

const healthWatches = new WeakMap<Facade, number>();

/** Sends the status, and then each change of it. */
export async function watchHealth(
  { facade }: Call,
  stream: Duplex<HealthRequest, Encodable<HealthResponse>>,
): Promise<void> {
  const count = (change: number): number => {
    const now = (healthWatches.get(facade) ?? 0) + change;
    healthWatches.set(facade, now);
    return now;
  };
  try {
    // Clients take this code to mean that the node is healthy.
    if (count(1) > healthWatchesMax) {
      throw new RpcError(codes.unimplemented, `Cannot serve more than ${healthWatchesMax} health watches`);
    }
    const request = await stream.next();
    let sent: number | null = null;
    do {
      const status = request?.service ? serviceUnknown : statusOf(facade);
      if (status !== sent) await stream.send({ status });
      sent = status;
      await nextPoll(facade, stream.signal);
    } while (!stream.signal.aborted);
  } finally {
    count(-1);
  }
}

function nextPoll({ clock }: Facade, signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    if (signal.aborted) return resolve();
    const end = (): void => {
      cancel();
      signal.removeEventListener("abort", end);
      resolve();
    };
    const cancel = clock.after(healthPollMs, end);
    signal.addEventListener("abort", end);
  });
}
