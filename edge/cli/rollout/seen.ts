/**
 * Which versions of its files one copy of a deployment directory has seen: by its own rollouts, or in git.
 *
 * Each file is judged separately. One counter for the whole directory would travel with git or with the secrets, and would certify
 * the other half unseen.
 */
import { configFile, kustomizationFile } from "../deploy/files.ts";
import { saveState, stateDirectory } from "../deploy/state.ts";
import {
  bytesOf,
  executableFile,
  isSecret,
  type Receipt,
  textOf,
  type Version,
  type Versions,
} from "./versions.ts";
import type { Workspace } from "./workspace.ts";
import { clusterIdIn, withClusterId } from "./cluster_id_line.ts";

const seenFile = `${stateDirectory}/seen`;

export class Seen {
  readonly #workspace: Workspace;
  /** Lines of a digest and a path. None in a fresh copy. */
  readonly #lines: readonly string[];
  readonly #answers = new Map<string, Promise<string | null>>();

  private constructor(workspace: Workspace, lines: readonly string[]) {
    this.#workspace = workspace;
    this.#lines = lines;
  }

  static async in(workspace: Workspace): Promise<Seen> {
    // After `sudo sh install.sh`, only root can read it.
    const text = await workspace.read(seenFile).catch(() => null);
    return new Seen(workspace, text?.match(/^[\da-f]{64} .*\S/gm) ?? []);
  }

  /** Whether the directory's `own` version follows the nodes' one. `receipt` is the newest. */
  async follows(
    path: string,
    theirs: Version | undefined,
    own: Version | undefined,
    receipt: Receipt | null,
  ): Promise<boolean> {
    const isReturn = wasReplaced(path, own, receipt);
    if (theirs === undefined) return !isReturn || this.#lines.length > 0 && !this.#has(path, own!);
    if (this.#has(path, theirs)) return true;
    if (isSecret(path) || theirs.content === undefined || await this.commit() === undefined) return false;
    // After a colleague's revert, an outdated checkout has both versions too.
    if (isReturn && !(await this.#git(["rev-list", "HEAD"]))?.includes(receipt!.commit ?? "none")) {
      return false;
    }
    const objects = await this.#git(["rev-list", "--objects", "--full-history", "HEAD", "--", path]) ?? "";
    const text = textOf(theirs.content);
    // The file may have been committed before or after it got `cluster.id`.
    const ids = path === configFile ? [undefined, clusterIdIn(textOf(own?.content))] : [];
    for (const form of [text, ...ids.map((id) => withClusterId(text, id))]) {
      const blob = await this.#git(["hash-object", "--stdin", `--path=${path}`], form);
      if (blob !== null && objects.includes(blob)) return true;
    }
    return false;
  }

  /**
   * A fresh copy cannot always show what it follows. It may then bring a version that the nodes have never had, but no
   * other secret. `isDisposable`: it was made for this run.
   */
  async mayBring(
    path: string,
    own: Version | undefined,
    receipt: Receipt | null,
    isDisposable: boolean,
  ): Promise<boolean> {
    if (this.#lines.length > 0 || isSecret(path) || own === undefined || wasReplaced(path, own, receipt)) {
      return false;
    }
    if (receipt?.replaced[path] === undefined) return true;
    if (await this.commit() === undefined) return isDisposable;
    // A job puts the release into its checkout, as an executable or as the tag of an image.
    return path === executableFile || path === kustomizationFile ||
      await this.#git(["rev-parse", "--is-shallow-repository"]) === "true";
  }

  /** Undefined unless the configuration is in git. */
  async commit(): Promise<string | undefined> {
    return await this.#git(["ls-files", configFile]) && await this.#git(["rev-parse", "HEAD"]) || undefined;
  }

  /** `isAll`: no node has another version. Earlier ones are dropped, so that a colleague's return to one is noticed. */
  async save(versions: readonly Versions[], isAll: boolean): Promise<void> {
    const lines = versions.flatMap((one) => [...one].map(([path, { digest }]) => `${digest} ${path}`));
    const text = `${[...new Set([...isAll ? [] : this.#lines, ...lines])].join("\n")}\n`;
    if (text !== await this.#workspace.read(seenFile)) {
      await saveState(this.#workspace.directory, seenFile, bytesOf(text));
    }
  }

  #has(path: string, { digest }: Version): boolean {
    return this.#lines.includes(`${digest} ${path}`);
  }

  /** Null if it fails, as it does without git. */
  #git(words: readonly string[], input: string = ""): Promise<string | null> {
    const key = JSON.stringify([words, input]);
    const answer = this.#answers.get(key) ??
      this.#workspace.run(["git", ...words], { input }).then(({ code, stdout }) =>
        code === 0 ? stdout.trim() : null
      );
    this.#answers.set(key, answer);
    return answer;
  }
}

export function wasReplaced(path: string, version: Version | undefined, receipt: Receipt | null): boolean {
  return version !== undefined && receipt?.replaced[path]?.includes(version.digest) === true;
}
