/** The versions of the files that all nodes share: in a deployment directory, on a node, and in a node's receipt. */
import { CarillonError } from "../../../core/errors.ts";
import { contentDigest, joinBase64 } from "../../runtime/copies.ts";
import { fileDigest } from "../../runtime/subprocess.ts";
import { joinPath, readBytes } from "../../runtime/system.ts";
import { decodeText } from "../../util/text.ts";
import {
  addedFile,
  composeOverrides,
  configFile,
  dockerOptionsFile,
  kustomizationFile,
  nodeFilesDirectory,
  secretPaths,
  secretsDirectory,
} from "../deploy/files.ts";
import { startFile } from "../deploy/fly.ts";
import type { DeployNode } from "../deploy/platform.ts";
import { unitFile } from "../deploy/systemd.ts";
import type { Driver } from "./driver.ts";
import { executableDigestName, executablePath, type NodeFiles, receiptName } from "./node_files.ts";
import { dropInsIn, isOwnFile } from "../deploy/own_files.ts";
import { documentIn } from "./survey.ts";
import { configDigest, outputOf, type Workspace } from "./workspace.ts";

export const executableFile = "carillon";

export interface Version {
  readonly digest: string;
  /** Absent for the executable, and for a secret in a receipt. */
  readonly content?: Uint8Array;
}

/** By path in the directory. */
export type Versions = ReadonlyMap<string, Version>;

/** What a rollout leaves on a node that works with its files. */
export interface Receipt {
  /** Rises with each change of the files. */
  readonly serial: number;
  readonly by: string;
  readonly at: string;
  /** The directory's commit, if it is in git. */
  readonly commit?: string | undefined;
  readonly files: Readonly<Record<string, { readonly digest: string; readonly text?: string }>>;
  /** The earlier files whose layout was last applied, while edits in `files` have yet to be. */
  readonly applied?: { readonly config: string; readonly added: string } | undefined;
  /** The files from before edits that have had no effect, so that every rollout warns of those. */
  readonly ignored?: Receipt["applied"];
  /** `files` includes the operator's overrides. Releases before 0.5.0 did not record them. */
  readonly hasOverrides?: true;
  /** By path, the digests that rollouts have replaced. */
  readonly replaced: Readonly<Record<string, readonly string[]>>;
}

export interface Installed {
  readonly node: DeployNode;
  /** Null if it is missing or damaged. */
  readonly receipt: Receipt | null;
  readonly recorded: Versions;
  /** The same, unless the node's real files differ: after an interruption or an edit there, or without a receipt. */
  readonly versions: Versions;
  readonly files: NodeFiles;
}

const platformFiles = [unitFile, "Dockerfile", "compose.yaml", kustomizationFile, "nodes.yaml", startFile];
/** Bounds a receipt. */
const replacedMax = 100;
const pieceBytes = 16 << 20;

export function isSecret(path: string): boolean {
  return path.startsWith(`${secretsDirectory}/`);
}

export function modeOf(path: string): number {
  return isSecret(path) ? 0o600 : path === executableFile || path.endsWith(".sh") ? 0o755 : 0o644;
}

export function textOf(content: Uint8Array | undefined): string {
  return new TextDecoder("utf-8", { ignoreBOM: true }).decode(content);
}

export function bytesOf(text: string): Uint8Array {
  return new TextEncoder().encode(text);
}

export function versionOf(content: Uint8Array, path?: string): Version {
  return { digest: path === configFile ? configDigest(content) : contentDigest(content), content };
}

export async function versionsIn(workspace: Workspace): Promise<Versions> {
  const { directory, plan } = workspace;
  const versions = new Map<string, Version>();
  const paths = await workspace.present([
    ...[configFile, addedFile, ...platformFiles, ...plan.nodes.map(({ name }) => `${name}.toml`)],
    ...[...composeOverrides, dockerOptionsFile, ...await dropInsIn(directory)],
    ...[secretPaths.token, secretPaths.tokenEnv, ...plan.shipsCertificates ? [secretPaths.ca] : []],
    ...(await workspace.nodeSecrets()).map((name) => `${secretPaths.node}/${name}`),
  ]);
  for (const path of paths) versions.set(path, versionOf(await readBytes(joinPath(directory, path)), path));
  if (shipsExecutable(versions) && (await workspace.present([executableFile])).length > 0) {
    versions.set(executableFile, { digest: await fileDigest(joinPath(directory, executableFile)) });
  }
  return versions;
}

/**
 * Throws if the root token is not UTF-8, as after PowerShell's `>`. A node can read UTF-16, but the shell commands
 * beside it cannot: once such a token was installed, no rollout could reach the node again.
 * The same applies to an operator's overrides, which a receipt keeps as UTF-8 text for `fetch`.
 */
export function checkEncodings(directory: string, versions: Versions): void {
  for (const path of [secretPaths.token, secretPaths.tokenEnv, ...[...versions.keys()].filter(isOwnFile)]) {
    const decoded = decodeText(versions.get(path)?.content ?? new Uint8Array());
    if ("encoding" in decoded && decoded.encoding === "UTF-8") continue;
    const problem = "problem" in decoded ? decoded.problem : "it is UTF-16; save it as UTF-8";
    throw new CarillonError(
      "config",
      `Cannot roll out ${joinPath(directory, path)}: ${problem}. No node was changed`,
    );
  }
}

/** Otherwise the files name an image. */
function shipsExecutable(versions: Versions): boolean {
  return versions.has(unitFile) ||
    !versions.has(kustomizationFile) &&
      /^COPY .*\bcarillon /m.test(textOf(versions.get("Dockerfile")?.content));
}

