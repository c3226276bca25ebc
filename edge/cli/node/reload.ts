/**
 * Reloads the configuration of a running node. The file is polled every second and read when it has changed; SIGHUP
 * reads it immediately. The node's own keys and access tokens take effect immediately, other settings at the next
 * start. A file that is invalid, or would weaken authentication, changes nothing. Each outcome is reported as an event.
 * Key and token files are polled even without a configuration file.
 */
import { CarillonError } from "../../../core/errors.ts";
import { errorFrom } from "../../../core/reasons.ts";
import { checkSafety, type Config, type ConfigSources, loadConfig } from "../../config.ts";
import { changesNeedingRestart, checkStillExpiring, checkStillProtected } from "../../config/changes.ts";
import { parseCluster } from "../../cluster/regions/input.ts";
import { differenceNotice } from "../../node/membership/differences.ts";
import { readIfThere } from "../../node/open.ts";
import type { LocalCarillon } from "../../open.ts";
import { fileMark, readTextIfThere, readTextNow } from "../../runtime/system.ts";
import { isPemText } from "../../security/tls/pem.ts";
import type { Call } from "../command.ts";
import { sourcesOf } from "./settings.ts";

const pollMs = 1_000;
/** Longer than an idle node's heartbeat interval, so that a poll shares a wake-up with a heartbeat. */
const pollGraceMs = 300;

/** What the node was started with. */
export interface Started {
  readonly config: Config;
  /** The path of the file that the configuration was read from. */
  readonly file: string | null;
  /** The node's entry in the cluster's stored configuration. */
  readonly own: ConfigSources["own"];
  readonly data: ConfigSources["data"];
}

/** Stops when the returned function is called. */
export function followConfig(call: Call, node: LocalCarillon, started: Started): () => void {
  const reloader = new Reloader(call, node, started);
  void reloader.begin();
  const off = call.system.onHangup(() => void reloader.apply());
  return () => {
    off();
    reloader.stop();
  };
}

class Reloader {
  readonly #call: Call;
  readonly #node: LocalCarillon;
  readonly #config: Config;
  readonly #file: string | null;
  readonly #own: Started["own"];
  readonly #data: Started["data"];
  /** The configuration whose tokens are in use. */
  #applied: Config;
  #tokenFiles: readonly string[];
  /** The file of `tls.ca`, if there is one, and its contents at the start. It is not reloaded. */
  readonly #caFiles: readonly string[];
  readonly #ca: Promise<string>;
  /** Contents of the files when they were last applied or rejected, and at the last poll. */
  #known = "";
  #seen = "";
  /** Size and time of the files at the last poll, and whether two consecutive polls found the same contents. */
  #mark = "";
  #settled = false;
  /** The reload in progress. The next one waits for it. */
  #busy: Promise<void> = Promise.resolve();
  /** Subject of the last event, so that it is not reported twice in a row. */
  #reported = "";
  #cancel: () => void = () => {};
  #stopped = false;

  constructor(call: Call, node: LocalCarillon, { config, file, own, data }: Started) {
    this.#call = call;
    this.#node = node;
    this.#config = config;
    this.#file = file;
    this.#own = own;
    this.#data = data;
    this.#applied = config;
    this.#tokenFiles = config.tokenFiles;
    this.#caFiles = [config.tls?.ca ?? []].flat().filter((source) => !isPemText(source));
    this.#ca = this.#read(this.#caFiles);
  }

  /** Reads the file immediately, because it may have changed while the node was starting. */
  async begin(): Promise<void> {
    await this.apply();
    this.#schedulePoll();
  }

  stop(): void {
    this.#stopped = true;
    this.#cancel();
  }

