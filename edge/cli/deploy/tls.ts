/**
 * Decides whether a deployed cluster uses TLS. A new cluster does by default. An existing one keeps what it has unless
 * the operator asks, because a change locks out its clients until they use the other kind of URL.
 */
import { isLoopback, refuse } from "../../config/read.ts";
import { parseToml } from "../../config/toml.ts";
import { isThere, joinPath, readTextIfThere } from "../../runtime/system.ts";
import type { Call } from "../command.ts";
import { type ConfigFile, configFile, secretPaths } from "./files.ts";
import {
  type Endpoint,
  hostOf,
  isBehindProxy,
  type Platform,
  type TlsFiles,
  tlsFilesIn,
} from "./platform.ts";
import { section } from "../../config/toml_text.ts";

export interface TlsChoice {
  /** The `[tls]` section of the nodes; null for plain HTTP. */
  readonly files: TlsFiles | null;
  /**
   * `new`: deploy may create a CA for `secrets/tls`. `kept`: the nodes have certificates already, so only the operator
   * can fill that directory. `elsewhere`: the files are on the nodes' machines, such as those of certbot.
   */
  readonly certificates: "new" | "kept" | "elsewhere";
}

export interface TlsSource {
  /** Null for a new cluster. */
  readonly file: ConfigFile | null;
  readonly isOwn: boolean;
  /** The `[tls]` section of the file, if it has a certificate. */
  readonly tls: TlsFiles | null;
}

export async function chooseTls(
  call: Call,
  platform: Platform,
  directory: string,
  { file, isOwn, tls }: TlsSource,
): Promise<TlsChoice> {
  const [on, off] = [call.on("tls"), call.on("no-tls")];
  if (on && off) call.fail("--tls and --no-tls exclude each other");
  if (off && isOwn && tls !== null) {
    call.fail(`${file!.path} turns TLS on: remove its [tls] section, and change its URLs to http://`);
  }
  const usual = tlsFilesIn(platform.tlsDirectory);
  if (off) return { files: null, certificates: "elsewhere" };
  if (tls === null) {
    const isOn = on || !isOwn && await usedTls(directory, file === null);
    return isOn ? { files: usual, certificates: "new" } : { files: null, certificates: "elsewhere" };
  }
  if (isOwn) return { files: tls, certificates: tls.cert === usual.cert ? "kept" : "elsewhere" };
  // On other machines, the nodes have other names.
  if (platform.dataOf === undefined) return { files: usual, certificates: "new" };
  const isReadable = platform.seesHostFiles === true &&
    Object.values(tls).every((path) => path.startsWith("/"));
  return isReadable && tls.cert !== usual.cert
    ? { files: tls, certificates: "elsewhere" }
    : { files: usual, certificates: "kept" };
}

/** Whether an earlier run into this directory chose TLS; `byDefault` if there was none. */
async function usedTls(directory: string, byDefault: boolean): Promise<boolean> {
  const earlier = await readTextIfThere(joinPath(directory, configFile));
  if (earlier !== null) return /^\s*\[tls\]/m.test(earlier);
  const has = (path: string): Promise<boolean> => isThere(joinPath(directory, path));
  if (await has(secretPaths.ca)) return true;
  return byDefault && !await has(secretPaths.token) && !await has(secretPaths.tokenEnv);
}

/** A URL without a port belongs to a proxy, which would go on sending plain HTTP to the node. */
export function checkNoProxy(nodes: readonly Endpoint[]): void {
  const proxied = nodes.find(({ http }) => new URL(http).port === "");
  if (proxied === undefined) return;
  refuse(
    `--tls: the URL ${proxied.http} of node "${proxied.name}" has no port, so it belongs to a proxy; give the node its own port there, or leave TLS to the proxy`,
  );
}

/** The text of the file with TLS turned on. Everything else stays as the operator wrote it. */
export function withTls({ path, text }: ConfigFile, files: TlsFiles): string {
  const urls = text.replace(/(\bhttp\s*=\s*["'])http:\/\//g, "$1https://");
  const lines = section("[tls]", { ...files });
  if (parseToml({ path, text }).tls === undefined) return [urls.trimEnd(), ...lines, ""].join("\n");
  refuse(`--tls: ${path} has a [tls] section without a certificate; remove it, and run the command again`);
}

/** Nodes that only their own machine or its proxy can reach need no advice. */
export function plainHttpNotes(nodes: readonly Endpoint[], again: string): string[] {
  if (nodes.every((node) => isBehindProxy(node, false) || isLoopback(hostOf(node)))) return [];
  return [
    "clients reach the nodes without TLS. Unless a proxy terminates it, " +
    `turn it on and give the clients https:// URLs: ${again} --tls --force`,
  ];
}
