/** What drivers work with: the files of a deployment directory, and tools that run in it. */
import { CarillonError } from "../../../core/errors.ts";
import { contentDigest } from "../../runtime/copies.ts";
import { type Connection, withConnection } from "../../runtime/ssh.ts";
import { fileDigest, namesIn, type Ran, type RunOptions, runTool } from "../../runtime/subprocess.ts";
import { isThere, joinPath, readBytes, readTextIfThere } from "../../runtime/system.ts";
import { hashOf } from "../../security/credentials/secret.ts";
import { printable } from "../../util/escape.ts";
import { settingsIn } from "../deploy/carried.ts";
import { configFile, nodeFilesDirectory, secretPaths } from "../deploy/files.ts";
import type { Plan } from "../deploy/platform.ts";
import { withoutClusterId } from "./cluster_id_line.ts";

/** The limit for a command that builds an image or copies the executable. */
export const slowMs: number = 15 * 60_000;
/** The limit for `Driver.exec`. A change of the cluster reports its result within three minutes. */
export const commandMs: number = 4 * 60_000;

/** Paths are relative to the directory. */
export class Workspace {
  readonly directory: string;
  /** Its `image` is null: the generated files name the image. */
  readonly plan: Plan;
  readonly #digests = new Map<string, Promise<string>>();

  constructor(directory: string, plan: Plan) {
    this.directory = directory;
    this.plan = plan;
  }

  /** Null if there is no such file. */
  read(path: string): Promise<string | null> {
    return readTextIfThere(joinPath(this.directory, path));
  }

  /** Those of the paths that exist. */
  async present(paths: readonly string[]): Promise<string[]> {
    const found = await Promise.all(paths.map((path) => isThere(joinPath(this.directory, path))));
    return paths.filter((_, index) => found[index]);
  }

  /** Throws an error that begins with "Cannot `action`" if one of the files is missing. */
  async require(action: string, paths: readonly string[]): Promise<void> {
    const present = await this.present(paths);
    const missing = paths.find((path) => !present.includes(path));
    if (missing === undefined) return;
    const what = missing === "carillon" ? "; put the executable for Linux there" : "";
    throw new CarillonError(
      "config",
      `Cannot ${action}: there is no ${joinPath(this.directory, missing)}${what}`,
    );
  }

  /** The same for the secrets that the configuration names, on a platform where only `secrets/node` provides them. */
  async requireSecrets(action: string): Promise<void> {
    const prefix = `${nodeFilesDirectory}/`;
    const named = (await this.unshippedSecrets()).filter((path) => path.startsWith(prefix));
    await this.require(action, named.map((path) => `${secretPaths.node}/${path.slice(prefix.length)}`));
  }

  /** The paths on a node from which the configuration reads secrets, and that `secrets/node` does not provide. The root token has its own check. */
  async unshippedSecrets(): Promise<string[]> {
    const shipped = (await this.nodeSecrets()).map((name) => `file:${nodeFilesDirectory}/${name}`);
    return settingsIn({ path: configFile, text: await this.read(configFile) ?? "" })
      .flatMap(({ key, kind, value }) =>
        kind === "secrets" && key !== "listen.token" ? [value].flat().map(String) : []
      )
      .filter((value) => value.startsWith("file:/") && !shipped.includes(value)).map((value) =>
        value.slice("file:".length)
      );
  }

  /** The names of the files in `secrets/node`, which every node gets. */
  nodeSecrets(): Promise<string[]> {
    return namesIn(joinPath(this.directory, secretPaths.node));
  }

  /** A word that changes with any of these files that exist, with the CA, and with the files in `secrets/node`. `config` stands in for that file. */
  async digestOf(paths: readonly string[], config?: Uint8Array): Promise<string> {
    const shared = (await this.nodeSecrets()).map((name) => `${secretPaths.node}/${name}`);
    const lines = (await this.present([...paths, secretPaths.ca, ...shared])).map(async (path) => {
      if (path === configFile) {
        return `${path} ${configDigest(config ?? await readBytes(joinPath(this.directory, path)))}`;
      }
      if (!this.#digests.has(path)) this.#digests.set(path, fileDigest(joinPath(this.directory, path)));
      return `${path} ${await this.#digests.get(path)}`;
    });
    return hashOf((await Promise.all(lines)).join("\n")).replace(/\W/g, "").slice(-32);
  }

  /** Runs a tool in the directory. Never throws. */
  run(command: readonly string[], options: RunOptions = {}): Promise<Ran> {
    return runTool(command, { directory: this.directory, ...options });
  }

  /** Runs a tool that reaches a machine over ssh, by the connection that all such tools share. Null is this machine. */
  runFor(
    machine: string | null,
    command: (connection: Connection) => readonly string[],
    options?: RunOptions,
  ): Promise<Ran> {
    const use = (connection: Connection): Promise<Ran> => this.run(command(connection), options);
    return machine === null
      ? use({ options: [], prefix: [] })
      : withConnection(machine, (words) => this.run(words), use);
  }

  /** Returns what the tool prints. If it fails, throws an error that begins with "Cannot `action`". */
  async must(action: string, command: readonly string[], options?: RunOptions): Promise<string> {
    return outputOf(action, await this.run(command, options));
  }
}

/** The digest that the configuration file has without `cluster.id`. */
export function configDigest(content: Uint8Array): string {
  const text = new TextDecoder("utf-8", { ignoreBOM: true }).decode(content);
  const rest = withoutClusterId(text);
  return contentDigest(rest === text ? content : new TextEncoder().encode(rest));
}

export function outputOf(action: string, ran: Ran): string {
  if (ran.code === 0) return ran.stdout;
  // 2 is what `config check` and other commands return for invalid input.
  throw new CarillonError(ran.code === 2 ? "config" : "internal", `Cannot ${action}: ${complaintOf(ran)}`);
}

/** Parses what a tool has printed. Throws an error that begins with "Cannot `action`" if it is not JSON. */
export function jsonOf<T>(action: string, text: string): T {
  try {
    return JSON.parse(text) as T;
  } catch {
    throw new CarillonError(
      "internal",
      `Cannot ${action}: expected JSON, and got "${printable(text.slice(0, 80))}"`,
    );
  }
}

/** The end of what a failed tool has printed, as one line. */
export function complaintOf({ code, stdout, stderr }: Ran): string {
  const lines = (stderr.trim() || stdout).split("\n").map((line) => line.trim()).filter((line) =>
    line !== ""
  );
  return printable(lines.slice(-5).join(" / ")) || `exit code ${code}`;
}

/** A node's last error or, without one, the end of its log, as one line. Empty if the log could not be read. */
export function logIn({ code, stdout, stderr }: Ran): string {
  const lines = `${stdout}\n${stderr}`.split("\n").map((line) => line.trim()).filter((line) =>
    line !== "" && !line.startsWith("try: ")
  );
  const error = lines.findLast((line) => line.includes("✗ "));
  return code === 0
    ? printable(error?.replace(/^.*?✗ /, "") ?? [...new Set(lines)].slice(-5).join(" / "))
    : "";
}

/** One word for any POSIX shell, also if the text has line breaks. */
export function quote(text: string): string {
  return /^[\w./:@%+=-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
}