  /** Reads the configuration and applies the changes. */
  apply(): Promise<void> {
    return this.#busy = this.#busy.then(async () => {
      this.#known = this.#seen = await this.#read();
      if (!this.#stopped) await this.#reload();
    });
  }

  #schedulePoll(): void {
    if (this.#stopped) return;
    const { clock } = this.#call.runtime;
    this.#cancel = clock.wakeAt(
      clock.now().mono + pollMs,
      () => void this.#poll().then(() => this.#schedulePoll()),
      pollGraceMs,
    );
  }

  async #poll(): Promise<void> {
    const mark = (await Promise.all(this.#files.map(fileMark))).join();
    if (mark === this.#mark && this.#settled) return;
    this.#mark = mark;
    const now = await this.#read();
    // A half-written file may look valid but list fewer nodes, so two consecutive polls must agree.
    this.#settled = now === this.#seen;
    this.#seen = now;
    if (this.#settled && now !== this.#known) await this.apply();
  }

  get #files(): readonly string[] {
    return [
      ...(this.#file === null ? [] : [this.#file]),
      this.#config.keyFile,
      this.#config.joinFile,
      ...this.#tokenFiles,
      ...this.#caFiles,
    ];
  }

  /** Returns the contents of all files as one string, with the error message in place of an unreadable file. */
  async #read(files: readonly string[] = this.#files): Promise<string> {
    const texts = files.map((path) => readTextIfThere(path).catch((error: Error) => error.message));
    return JSON.stringify(await Promise.all(texts));
  }

  async #reload(): Promise<void> {
    try {
      const sources = await sourcesOf(this.#call);
      if (this.#file !== null && sources.file === undefined) {
        throw new CarillonError("config", `Cannot read the configuration ${this.#file}: it no longer exists`);
      }
      const files = new Map<string, string>();
      const readSecret = (path: string): string => {
        // It is polled even if this reload fails, because it may be created or completed later.
        this.#tokenFiles = [...new Set([...this.#tokenFiles, path])];
        return files.set(path, readTextNow(path)).get(path)!.trim();
      };
      const next = loadConfig({
        ...sources,
        ...this.#data && { data: this.#data },
        readSecret,
        ...this.#own && { own: this.#own },
      });
      checkStillProtected(this.#applied.tokens, next.tokens, files);
      checkStillExpiring(this.#applied.credentials, next.credentials);
      checkSafety(next, this.#call.on("insecure"));
      await this.#node.changeKeys(Object.fromEntries(next.keys));
      this.#node.changeTokens(next.tokens, next.credentials ?? []);
      this.#applied = next;
      this.#tokenFiles = next.tokenFiles;
      // A restart would not apply the policies either, once the cluster stores its configuration.
      const ignored = (await this.#node.admin.config()).version > 0
        ? ["[groups]", "[regions]", "[global]"]
        : [];
      const edited = changesNeedingRestart(this.#config, next);
      const changed = edited.filter((name) => !ignored.includes(name));
      if (!changed.includes("tls.ca") && await this.#read(this.#caFiles) !== await this.#ca) {
        changed.push("tls.ca");
      }
      await this.#checkRevoked(next);
      if (changed.length < edited.length) await this.#checkApplied(next);
      if (changed.length > 0) {
        this.#report(changed.join(), () => this.#node.tell({ kind: "config-waits", changed }));
      } else this.#reported = "";
    } catch (error) {
      const reason = (error as Error).message.split("\n")[0]!;
      this.#report(reason, () => this.#node.tell({ kind: "config-refused", reason }));
    }
  }

  /** Throws if the file revokes a peer's key that the cluster's stored configuration, which takes precedence, still admits. */
  async #checkRevoked({ keys, self }: Config): Promise<void> {
    const { nodes } = await this.#node.admin.config();
    const node = nodes.find(({ name, keys: stored }) => {
      const listed = keys.get(name);
      if (listed === undefined || stored.length === 0) return false;
      const isEdited = name !== self && listed.join() !== this.#config.keys.get(name)?.join();
      return listed.length === 0 || isEdited && !listed.some((key) => stored.includes(key));
    });
    if (node === undefined) return;
    throw errorFrom("config", {
      action: `revoke node "${node.name}" with ${
        keys.get(node.name)!.length === 0 ? "keys = []" : "another key"
      }`,
      text: "the cluster's stored configuration overrides [[nodes]]. Access tokens were reloaded",
      next: `carillon nodes remove ${node.name}`,
    });
  }

  /** Throws if the file has groups or policies that the cluster lacks. */
  async #checkApplied({ topology, data, durability }: Config): Promise<void> {
    const saved = await readIfThere({ data, durability }, this.#call.runtime);
    const notice = saved && differenceNotice(parseCluster(topology), topology, saved.document);
    if (notice !== null) throw new CarillonError("config", notice);
  }

  #report(what: string, tell: () => void): void {
    if (what === this.#reported) return;
    this.#reported = what;
    tell();
  }
}