/** `own`: the directory's versions. Files that only the machine's administrator has put there are left out. */
export function installedOn(node: DeployNode, files: NodeFiles, own: Versions): Installed {
  const receipt = receiptIn(textOf(files.get(receiptName)));
  const recorded = new Map<string, Version>();
  for (const [path, { digest, text }] of Object.entries(receipt?.files ?? {})) {
    if (isShared(path)) recorded.set(path, { digest, ...text !== undefined && { content: bytesOf(text) } });
  }
  const versions = new Map(recorded);
  for (const [path, content] of files) {
    if (recorded.has(path) || own.has(path)) versions.set(path, versionOf(content, path));
  }
  if (files.has(secretPaths.tokenEnv) && versions.has(secretPaths.tokenEnv)) {
    // The node shows only its token, and the file may have further variables.
    const line = textOf(files.get(secretPaths.tokenEnv)).trim();
    const known = textOf((recorded.get(secretPaths.tokenEnv) ?? own.get(secretPaths.tokenEnv))?.content);
    const old = /^CARILLON_TOKEN=.*/m.exec(known)?.[0];
    const isSame = old?.trim().replace(/["']/g, "") === line.replace(/["']/g, "");
    const text = old === undefined ? `${known}${line}\n` : isSame ? known : known.replace(old, () => line);
    versions.set(secretPaths.tokenEnv, versionOf(bytesOf(text)));
  }
  if (files.has(executableDigestName) && shipsExecutable(receipt === null ? own : recorded)) {
    versions.set(executableFile, { digest: textOf(files.get(executableDigestName)).slice(0, 64) });
  }
  return { node, receipt, recorded, versions, files };
}

/** A node's versions, with the secrets that its configuration names if no receipt lists them. */
export function neededBy({ receipt, versions, files }: Installed): Map<string, Version> {
  const config = textOf(versions.get(configFile)?.content);
  const isNeeded = (path: string): boolean =>
    path === secretPaths.ca ||
    path.startsWith(`${secretPaths.node}/`) && isShared(path) && !path.endsWith("/token") &&
      config.includes(path.replace(secretPaths.node, nodeFilesDirectory));
  const named = receipt === null ? [...files].filter(([path]) => isNeeded(path)) : [];
  return new Map([...versions, ...named.map(([path, content]) => [path, versionOf(content)] as const)]);
}

/** A node must not be able to name other files on the operator's machine. */
function isShared(path: string): boolean {
  return [executableFile, ...platformFiles, secretPaths.token, secretPaths.tokenEnv, secretPaths.ca].includes(
    path,
  ) || isOwnFile(path) ||
    /^(\w[\w.-]*\.toml|secrets\/node\/(?!\.+$)[^/\\]+)$/.test(path);
}

/** A damaged receipt counts as none, and the next rollout replaces it. */
function receiptIn(text: string): Receipt | null {
  const found = documentIn({ code: 0, stdout: text, stderr: "" }) as Partial<Receipt> | null;
  return typeof found?.serial === "number" && found.files && found.replaced ? found as Receipt : null;
}

/** The node that a rollout has reached last. One whose files are ahead of its receipt was reached by an interrupted one. */
export function newestOf(nodes: readonly Installed[]): Installed | undefined {
  const rank = ({ receipt, recorded, versions, files }: Installed): number =>
    4 * (receipt?.serial ?? 0) + 2 * Number(files.has(configFile)) +
    Number(differing(recorded, versions).length > 0);
  return nodes.toSorted((one, other) => rank(other) - rank(one))[0];
}

export function differing(one: Versions, other: Versions): string[] {
  return [...new Set([...one.keys(), ...other.keys()])].filter((path) =>
    one.get(path)?.digest !== other.get(path)?.digest
  );
}

export function receiptFor(
  own: Versions,
  nodes: readonly Installed[],
  origin: Pick<Receipt, "by" | "at" | "commit">,
): Receipt {
  const newest = newestOf(nodes);
  if (newest?.receipt?.hasOverrides && differing(newest.recorded, own).length === 0) return newest.receipt;
  const replaced = { ...newest?.receipt?.replaced };
  for (const [path, { digest }] of nodes.flatMap(({ recorded, versions }) => [...recorded, ...versions])) {
    if (digest === own.get(path)?.digest) continue;
    replaced[path] = [...new Set([...replaced[path] ?? [], digest])].slice(-replacedMax);
  }
  const files = [...own].map(([path, { digest, content }]) => {
    // A container has the variables of token.env, but not the file.
    const hasText = content !== undefined && (!isSecret(path) || path === secretPaths.tokenEnv);
    return [path, { digest, ...hasText && { text: textOf(content) } }];
  });
  return {
    serial: (newest?.receipt?.serial ?? 0) + 1,
    ...origin,
    files: Object.fromEntries(files),
    hasOverrides: true,
    replaced,
  };
}

/** Copies it in pieces, because each command has a time limit. */
export async function executableOf(driver: Driver, node: DeployNode, digest: string): Promise<Uint8Array> {
  const action = `copy the executable of ${node.name}`;
  const pieces: string[] = [];
  do {
    const piece = `dd if=${executablePath} bs=${pieceBytes} skip=${pieces.length} count=1 status=none`;
    const ran = await driver.exec(node, `printf :; ${piece} | base64 -w0`);
    outputOf(action, { ...ran, stdout: "" });
    pieces.push(ran.stdout.slice(ran.stdout.lastIndexOf(":") + 1));
  } while (pieces.at(-1)!.length > pieceBytes);
  const content = joinBase64(pieces);
  if (contentDigest(content) === digest) return content;
  throw new CarillonError("internal", `Cannot ${action}: the copy has another checksum`);
}
