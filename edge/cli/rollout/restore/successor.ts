/** Rewrites a directory for the cluster that follows a lost one: it starts closed, and no old machine has a key for it. */
import { refuse } from "../../../config/read.ts";
import { parseToml } from "../../../config/toml.ts";
import { keyText } from "../../../network/link/keys/key.ts";
import { keyFileText, newKeyPair } from "../../../network/link/keys/node_key.ts";
import { joinPath, readTextIfThere, replacePrivateText } from "../../../runtime/system.ts";
import { loadAsNode } from "../../deploy/cluster.ts";
import { configFile, secretsDirectory } from "../../deploy/files.ts";
import { refounding } from "../../deploy/refounding.ts";
import { clusterIdOf, withClusterLine, withoutClusterId } from "../cluster_id_line.ts";
import { type Directory, replaceText } from "../directory.ts";
import { runtime } from "#runtime";

const keySetting = /\b(?:keys?|join)\s*=\s*(?:\[[^\]]*\]|"[^"\n]*"|'[^'\n]*')/g;

/** Returns the step that writes the files. Throws if the configuration cannot be edited. */
export async function successorOf(directory: Directory, backup: string): Promise<() => Promise<void>> {
  const path = joinPath(directory.path, configFile);
  const { text: before } = refounding({ path, text: (await readTextIfThere(path))! }, directory.nodes);
  const nodes = [...loadAsNode({ path, text: before }).keys].map(([name, old]) => {
    const pair = newKeyPair(runtime.cryptography, () => runtime.entropy());
    return { name, old, pair, key: keyText(pair.publicKey) };
  });
  const text = withRestoredFrom(withoutClusterId(before), backup).replace(keySetting, (setting) => {
    const node = nodes.find(({ old }) => old.some((key) => setting.includes(key)));
    return node === undefined ? setting : `key = "${node.key}"`;
  });
  const { keys } = loadAsNode({ path, text });
  const kept = nodes.find(({ name, key }) => keys.get(name)?.join() !== key);
  if (kept !== undefined) {
    refuse(`${path}: ${kept.name} needs a line key = "ck1_…", which a restore replaces`);
  }
  if ((parseToml({ path, text }).cluster as { restoredFrom?: string } | undefined)?.restoredFrom !== backup) {
    refuse(`${path}: it needs a section [cluster], in which a restore sets restoredFrom`);
  }
  if (clusterIdOf(path, text) !== undefined) {
    refuse(`${path}: remove cluster.id, since a restore begins a new cluster`);
  }
  return async () => {
    await directory.setRebuilt([]);
    await directory.saveRoles([]);
    for (const { name } of directory.nodes) await directory.saveInvitation(name, null);
    for (const { name, pair } of nodes) {
      await replacePrivateText(
        joinPath(directory.path, secretsDirectory, `${name}.key`),
        keyFileText([pair]),
      );
    }
    await replaceText(path, text);
  };
}

function withRestoredFrom(text: string, backup: string): string {
  const line = `restoredFrom = ${JSON.stringify(backup)}`;
  const rest = text.replace(/^[ \t]*(?:cluster\.)?restoredFrom\s*=.*\r?\n?/m, "");
  return withClusterLine(rest, line);
}
