/** carillon dev: runs a single node without configuration and prints example commands. */
import { CarillonError } from "../../../core/errors.ts";
import { errorFrom } from "../../../core/reasons.ts";
import { type Config, loadConfig } from "../../config.ts";
import { localOrigins } from "../../config/origins.ts";
import { isLoopback, refuse } from "../../config/read.ts";
import { checkExposure, type Spelling } from "../../config/safety.ts";
import { settings, variableOf } from "../../config/settings.ts";
import { rootTokens } from "../../config/tokens.ts";
import { meantVariable, protectiveSettings } from "../../config/variables.ts";
import { openNode } from "../../node/open.ts";
import type { LocalCarillon } from "../../node/options.ts";
import { keepFreedMemory } from "../../runtime/freed_memory.ts";
import { sinceStartMs } from "../../runtime/system.ts";
import { randomId } from "../../util/timer.ts";
import { version } from "../../version.ts";
import type { Call } from "../command.ts";
import { hasHostNetwork, isInImage, reportHealth, shareToken, tryImageWithVolume } from "./in_image.ts";
import { ignoreLostOutput, nodeHooks, serveUntilStopped } from "./serve.ts";
import { flagSources, standaloneOptions } from "./settings.ts";

/** They are for `start`, and not the user's. */
const setByImage: readonly string[] = [
  "CARILLON_CONFIG",
  ...["node.data", "node.key", "node.whenRemoved"].map(variableOf),
];

const spelling: Spelling = {
  http: "--host",
  etcd: "--host",
  token: "--token",
  tls: "--tls.cert and --tls.key",
  insecure: "--insecure",
  plaintext: "pass --listen.plaintext on",
};

export async function dev(call: Call): Promise<number> {
  keepFreedMemory();
  ignoreLostOutput(call);
  const port = call.number("port", { max: 65_535 }) ?? 4_100;
  const etcdPort = call.number("etcd-port", { max: 65_535 }) ?? (call.on("etcd") ? 2_379 : undefined);
  // A published port does not reach the loopback address of a container.
  const host = call.text("host") ?? (isInImage(call) && !await hasHostNetwork() ? "0.0.0.0" : "127.0.0.1");
  const generated = needsOwnToken(call, host) ? randomId(call.runtime) : undefined;
  const config = await configOf(call, generated);
  const options = standaloneOptions(config);
  const ports = { http: { host, port }, ...etcdPort !== undefined && { etcd: { host, port: etcdPort } } };
  // The ports that a container publishes decide who reaches it.
  const plaintext = config.plaintext ?? isInImage(call);
  checkExposure({ ...options, ...ports, insecure: call.on("insecure"), plaintext }, spelling);
  checkNoneLost(call, config);
  const ignored = ["CARILLON_CONFIG", ...settings.map(({ key }) => variableOf(key))].filter((name) =>
    call.environment[name] && !(isInImage(call) && setByImage.includes(name))
  );
  if (ignored.length > 0) {
    await call.output.note(
      `! carillon dev ignores ${ignored.join(", ")}; pass settings as flags, or use "carillon start"`,
    );
  }
  for (const warning of config.warnings) await call.output.note(`! ${warning}`);
  const hooks = nodeHooks(call, { node: "dev", quiet: true });
  const node = await openNode({
    ...options,
    origins: config.pageOrigins ?? localOrigins,
    self: "dev",
    ...ports,
    ...hooks,
  }, call.runtime).catch((error: unknown) => Promise.reject(withVolumeAdvice(call, error)));
  // Only now, since a second `dev` in the container fails at the port.
  if (generated !== undefined) await shareToken(call, generated);
  // Install the signal handlers before printing, so that a signal after the first line always stops the node cleanly.
  const stopped = serveUntilStopped(node, call, { ...hooks, withInput: false, reloads: false });
  const stopReporting = reportHealth(call, () => node);
  await banner(call, node, { data: options.data, hasToken: config.tokens.length > 0, generated });
  return await stopped.finally(stopReporting);
}

/** `dev` ignores variables, which must not leave it without a token or a directory that the user has asked for. */
function checkNoneLost(call: Call, { origins }: Config): void {
  for (const [name, value] of Object.entries(call.environment)) {
    if (!value || isInImage(call) && setByImage.includes(name)) continue;
    const meant = meantVariable(name, value);
    const key = protectiveSettings.find((key) => variableOf(key) === meant);
    if (!origins.some((one) => one.key === key && one.origin === "default")) continue;
    refuse(`the variable ${name}: carillon dev takes only flags; pass --${key}, or unset it`);
  }
}

/** Docker gives a new volume to root, unless the image has the directory at which it is mounted. */
function withVolumeAdvice(call: Call, error: unknown): unknown {
  const { code, path } = (error instanceof CarillonError ? error.cause ?? {} : error) as {
    code?: string;
    path?: string;
  };
  if (!isInImage(call) || code !== "EACCES" || path === undefined) return error;
  return errorFrom("config", {
    action: "use the data directory",
    text: `the image's user may not write ${path}`,
    next: tryImageWithVolume,
  }, { cause: error });
}

