/** Compares a deployment directory with the nodes' files, so that an outdated copy does not undo a colleague's rollout. */
import { CarillonError } from "../../../core/errors.ts";
import { errorFrom } from "../../../core/reasons.ts";
import { copyTree, replaceFile } from "../../runtime/copies.ts";
import { namesIn } from "../../runtime/subprocess.ts";
import {
  hostName,
  isDirectory,
  joinPath,
  readBytes,
  removeTree,
  temporaryDirectory,
} from "../../runtime/system.ts";
import { describeSystemError } from "../../runtime/system_errors.ts";
import { factsOf } from "../../runtime/x509.ts";
import { printable } from "../../util/escape.ts";
import { decodeText } from "../../util/text.ts";
import { addedFile, configFile, kustomizationFile, secretPaths, secretsDirectory } from "../deploy/files.ts";
import type { DeployNode } from "../deploy/platform.ts";
import { stateDirectory } from "../deploy/state.ts";
import { unitFile } from "../deploy/systemd.ts";
import { word } from "../failure.ts";
import { changesBetween } from "./changes.ts";
import type { Driver } from "./driver.ts";
import { differInPoliciesOnly, layoutIn, type LayoutTexts } from "./file_layout.ts";
import { levelOf } from "./levels.ts";
import { allOf } from "./lock.ts";
import { releaseIn } from "../deploy/release.ts";
import { isOwnFile } from "../deploy/own_files.ts";
import type { Layouts, Ledger, Previous, Rollout } from "./rollout.ts";
import { Seen, wasReplaced } from "./seen.ts";
import { isUnreachable, type Survey } from "./survey.ts";
import { certificateHolder } from "./systemd.ts";
import {
  checkEncodings,
  differing,
  executableFile,
  executableOf,
  type Installed,
  installedOn,
  isSecret,
  modeOf,
  neededBy,
  newestOf,
  type Receipt,
  receiptFor,
  textOf,
  versionOf,
  type Versions,
  versionsIn,
} from "./versions.ts";
import type { Workspace } from "./workspace.ts";

export interface LedgerOptions {
  readonly overwrites: boolean;
  /** The directory was copied for this run, as for `install.sh` or a CI job. */
  readonly isDisposable: boolean;
  /** The driver for another copy of the directory. */
  driverIn(directory: string): Promise<Driver>;
}

/** Those that have the executable, or name its image. */
const releaseFiles = [executableFile, "Dockerfile", kustomizationFile];

export class DirectoryLedger implements Ledger {
  readonly #workspace: Workspace;
  readonly #options: LedgerOptions;
  readonly #recorded = new Set<DeployNode>();
  /** By digest. */
  readonly #executables = new Map<string, Uint8Array>();
  #own: Versions = new Map();
  #members: readonly DeployNode[] = [];
  #installed: readonly Installed[] = [];
  #receipt: Receipt | null = null;
  #layouts: Layouts | null = null;

  constructor(workspace: Workspace, options: LedgerOptions) {
    this.#workspace = workspace;
    this.#options = options;
  }

