/** Updates the files of a deployment for added or removed nodes. It edits them in place, so the operator's changes stay. */
import { joinPath, readTextIfThere, removeTree } from "../../runtime/system.ts";
import { platforms } from "../deploy.ts";
import { extended, withNodes, withoutNodes } from "../deploy/added.ts";
import { checkEtcd } from "../deploy/carried.ts";
import { certificatesOf } from "../deploy/certificates.ts";
import { addedFile, composeOverrides, invitationOf } from "../deploy/files.ts";
import { checkPlainText } from "../deploy/plain_text.ts";
import type { DeployNode } from "../deploy/platform.ts";
import { scrapesName, withAllTargets, withoutTargets } from "../deploy/prometheus.ts";
import type { Resizing } from "../deploy/resizing.ts";
import { writeSecrets } from "../deploy/secrets.ts";
import { keepReplaced } from "../deploy/write.ts";
import { linesOf } from "../deploy/yaml_blocks.ts";
import { word } from "../failure.ts";
import { type Directory, replaceText } from "./directory.ts";
import { pairOf } from "./ledger.ts";
import { withoutServices } from "../deploy/own_files.ts";
import type { Rollout } from "./rollout.ts";

/** Returns the step that writes the files. Throws if the platform cannot have these nodes. */
export async function resizedFiles(
  directory: Directory,
  { added, removed }: Resizing,
): Promise<(rollout: Pick<Rollout, "say">) => Promise<void>> {
  const { source, plan: before } = directory;
  const platform = platforms[directory.platform]!;
  const inside = (name: string): string => joinPath(directory.path, name);
  const path = inside(addedFile);
  const text = withoutNodes(withNodes(await readTextIfThere(path), source, added), removed);
  const cluster = extended(source, { path, text });
  const after = { ...before, nodes: cluster.nodes, listed: cluster.listed! };
  checkPlainText(after);
  checkEtcd(after, after.nodes, { ...after, platform });

  const files = new Map<string, string>();
  const [old, next] = [platform.files(before), platform.files(after)];
  for (const [name, generated] of Object.entries(next).filter(([name, one]) => one !== old[name])) {
    const present = await readTextIfThere(inside(name));
    files.set(name, present === null ? generated : platform.resized?.(present, before, after) ?? present);
  }
  const overrides: string[] = [];
  for (const name of composeOverrides) {
    const present = await readTextIfThere(inside(name)) ?? "";
    const rest = withoutServices(present, removed.map((node) => node.name));
    if (rest === present) continue;
    files.set(name, rest);
    overrides.push(name);
  }
  // An edit of a removed node's service or app goes with it.
  const edited: string[] = [];
  for (const name of removed.length === 0 ? [] : Object.keys(old).filter((one) => old[one] !== next[one])) {
    const present = await readTextIfThere(inside(name)) ?? old[name]!;
    const rest = new Set(linesOf(files.get(name) ?? "").map((line) => line.trim()));
    const usual = new Set(linesOf(old[name]!).map((line) => line.trim()));
    const isLost = (line: string): boolean => !rest.has(line.trim()) && !usual.has(line.trim());
    if (linesOf(present).some(isLost)) edited.push(name);
  }
  const scrapes = await readTextIfThere(inside(scrapesName));
  const targets = scrapes &&
    withAllTargets(withoutTargets(scrapes, before, platform, removed), after, platform);
  if (targets) files.set(scrapesName, targets);

  const certificates = added.length === 0 ? [] : (await certificatesOf(cluster, platform, {
    directory: directory.path,
    renews: false,
    toRenew: `carillon deploy ${directory.platform} --out ${word(directory.path)} --renew`,
  })).files;
  const isCertified = (node: DeployNode): boolean =>
    certificates.some((file) => file.path === inside(pairOf(node)[1]));
  // Without any certificate in the directory, another tool provides them.
  if (before.nodes.some(isCertified) && !added.every(isCertified)) await directory.checkAuthority();

  return async ({ say }) => {
    // An invitation would make the node look like one that was removed.
    for (const { name } of added) await directory.saveInvitation(name, null);
    await writeSecrets(directory.path, certificates);
    const aside = await keepReplaced(directory.path, edited.map((name) => ({ name, isEdited: true })));
    if (aside !== null) say(`your edits for the removed nodes in ${edited.join(", ")} are kept in ${aside}`);
    for (const name of overrides) say(`commenting out the removed nodes in ${name}`);
    for (const [name, content] of files) await replaceText(inside(name), content);
    // This comes last, so that a repetition after an interruption does all of it again.
    await replaceText(path, text);
    for (const name of Object.keys(old).filter((name) => !(name in next))) await removeTree(inside(name));
    if (scrapes && !targets) {
      say(`warning: ${scrapesName} has none of the generated targets, so update it by hand`);
    }
  };
}

/** Must follow the rollout, until which a machine may serve the certificate of its removed node. */
export async function deleteSecrets({ path }: Directory, removed: readonly DeployNode[]): Promise<void> {
  for (const file of removed.flatMap((node) => [invitationOf(node.name), ...pairOf(node)])) {
    await removeTree(joinPath(path, file));
  }
}