/** Only `--insecure` with an explicit `--host` opens a container without a token. */
function needsOwnToken(call: Call, host: string): boolean {
  if (!isInImage(call) || isLoopback(host) || call.on("insecure") && call.text("host") !== undefined) {
    return false;
  }
  return call.text("token") === undefined && call.text("listen.token") === undefined;
}

/** From the flags alone: a file or variables in this directory or shell are meant for another node. */
async function configOf(call: Call, generated: string | undefined): Promise<Config> {
  const sources = await flagSources(call);
  const flags = new Map(sources.flags);
  const token = call.text("token");
  if (/^(file|env):/.test(token ?? "")) {
    call.fail("--token takes the token itself; file: and env: are for --listen.token");
  }
  if (token !== undefined) rootTokens(token, "--token");
  for (const [short, key] of [["data", "node.data"], ["token", "listen.token"]] as const) {
    const value = call.text(short);
    if (value === undefined) continue;
    if (flags.has(key)) call.fail(`--${short} and --${key} are the same setting; give one`);
    flags.set(key, value);
  }
  if (generated !== undefined) flags.set("listen.token", generated);
  if (!flags.has("node.data") && !flags.has("durability.ack")) flags.set("durability.ack", "memory");
  const secrets = Object.entries(call.environment).filter(([name]) =>
    [...flags.values()].includes(`env:${name}`)
  );
  return loadConfig({ ...sources, flags, hostName: "dev", environment: Object.fromEntries(secrets) });
}

async function banner(
  call: Call,
  node: LocalCarillon,
  { data, hasToken, generated }: {
    readonly data: string | undefined;
    readonly hasToken: boolean;
    readonly generated: string | undefined;
  },
): Promise<void> {
  const { output } = call;
  const reachable = (url: string): string =>
    isInImage(call) ? url.replace("//0.0.0.0:", "//127.0.0.1:") : url;
  const url = reachable(node.url!);
  const etcdUrl = node.etcdUrl && reachable(node.etcdUrl);
  const token = generated ?? "$CARILLON_TOKEN";
  const toKeep = isInImage(call) ? tryImageWithVolume : "--data ./data";
  const short = url.replace("http://", "");
  const kept = data === undefined
    ? `in memory: data is lost when it stops (to keep it, use ${toKeep})`
    : `with its data in ${data}`;
  if (output.format !== "text") {
    await output.json({
      url,
      ...etcdUrl !== null && { etcd: etcdUrl },
      ...generated !== undefined && { token: generated },
      data: data ?? null,
      version,
      readyMs: Math.round(sinceStartMs()),
    });
    return;
  }
  const lines = [
    `${output.paint("cyan", url)}   open this in a browser to view and edit the node's data`,
    "",
    `${output.paint("bold", `carillon ${version}`)}  dev node, ${kept}`,
    `API ${url}/docs   health ${url}/readyz   metrics ${url}/metrics`,
    "",
    `  curl '${short}/v1/multicast?groups=main' -d 'hello, group'`,
    `  curl -N '${short}/v1/deliveries?groups=main&after=start'   # listens until Ctrl-C`,
    "",
    `  curl -X PUT ${short}/v1/kv/hello -d world`,
    `  curl ${short}/v1/kv/hello`,
    `  curl '${short}/v1/kv?prefix='`,
    `  curl -X PUT ${short}/v1/logs/audit`,
    `  curl -X POST ${short}/v1/logs/audit/records -d 'first record'`,
    `  curl '${short}/v1/logs/audit/records?from=0'`,
    `  curl -N '${short}/v1/watch?prefix='   # streams changes until Ctrl-C`,
    ...etcdUrl === null ? [] : [
      `  etcdctl --endpoints ${new URL(etcdUrl).host}${
        hasToken ? ` --user "root:${token}"` : ""
      } put hello world`,
    ],
    "",
    `Deno KV: await Deno.openKv("${url}/v1/deno/app")   // with DENO_KV_ACCESS_TOKEN=${
      hasToken ? token : "none"
    }`,
    "",
    `ready in ${Math.round(sinceStartMs())} ms`,
  ];
  const curl = hasToken ? `curl -H "Authorization: Bearer ${token}"` : "curl";
  if (generated !== undefined) {
    lines.splice(
      5,
      0,
      "The token is new at each start; --token sets your own.",
      `  export CARILLON_TOKEN=${generated}`,
      "",
    );
  } else if (hasToken) lines.splice(5, 0, "With the value of --token in CARILLON_TOKEN:");
  if (url !== node.url) {
    const { port } = new URL(url);
    lines.splice(
      4,
      0,
      `These addresses assume -p 127.0.0.1:${port}:${port}. If you published another port, use that one.`,
    );
  }
  await output.line(lines.map((line) => line.replace(/^ {2}curl/, () => `  ${curl}`)).join("\n"));
}
