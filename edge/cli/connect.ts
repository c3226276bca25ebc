/** Connects a command to the node at `--url`, CARILLON_URL or localhost, in that order. */
import { CarillonError } from "../../core/errors.ts";
import { extended } from "../../core/reasons.ts";
import type { Value } from "../../services/api.ts";
import type { Extensions } from "../../services/api.ts";
import type { Admin, CarillonWithAdmin, ClusterConfig } from "../admin/api.ts";
import { refuseExposed } from "../client/clear_text.ts";
import { fewRanges, isAbridged } from "../cluster/document/range_lists.ts";
import { isLoopback } from "../config/read.ts";
import { connectFromHere } from "../open.ts";
import { type Outgoing, restoreHeader } from "../requests/send.ts";
import { sleep } from "../util/timer.ts";
import { type Call, UsageError } from "./command.ts";
import { bytesOf } from "./io/input.ts";
import { isInImage, sharedToken } from "./node/in_image.ts";
import { authoritiesOf, prefersTls } from "./trust.ts";

const lagTriesMax = 50;
const lagMs = 100;
const defaultUrl = "localhost:4100";
/** A week. Commands set timers of up to twice the timeout, which must stay below 2^31 ms. */
const timeoutMsMax = 7 * 86_400_000;

export function urlsOf(call: Call): string[] {
  const text = call.text("url") ?? (call.environment.CARILLON_URL || defaultUrl);
  return text.split(",").map((part) => {
    const trimmed = part.trim();
    const url = /^[a-z]+:\/\//i.test(trimmed)
      ? trimmed
      : `${prefersTls(call) ? "https" : "http"}://${trimmed.startsWith(":") ? "localhost" : ""}${trimmed}`;
    if (!URL.canParse(url) || !/^https?:$/.test(new URL(url).protocol)) {
      throw new UsageError(
        `Cannot use the URL "${part}": it must look like http://host:4100`,
        "export CARILLON_URL=http://localhost:4100",
      );
    }
    if (call.text("ca") !== undefined && new URL(url).protocol === "http:") {
      call.fail(`--ca needs an https:// URL, and ${url} would be reached without TLS`);
    }
    return url.replace(/\/+$/, "");
  });
}

export function tokenOf(call: Call): string | undefined {
  const given = call.text("token")?.trim() ?? (call.environment.CARILLON_TOKEN?.trim() || undefined);
  if (given !== undefined || !isInImage(call)) return given;
  return urlsOf(call).every((url) => isLoopback(new URL(url).hostname)) ? sharedToken(call) : undefined;
}

/** Gives `work` a client, and closes the client afterwards, also after an error. */
export async function withNode<T>(
  call: Call,
  work: (carillon: CarillonWithAdmin & Extensions) => Promise<T>,
  urls: readonly string[] = urlsOf(call),
  headers?: Outgoing["headers"],
): Promise<T> {
  const token = tokenOf(call);
  const allowHttp = call.on("allow-http") || /^(1|true)$/.test(call.environment.CARILLON_ALLOW_HTTP ?? "");
  if (token && !allowHttp) refuseExposed(urls, "--allow-http (or set CARILLON_ALLOW_HTTP=1)");
  const ca = await authoritiesOf(call, urls);
  await using carillon = await connectFromHere(
    urls,
    { ca, allowHttp, ...token === undefined ? {} : { token } },
    call.runtime,
    // `carillon.fetch` adds no token, and a command's requests are all its own.
    { waitsForRate: true, headers: token ? { ...headers, authorization: `Bearer ${token}` } : headers },
  );
  try {
    return await work(carillon);
  } catch (error) {
    throw namingProxy(proxyFor(urls, call), error);
  }
}

/** Like `withNode`, but statuses and configurations list only the first key ranges of each group. */
export function withFewRanges<T>(
  call: Call,
  work: (carillon: CarillonWithAdmin) => Promise<T>,
  urls: readonly string[] = urlsOf(call),
): Promise<T> {
  return withNode(call, work, urls, fewRanges);
}

