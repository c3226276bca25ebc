/** The parts of `rollout fetch` for a directory that has lost files: the first contact, generated files, and what no node has. */
import { errorFrom } from "../../../core/reasons.ts";
import { identitiesIn, recipientsOf } from "../../backups/stored/encryption.ts";
import { replaceFile } from "../../runtime/copies.ts";
import { namesIn } from "../../runtime/subprocess.ts";
import {
  isDirectory,
  isThere,
  joinPath,
  makeDirectory,
  readBytes,
  removeTree,
  temporaryDirectory,
} from "../../runtime/system.ts";
import { isKeyOf } from "../../runtime/x509.ts";
import { hashOf } from "../../security/credentials/secret.ts";
import type { Call } from "../command.ts";
import { deploy, platforms } from "../deploy.ts";
import { loadAsNode } from "../deploy/cluster.ts";
import {
  addedFile,
  configFile,
  generatedFile,
  invitationOf,
  secretPaths,
  secretsDirectory,
} from "../deploy/files.ts";
import { imageIn } from "../deploy/kept_image.ts";
import { inUrl, ports } from "../deploy/platform.ts";
import { deployCall, Directory, platformIn, withoutAuthority } from "./directory.ts";
import { drivers } from "./drivers.ts";
import { pairOf } from "./ledger.ts";
import type { Survey } from "./survey.ts";
import { installedOn, modeOf, neededBy, versionsIn } from "./versions.ts";
import { Workspace } from "./workspace.ts";

/** Gives the directory enough of one node's files to reach all nodes. It replaces no file. */
export async function seed(call: Call, path: string, platform: string, name: string): Promise<void> {
  await inScratch(async (scratch) => {
    // A driver needs a deployment, so it gets one with only this node.
    const flags = [["name", call.text("name") ?? "carillon"], ["nodes", name], ["regions", "any"]] as const;
    await deploy(deployCall(call, platform, scratch, flags));
    const { plan } = await Directory.of(call, scratch);
    const host = call.text("host");
    const node = {
      ...plan.nodes[0]!,
      name,
      ...host !== undefined && { link: `${inUrl(host)}:${ports.link}` },
    };
    const workspace = new Workspace(scratch, plan);
    const driver = drivers[platform]!(workspace);
    const files = await driver.stateOf(node) === "absent" ? new Map() : await driver.filesOf(node);
    const versions = neededBy(installedOn(node, files, await versionsIn(workspace)));
    if (!versions.has(configFile)) {
      throw errorFrom("not-found", {
        text:
          `Cannot find the files of ${name}. Name a running node, with its --host or its cluster's --name`,
        next: "carillon rollout fetch --help",
      });
    }
    await makeDirectory(path);
    for (const [file, { content }] of versions) if (content !== undefined) await addFile(path, file, content);
  });
  await regenerate(call, path, platform);
}

/** A fresh clone has no secrets, and Docker runs no command without the token's file. */
export async function prepareClone(path: string): Promise<void> {
  const platform = await platformIn(path);
  if (platform === null) return;
  const isVariable = platforms[platform]!.token.startsWith("env:");
  await addFile(path, isVariable ? secretPaths.tokenEnv : secretPaths.token, new Uint8Array());
}

/** Adds the missing files that follow from the configuration, such as scripts and alerts. */
export function regenerate(call: Call, path: string, platform: string): Promise<void> {
  return inScratch(async (scratch) => {
    for (const file of [configFile, addedFile]) {
      if (await isThere(joinPath(path, file))) {
        await addFile(scratch, file, await readBytes(joinPath(path, file)));
      }
    }
    const image = platform === "systemd" ? null : await imageIn(path);
    await deploy(deployCall(call, platform, scratch, image === null ? [] : [["image", image]]));
    for (const file of await namesIn(scratch)) {
      // The fetched files may be those of another release.
      if (file !== generatedFile && !await isDirectory(joinPath(scratch, file))) {
        await addFile(path, file, await readBytes(joinPath(scratch, file)));
      }
    }
  });
}

/** What the directory still lacks, each with its remedy. */
export async function gapsIn(workspace: Workspace, platform: string, { config }: Survey): Promise<string[]> {
  const { plan, directory } = workspace;
  const lacks = async (path: string): Promise<boolean> => (await workspace.present([path])).length === 0;
  const { backup, credentials = [] } = loadAsNode({
    path: configFile,
    text: (await workspace.read(configFile))!,
  });
  const gaps: string[] = [];
  const [cert, key] = [await workspace.read(secretPaths.ca), await workspace.read(secretPaths.caKey)];
  if (plan.shipsCertificates && cert !== null && (key === null || !isKeyOf({ cert, key }))) {
    gaps.push(
      `${secretPaths.caKey} ${
        key === null ? "is missing" : "is that of another CA"
      }, and no node has it. Renewals and new machines need it. ` +
        `${withoutAuthority(platform, directory)}; then roll out`,
    );
  }
  const backupKey = `${secretsDirectory}/backup.key`;
  const identities = backup?.recipients?.length ? await workspace.read(backupKey) : null;
  const readable = identities === null ? [] : await recipientsOf(identitiesIn(identities, backupKey));
  if (backup?.recipients?.length && !backup.recipients.some((one) => readable.includes(one))) {
    gaps.push(
      `${backupKey} ${
        identities === null ? "is missing" : "is not the key of the backups"
      }, and no node has it. No backup can be restored without a key of backup.recipients. ` +
        `Without a copy, create one there with age-keygen, put its public key in backup.recipients, roll out, and take a backup`,
    );
  }
  for (const name of ["app", "metrics"] as const) {
    const hash = hashOf((await workspace.read(secretPaths[name]))?.trim() ?? "");
    if (credentials.every((one) => one.name !== name || one.hash === hash)) continue;
    gaps.push(
      `${
        secretPaths[name]
      } is missing or outdated, and nodes have only its hash. Copy it from a client, or use "carillon token create"`,
    );
  }
  for (const node of plan.nodes) {
    const { name, isInvited } = node;
    if (config?.nodes.every((one) => one.name !== name)) {
      if (isInvited && await lacks(invitationOf(name))) {
        gaps.push(
          `${name} is no member, and "rollout up" would invite it; if it was removed, delete it from ${addedFile}`,
        );
      }
      continue;
    }
    const own = [
      ...isInvited ? [] : [`${secretsDirectory}/${name}.key`],
      ...plan.shipsCertificates ? pairOf(node) : [],
    ];
    if ((await workspace.present(own)).length < own.length) {
      gaps.push(
        `the node key or certificate of ${name} is missing; fetch again when it runs, or remove it and add a node under a new name`,
      );
    }
  }
  for (const { name } of config?.nodes ?? []) {
    if (plan.nodes.every((node) => node.name !== name)) {
      gaps.push(`${name} is a member that no file lists; add it to ${addedFile}, and fetch again`);
    }
  }
  return gaps;
}

async function addFile(directory: string, file: string, content: Uint8Array): Promise<void> {
  if (!await isThere(joinPath(directory, file))) {
    await replaceFile(joinPath(directory, file), content, modeOf(file));
  }
}

async function inScratch(use: (directory: string) => Promise<void>): Promise<void> {
  const scratch = await temporaryDirectory("carillon-fetch-");
  await use(scratch).finally(() => removeTree(scratch));
}