  async review(rollout: Rollout, found: Survey, { isQuiet = false } = {}): Promise<void> {
    const seen = await Seen.in(this.#workspace);
    this.#own = await versionsIn(this.#workspace);
    checkEncodings(this.#workspace.directory, this.#own);
    this.#members = membersIn(rollout, found);
    this.#installed = await readNodes(rollout, found, this.#own);
    const unseen = [
      ...new Set([...await this.#unseen(seen), ...await this.#ofLostCluster(rollout, found, seen)]),
    ];
    if (!isQuiet || unseen.length > 0) this.#showChanges(rollout, unseen);
    if (unseen.length > 0 && !this.#options.overwrites) {
      const receipt = newestOf(this.#installed)?.receipt;
      const origin = receipt
        ? `Their last recorded rollout was from ${receipt.by} at ${receipt.at}`
        : "They have no record of which version is newer";
      throw errorFrom("check-failed", {
        action: "continue",
        text: printable(
          `the nodes have a version of ${unseen.join(", ")} that this directory has not seen. ${origin}`,
        ),
        remark: ". No node was changed. Fetch their files, or add --overwrite to replace them with yours",
        next: `carillon rollout fetch --dir ${word(this.#workspace.directory)}`,
      });
    }
    const applied = lastApplied(this.#installed, this.#own);
    const [before, file] = [applied && layoutIn(applied), layoutIn(textsOf(this.#own))];
    const { receipt, recorded } = newestOf(this.#installed) ?? {};
    this.#layouts = before && file && {
      before,
      file,
      isEdited: JSON.stringify(before) !== JSON.stringify(file),
      attempted: receipt?.applied ? layoutIn(textsOf(recorded!)) : null,
      ignored: receipt?.ignored ? layoutIn(receipt.ignored) : null,
    };
    if (rollout.isDryRun) return;
    const origin = { by: hostName(), at: new Date().toISOString(), commit: await seen.commit() };
    this.#receipt = {
      ...receiptFor(this.#own, this.#installed, origin),
      ...this.#layouts?.isEdited && { applied: applied! },
      ignored: receipt?.ignored,
    };
    await this.#remember(rollout, this.#installed.flatMap(({ recorded, versions }) => [recorded, versions]));
  }

  async record(rollout: Rollout, nodes: readonly DeployNode[]): Promise<void> {
    if (this.#receipt === null) return;
    const text = JSON.stringify(this.#receipt);
    await allOf(
      nodes.filter((node) => !this.#recorded.has(node)).map(async (node) => {
        try {
          if (JSON.stringify(this.#on(node)?.receipt) !== text) await rollout.driver.saveReceipt(node, text);
          this.#recorded.add(node);
        } catch (error) {
          // A full disk must not stop the rollout that may cure it.
          if (!(error instanceof CarillonError) || error.code === "cancelled") throw error;
          rollout.say(`warning: ${error.message}`);
        }
      }),
    );
    if (this.#members.every((node) => this.#recorded.has(node))) await this.#remember(rollout, [], true);
  }

  layouts(): Layouts | null {
    return this.#layouts;
  }

  async markApplied(rollout: Rollout, hasIgnored: boolean): Promise<void> {
    const receipt = this.#receipt;
    if (receipt === null) return;
    const ignored = hasIgnored ? receipt.ignored ?? receipt.applied : undefined;
    if (receipt.applied === undefined && ignored === receipt.ignored) return;
    this.#receipt = { ...receipt, serial: receipt.serial + 1, applied: undefined, ignored };
    const nodes = [...this.#recorded];
    this.#recorded.clear();
    await this.record(rollout, nodes);
  }

  isAltered(node: DeployNode): boolean {
    return this.#altered(node).length > 0;
  }

  equivalentConfigs(node: DeployNode): readonly Uint8Array[] {
    const { files, recorded } = this.#on(node) ?? {};
    const isEquivalent = (content: Uint8Array | undefined): content is Uint8Array =>
      content !== undefined &&
      differInPoliciesOnly(textOf(content), textOf(this.#own.get(configFile)?.content));
    if (this.#altered(node).some((path) => path !== configFile || !isEquivalent(files!.get(path)))) return [];
    // Another node of its machine may have been given the new file already.
    return [files?.get(configFile), recorded?.get(configFile)?.content].filter(isEquivalent);
  }

  #altered(node: DeployNode): string[] {
    // Kubernetes gives running pods their token.
    const needsRestart = (path: string): boolean =>
      path === configFile || path.startsWith(`${secretPaths.node}/`) ||
      path === secretPaths.token && this.#own.has(unitFile);
    return [...this.#on(node)?.files ?? []].filter(([path, content]) =>
      needsRestart(path) && this.#own.has(path) &&
      versionOf(content, path).digest !== this.#own.get(path)!.digest
    ).map(([path]) => path);
  }

  async previousOf(rollout: Rollout, node: DeployNode): Promise<Previous | null> {
    const installed = this.#on(node);
    if (installed === undefined) return null;
    const versions = neededBy(installed);
    // An interrupted run may have installed the faulty files already. A replaced secret stays replaced.
    for (const [path, version] of installed.recorded) {
      if (!isSecret(path) && versions.get(path)!.digest === this.#own.get(path)?.digest) {
        versions.set(path, version);
      }
    }
    const changed = new Map(
      [...versions].filter(([path, { digest }]) => digest !== this.#own.get(path)?.digest),
    );
    // A node that has missed a rotation must not come back with the revoked secret.
    for (const [path, { digest }] of newestOf(this.#installed)!.recorded) {
      if (isSecret(path) && digest === this.#own.get(path)?.digest) changed.delete(path);
    }
    const digest = changed.get(executableFile)?.digest;
    if (digest !== undefined) {
      const content = await this.#executable(rollout, digest);
      if (content === undefined) changed.delete(executableFile);
      else changed.set(executableFile, { digest, content });
    }
    const added = [...this.#own.keys()].filter((path) =>
      isOwnFile(path) && installed.receipt?.hasOverrides && !versions.has(path)
    );
    if (changed.size + added.length === 0) return null;
    const hasItsCa = changed.has(secretPaths.ca) || !differing(versions, this.#own).includes(secretPaths.ca);
    for (const [path, content] of installed.files) {
      if (pairOf(node).includes(path) && hasItsCa) {
        changed.set(path, versionOf(content));
      }
    }
    return (use) => this.#inCopy(rollout, changed, added, use);
  }

  async #unseen(seen: Seen): Promise<string[]> {
    const newest = newestOf(this.#installed)?.receipt ?? null;
    const unseen = new Set<string>();
    for (const installed of this.#installed) {
      const { receipt, recorded, versions, node } = installed;
      const isBehind = (receipt?.serial ?? 0) < (newest?.serial ?? 0);
      for (const theirs of receipt === null ? [versions] : [recorded, versions]) {
        for (const path of differing(theirs, this.#own)) {
          const [version, own] = [theirs.get(path), this.#own.get(path)];
          // A step that needs the executable asks for it.
          if (path === executableFile && own === undefined) continue;
          const isKnown = isBehind && (version === undefined || wasReplaced(path, version, newest)) ||
            await seen.follows(path, version, own, newest) ||
            await seen.mayBring(path, own, newest, this.#options.isDisposable);
          if (!isKnown) unseen.add(path);
        }
      }
      if (await hasLaterCertificate(installed, this.#workspace)) unseen.add(pairOf(node)[1]);
    }
    return [...unseen];
  }

  /** The files that are from before a restore. The new nodes have no record of them, and git has no node keys. */
  async #ofLostCluster({ records }: Rollout, { config }: Survey, seen: Seen): Promise<string[]> {
    const backup = config?.restoredFrom;
    if (backup === undefined) return [];
    const paths: string[] = [];
    const own = this.#own.get(configFile);
    for (const { node, files, versions, receipt } of this.#installed) {
      const theirs = versions.get(configFile);
      const isEarlier = textOf(theirs?.content).includes(backup) && !textOf(own?.content).includes(backup);
      if (isEarlier && !await seen.follows(configFile, theirs, own, receipt)) paths.push(configFile);
      const path = `${secretsDirectory}/${node.name}.key`;
      const keys = node.isInvited || !files.has(path) ? [] : await records.keysOf(node.name);
      const listed = config!.nodes.flatMap((one) => one.keys);
      if (keys.length > 0 && !keys.some((key) => listed.includes(key))) paths.push(path);
    }
    return paths;
  }

  #showChanges({ say }: Rollout, unseen: readonly string[]): void {
    const names = new Map<string, string[]>();
    for (const { node, receipt, versions } of this.#installed) {
      const paths = differing(versions, this.#own).filter((path) => receipt !== null || versions.has(path))
        // No node reads that file.
        .filter((path) => path !== addedFile || unseen.includes(path));
      const text = changesBetween(versions, this.#own, paths).join("\n");
      if (text !== "") names.set(text, [...names.get(text) ?? [], node.name]);
    }
    for (const [text, nodes] of names) {
      for (const line of [`changes for ${nodes.join(", ")}:`, ...text.split("\n")]) say(line);
    }
  }

  async #remember({ say }: Rollout, others: readonly Versions[], isAll: boolean = false): Promise<void> {
    await (await Seen.in(this.#workspace)).save([this.#own, ...others], isAll).catch((error: unknown) =>
      say(
        `warning: cannot write to ${stateDirectory} (${
          describeSystemError(error)
        }), so the next change may need --overwrite`,
      )
    );
  }

  /** It is copied beforehand, because a container that has crashed cannot be asked. */
  async #executable({ driver, say }: Rollout, digest: string): Promise<Uint8Array | undefined> {
    for (const { node, versions } of this.#installed) {
      if (this.#executables.has(digest) || versions.get(executableFile)?.digest !== digest) continue;
      await executableOf(driver, node, digest).then(
        (content) => this.#executables.set(digest, content),
        (error: Error) => say(`warning: ${error.message}`),
      );
    }
    return this.#executables.get(digest);
  }

  /** `added`: the files that the node did not have. */
  async #inCopy(
    rollout: Rollout,
    changed: Versions,
    added: readonly string[],
    use: (driver: Driver) => Promise<void>,
  ): Promise<void> {
    const { directory } = this.#workspace;
    const copy = await temporaryDirectory("carillon-previous-");
    try {
      for (const name of await this.#workspace.present(await namesIn(directory))) {
        if ([stateDirectory, ".git"].includes(name) || changed.has(name)) continue;
        // With Compose, it may have the nodes' data.
        const isMount = this.#own.has("compose.yaml") && name !== secretsDirectory &&
          await isDirectory(joinPath(directory, name));
        if (!isMount) await copyTree(joinPath(directory, name), joinPath(copy, name));
      }
      for (const [path, { content }] of changed) {
        if (content !== undefined) await replaceFile(joinPath(copy, path), content, modeOf(path));
      }
      for (const path of added) await removeTree(joinPath(copy, path));
      // Without a hold, the new release may have raised the level before it failed.
      const release = await releaseIn(copy, () => Promise.resolve(null));
      const newer = await this.#workspace.present(releaseFiles.filter((path) => changed.has(path)));
      if (
        newer.length > 0 && release !== null && release.level < await levelOf(rollout, await rollout.look())
      ) {
        rollout.say(
          "keeping the new release, because the previous one is too old for the cluster's command level",
        );
        for (const path of newer) {
          await replaceFile(joinPath(copy, path), await readBytes(joinPath(directory, path)), modeOf(path));
        }
      }
      const driver = await this.#options.driverIn(copy);
      await driver.mountFrom?.(directory);
      await use(driver);
    } finally {
      await removeTree(copy);
    }
  }

  #on(node: DeployNode): Installed | undefined {
    return this.#installed.find((one) => one.node.name === node.name);
  }
}

/** The files of the members whose machines can be reached. Only a node that responds must show them. */
export async function readNodes(rollout: Rollout, found: Survey, own: Versions): Promise<Installed[]> {
  const read = await allOf(
    membersIn(rollout, found).map(async (node) => {
      const sighting = found.seen.get(node.name)!;
      if (sighting.kind === "absent" || isUnreachable(sighting)) return [];
      try {
        const filesOf = (): Promise<Installed["files"]> => rollout.driver.filesOf(node);
        return [withRecordedPolicies(installedOn(node, await filesOf().catch(filesOf), own))];
      } catch (error) {
        if (sighting.kind === "responds" || !(error instanceof CarillonError)) throw error;
        rollout.say(`the files of ${node.name} are not compared: ${error.message}`);
        return [];
      }
    }),
  );
  return read.flat();
}

/** A container keeps its earlier configuration file until its next restart, if a rollout has changed only policies. */
function withRecordedPolicies(installed: Installed): Installed {
  const [real, recorded] = [installed.versions.get(configFile), installed.recorded.get(configFile)];
  return recorded !== undefined && wasReplaced(configFile, real, installed.receipt) &&
      differInPoliciesOnly(textOf(real!.content), textOf(recorded.content))
    ? { ...installed, versions: new Map([...installed.versions, [configFile, recorded]]) }
    : installed;
}

function lastApplied(installed: readonly Installed[], own: Versions): LayoutTexts | null {
  const newest = newestOf(installed);
  const texts = newest?.receipt && (newest.receipt.applied ?? textsOf(newest.recorded));
  if (texts && layoutIn(texts) !== null) return texts;
  // A receipt may be missing, and cannot hold UTF-16. Only the nodes' configuration file is known then.
  return newest?.versions.has(configFile)
    ? textsOf(new Map([...own, [configFile, newest.versions.get(configFile)!]]))
    : null;
}

function textsOf(versions: Versions): LayoutTexts {
  const read = (path: string): string => {
    const decoded = decodeText(versions.get(path)?.content ?? new Uint8Array());
    return "text" in decoded ? decoded.text : "";
  };
  return { config: read(configFile), added: read(addedFile) };
}

function membersIn({ records }: Rollout, { config }: Survey): DeployNode[] {
  return records.nodes.filter(({ name }) => config?.nodes.some((node) => node.name === name) ?? true);
}

export function pairOf({ name }: DeployNode): readonly [key: string, certificate: string] {
  return [`${secretPaths.tls}/${name}.key`, `${secretPaths.tls}/${name}.crt`];
}

/** Certificates need no record, because they state when they were issued. */
export async function hasLaterCertificate(
  { node, files }: Installed,
  workspace: Workspace,
): Promise<boolean> {
  const [, path] = pairOf(node);
  // With systemd, the nodes of a machine serve the certificate of the last one, which may have been added later.
  const isShared = (await workspace.present([unitFile])).length > 0;
  const holder = isShared ? certificateHolder(node, workspace.plan) : node.name;
  const own = await Promise.all(
    [node.name, holder].map((name) => workspace.read(`${secretPaths.tls}/${name}.crt`)),
  );
  try {
    const { validFromMs } = factsOf(textOf(files.get(path)));
    return workspace.plan.shipsCertificates && own[0] !== null &&
      own.every((one) => one === null || validFromMs > factsOf(one).validFromMs) &&
      !await isOfFormerNode(textOf(files.get(path)), workspace);
  } catch {
    return false;
  }
}

/** A machine still serves the certificate of a node that has been removed from it. */
async function isOfFormerNode(certificate: string, workspace: Workspace): Promise<boolean> {
  for (const file of await namesIn(joinPath(workspace.directory, secretPaths.tls))) {
    if (!file.endsWith(".crt") || workspace.plan.nodes.some(({ name }) => file === `${name}.crt`)) continue;
    if ((await workspace.read(`${secretPaths.tls}/${file}`))?.trim() === certificate.trim()) return true;
  }
  return false;
}