/** That configuration or a later one, with all its ranges. `admin` must not abridge them. */
export async function wholeConfig(call: Call, admin: Admin, config: ClusterConfig): Promise<ClusterConfig> {
  if (!isAbridged(config)) return config;
  // Behind a load balancer, the next node may lag.
  for (let tries = 1;; tries++) {
    const whole = await admin.config(timeoutOf(call));
    if (whole.version >= config.version || tries === lagTriesMax) return whole;
    await sleep(call.clock, lagMs);
  }
}

/** Like `withNode`, with a client that may use data that is closed for a restore. */
export function withRestoringNode<T>(
  call: Call,
  work: (carillon: CarillonWithAdmin & Extensions) => Promise<T>,
): Promise<T> {
  return withNode(call, work, urlsOf(call), { [restoreHeader]: "1" });
}

/**
 * The URL at which to ask another node, given its `http`. A cluster that has turned TLS on may still list http:// URLs. So
 * if the command uses TLS and the port offers it, the URL is upgraded before the token is sent.
 */
export async function peerUrl(call: Call, http: string, timeoutMs: number): Promise<string> {
  if (!http.startsWith("http:") || !urlsOf(call).some((url) => /^https:/i.test(url))) return http;
  const { hostname, port, pathname } = new URL(http);
  const secure = `https://${hostname}:${port || 80}${pathname.replace(/\/+$/, "")}`;
  await using carillon = await connectFromHere(
    secure,
    { ca: await authoritiesOf(call, [secure]) },
    call.runtime,
  );
  const request = new Request("http://node/livez", {
    method: "HEAD",
    signal: AbortSignal.timeout(timeoutMs),
  });
  const tls = await Promise.resolve(carillon.fetch(request)).then(
    () => "valid",
    (error: CarillonError) => error.facts?.["tls"],
  );
  // After a timeout, it is unknown whether the port expects the token to be encrypted.
  return (tls === undefined || tls === "not-tls") && !request.signal.aborted ? http : secure;
}

interface Proxied {
  readonly variable: string;
  readonly host: string;
}

/** The environment variable that sends requests for one of these hosts to a proxy; null if there is none. */
function proxyFor(urls: readonly string[], { environment, runtime }: Call): Proxied | null {
  if (runtime.name === "node") return null;
  for (const { protocol, hostname } of urls.map((url) => new URL(url))) {
    const host = hostname.replace(/^\[|\]$/g, "");
    const name = `${protocol.slice(0, -1)}_proxy`;
    const variable = [name, name.toUpperCase()].find((name) => environment[name]);
    if (variable !== undefined && !isLoopback(host)) return { variable, host };
  }
  return null;
}

/** Names the proxy in the message, because it may have failed or responded in place of the node. */
function namingProxy(proxied: Proxied | null, error: unknown): unknown {
  if (
    proxied === null || !(error instanceof CarillonError) ||
    !["unreachable", "timeout", "internal"].includes(error.code)
  ) return error;
  const { variable, host } = proxied;
  return extended(error, {
    remark: ` (sent through the proxy in ${variable}; to connect directly, set no_proxy=${host})`,
  });
}

export function timeoutOf(call: Call): { readonly timeoutMs?: number } {
  const timeoutMs = call.duration("timeout", { minMs: 1 });
  return timeoutMs === undefined ? {} : { timeoutMs: Math.min(timeoutMs, timeoutMsMax) };
}

/** For a command that `--timeout` would not end. */
export function refuseTimeout(call: Call, instead: string): void {
  if (call.text("timeout") !== undefined) {
    call.fail(`--timeout would not end it; leave it out. To end it, use ${instead}`);
  }
}

/**
 * The operand as a value, or all of standard input if it is `-`; with the content type of `--type`, if given.
 */
export async function valueOf(call: Call, operand: string): Promise<Value> {
  const type = call.text("type");
  if (operand !== "-") {
    return type === undefined ? operand : { bytes: new TextEncoder().encode(operand), type };
  }
  return { bytes: await bytesOf(call, "-"), type: type ?? "" };
}
