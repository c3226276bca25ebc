/** Replaces the certificate of a running node through one command beside it, where the platform would need a restart. */
import { secretPaths } from "../deploy/files.ts";
import { type DeployNode, tlsFilesIn } from "../deploy/platform.ts";
import type { Workspace } from "./workspace.ts";

/** A shell script, and its standard input. `directory` has the node's TLS files. */
export async function certificateTransfer(
  workspace: Workspace,
  { name }: DeployNode,
  directory: string,
): Promise<{ readonly script: string; readonly input: string }> {
  const sources = ["ca.crt", `${name}.key`, `${name}.crt`].map((file) => `${secretPaths.tls}/${file}`);
  await workspace.require(`send ${name} its certificate`, sources);
  const texts = await Promise.all(sources.map(async (path) => (await workspace.read(path))!));
  const { ca, key, cert } = tlsFilesIn(directory);
  const targets = [ca, key, cert];
  // With the lengths, the script needs no end of input, and a broken connection replaces nothing.
  const receive = targets.map((path, index) => {
    const bytes = new TextEncoder().encode(texts[index]).length;
    return `dd bs=1 count=${bytes} of=${path}.new status=none; [ $(wc -c < ${path}.new) = ${bytes} ]`;
  });
  const script = [
    "set -e; umask 077",
    ...receive,
    `[ $(id -u) != 0 ] || chown carillon: ${directory}/*.new`,
    ...targets.map((path) => `mv ${path}.new ${path}`),
  ];
  return { script: script.join("; "), input: texts.join("") };
}
