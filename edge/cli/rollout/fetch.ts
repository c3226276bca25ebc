/** Brings a deployment directory up to what the nodes run. It changes no node, and keeps a copy of each file that it replaces. */
import { CarillonError } from "../../../core/errors.ts";
import { contentDigest, replaceFile } from "../../runtime/copies.ts";
import { isThere, joinPath, readBytes, removeTree } from "../../runtime/system.ts";
import { addedFile, configFile, secretPaths, secretsDirectory } from "../deploy/files.ts";
import { replacedFolder, saveState } from "../deploy/state.ts";
import { changesBetween } from "./changes.ts";
import { moveScrapes } from "./directory.ts";
import { hasLaterCertificate, pairOf, readNodes } from "./ledger.ts";
import { isOwnFile } from "../deploy/own_files.ts";
import type { Rollout } from "./rollout.ts";
import { Seen } from "./seen.ts";
import { troubleOf } from "./survey.ts";
import {
  differing,
  executableFile,
  executableOf,
  modeOf,
  neededBy,
  newestOf,
  textOf,
  versionOf,
  versionsIn,
} from "./versions.ts";
import type { Workspace } from "./workspace.ts";

/** Returns the paths that it has changed. They may list further nodes, whose files another call brings. */
export async function fetchFiles(
  rollout: Rollout,
  workspace: Workspace,
  overwrites: boolean,
): Promise<readonly string[]> {
  const { say, driver, isDryRun } = rollout;
  const found = await rollout.lookAlone();
  const [own, seen] = [new Map(await versionsIn(workspace)), await Seen.in(workspace)];
  const nodes = await readNodes(rollout, found, own);
  const newest = newestOf(nodes);
  if (newest === undefined) {
    const [name, sighting] = [...found.seen][0]!;
    throw new CarillonError(
      "unreachable",
      `Cannot fetch the files of any node: ${name} ${troubleOf(sighting)}`,
    );
  }
  const { receipt } = newest;
  const theirs = neededBy(newest);
  const paths: string[] = [];
  for (const path of differing(own, theirs)) {
    if ((receipt === null || isOwnFile(path) && !receipt.hasOverrides) && !theirs.has(path)) continue;
    const mayKeep = !overwrites && own.has(path) && own.get(path)!.content?.length !== 0;
    if (mayKeep && await seen.follows(path, theirs.get(path), own.get(path), receipt)) {
      say(`keeping ${path}: its change has yet to be rolled out`);
    } else paths.push(path);
  }
  const hasOtherCa = paths.includes(secretPaths.ca);
  for (const installed of nodes) {
    const { node, files } = installed;
    const takesPair = theirs.has(secretPaths.ca) &&
      (hasOtherCa || (await workspace.present(pairOf(node))).length < 2 ||
        await hasLaterCertificate(installed, workspace));
    for (
      const path of [
        ...node.isInvited ? [] : [`${secretsDirectory}/${node.name}.key`],
        ...takesPair ? pairOf(node) : [],
      ]
    ) {
      const [content, before] = [files.get(path), await contentIn(workspace, path)];
      // Fly adds a line break.
      if (content === undefined || textOf(content).trim() === textOf(before).trim()) continue;
      theirs.set(path, versionOf(content));
      if (before !== undefined) own.set(path, versionOf(before));
      // Before the CA, so that a repetition still knows that they are due.
      paths.unshift(path);
    }
  }
  if (paths.length > 0) rollout.begins("fetching:", "fetch:");
  for (const line of changesBetween(own, theirs, paths.toSorted())) say(line);
  if (isDryRun) return paths;

  // No node has the scrape targets.
  if (paths.includes(configFile) || paths.includes(addedFile)) {
    const urls = new Map(found.config?.nodes.map(({ name, http }) => [name, http]));
    await moveScrapes(
      workspace.directory,
      workspace.plan.nodes.map(({ name, http }) => [http, urls.get(name) || http]),
    );
  }
  const aside = replacedFolder();
  for (const path of paths) {
    const version = theirs.get(path);
    const content = version && path === executableFile
      ? await executableOf(driver, newest.node, version.digest)
      : version?.content;
    if (version !== undefined && content === undefined) {
      throw new CarillonError(
        "not-found",
        `Cannot fetch ${path}: ${newest.node.name} has lost it; copy it from a colleague`,
      );
    }
    const before = await contentIn(workspace, path);
    if (before?.length) await saveState(workspace.directory, `${aside}/${path}`, before);
    const target = joinPath(workspace.directory, path);
    await (content === undefined ? removeTree(target) : replaceFile(target, content, modeOf(path)));
    const after = await contentIn(workspace, path);
    if ((after && contentDigest(after)) !== (content && contentDigest(content))) {
      throw new CarillonError("internal", `Cannot fetch ${path}: it differs from what was written`);
    }
  }
  await seen.save(
    nodes.flatMap(({ recorded, versions }) => [recorded, versions]).concat(neededBy(newest)),
    true,
  );
  if (await isThere(joinPath(workspace.directory, aside))) {
    say(`the replaced files are in ${joinPath(workspace.directory, aside)}; repeat your own edits of them`);
  }
  return paths;
}

async function contentIn({ directory }: Workspace, path: string): Promise<Uint8Array | undefined> {
  return await isThere(joinPath(directory, path)) ? await readBytes(joinPath(directory, path)) : undefined;
}
