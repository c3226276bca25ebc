/** The shell commands that read a node's files, and that check new ones beside it. */
import { CarillonError } from "../../../core/errors.ts";
import { fromBase64, toBase64 } from "../../../services/memory/text.ts";
import type { Ran } from "../../runtime/subprocess.ts";
import { configFile, nodeFilesDirectory, secretPaths, secretsDirectory } from "../deploy/files.ts";
import { volume } from "../deploy/image.ts";
import { type DeployNode, tlsFilesIn } from "../deploy/platform.ts";
import { outputOf, quote } from "./workspace.ts";

/** Contents by their path in a deployment directory, and by the two names below. */
export type NodeFiles = ReadonlyMap<string, Uint8Array>;

export const receiptName = "receipt";
export const executableDigestName = "carillon.sha256";
export const executablePath = "/usr/local/bin/carillon";

const receiptInVolume = `${volume}/${receiptName}`;

/** Where a platform keeps a node's files. */
export interface Locations {
  readonly key: string;
  readonly tls: string;
  /** By their name in `NodeFiles`. */
  readonly others: Readonly<Record<string, string>>;
}

export function inContainer(tls: string): Locations {
  return {
    key: `${volume}/node.key`,
    tls,
    others: { [receiptName]: receiptInVolume, [configFile]: "$CARILLON_CONFIG" },
  };
}

export function receiptScript(text: string, path: string = receiptInVolume): ReturnType<typeof writeScript> {
  return writeScript(new Map([[path, new TextEncoder().encode(text)]]));
}

/** It changes nothing. `filesIn` parses what it prints. */
export function readScript({ name }: DeployNode, { key, tls, others }: Locations): string {
  const pair = tlsFilesIn(tls);
  const paths = {
    ...others,
    [`${secretsDirectory}/${name}.key`]: key,
    [secretPaths.ca]: pair.ca,
    [`${secretPaths.tls}/${name}.crt`]: pair.cert,
    [`${secretPaths.tls}/${name}.key`]: pair.key,
  };
  return [
    "set -e",
    'show() { text=$(base64 -w0); echo "file:$text:$1"; }',
    'copy() { if [ -f "$2" ]; then show "$1" < "$2"; fi; }',
    ...Object.entries(paths).map(([path, source]) => `copy ${quote(path)} "${source}"`),
    `for path in ${nodeFilesDirectory}/*; do copy "${secretPaths.node}/\${path##*/}" "$path"; done`,

    `[ -z "$CARILLON_TOKEN" ] || printf "CARILLON_TOKEN=%s" "$CARILLON_TOKEN" | show ${secretPaths.tokenEnv}`,
    `[ ! -f ${executablePath} ] || sha256sum ${executablePath} | show ${executableDigestName}`,

    "echo files:end",
  ].join("\n");
}

/** The output holds secrets, so no error repeats it. */
export function filesIn({ name }: DeployNode, ran: Ran): Map<string, Uint8Array> {
  outputOf(`read the files of ${name}`, { ...ran, stdout: "" });
  if (!/^files:end$/m.test(ran.stdout)) {
    throw new CarillonError("internal", `Cannot read the files of ${name}: the response is incomplete`);
  }
  const lines = [...ran.stdout.matchAll(/^file:([A-Za-z\d+/=]*):(.+)$/gm)];
  return new Map(lines.map(([, text, path]) => [path!, fromBase64(text!)!]));
}

/** A script that replaces these files, and its input. It needs no end of input, and stops at an incomplete line. */
export function writeScript(files: NodeFiles): { readonly script: string; readonly input: string } {
  const steps = [...files.keys()].map(quote).map((path) =>
    `read -r text; mkdir -p "$(dirname ${path})"; echo "$text" | base64 -d > ${path}.new; mv ${path}.new ${path}`
  );
  return {
    script: ["set -e; umask 077", ...steps].join("\n"),
    input: [...files.values()].map((content) => `${toBase64(content)}\n`).join(""),
  };
}

/**
 * Makes the configuration in the current directory name the new secrets beside it, in place of the installed ones.
 * `moved`: further paths on the node, each with its replacement.
 */
export function redirectScript(secrets: readonly string[], moved: Readonly<Record<string, string>>): string {
  const pairs = [
    ...secrets.map((name) => [`${nodeFilesDirectory}/${name}`, `${secretPaths.node}/${name}`] as const),
    ...Object.entries(moved),
  ];
  const literal = (text: string): string => text.replace(/[\\.*[\]^$&#]/g, "\\$&");
  const edits = pairs.map(([from, to]) => `s#${literal(from)}\\(["']\\)#${literal(to)}\\1#g`);
  return `sed -i -e ${quote(edits.join(";"))} ${configFile}`;
}

/** `config check` does not read the secrets of backups. */
export function requireScript(path: string): string {
  return `[ -s ${quote(path)} ] || { echo ${quote(`there is no secret in ${path}`)} >&2; exit 2; }`;
}
