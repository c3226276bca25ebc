/** One run of a rollout: what it is given, and the checks, waits and commands that its steps share. It does no I/O itself. */
import { CarillonError } from "../../../core/errors.ts";
import { sleep, type Timers } from "../../util/timer.ts";
import { span } from "../../util/units.ts";
import type { DeployNode, Plan } from "../deploy/platform.ts";
import type { Driver, Location } from "./driver.ts";
import type { FileLayout } from "../layout/layout.ts";
import { Interruption } from "./interruption.ts";
import { Lock, type Owner } from "./lock.ts";
import { obstacleTo } from "./quorum.ts";
import type { AskImage, Release } from "../deploy/release.ts";
import type { Roles } from "./roles.ts";
import {
  documentIn,
  isDown,
  isUnreachable,
  sight,
  type Sighting,
  type Survey,
  survey,
  troubleOf,
  witnessOf,
} from "./survey.ts";
import { complaintOf, quote } from "./workspace.ts";

/** What the steps read and write in the deployment directory. */
export interface Records extends Pick<Plan, "label" | "nodes" | "regions"> {
  /** What the directory would install; null if that is unknown. */
  releaseOf?(ask: AskImage): Promise<Release | null>;
  /** For printed commands. Default: the current directory. */
  readonly path?: string;
  /** Those that have yet to be set. A rollout of only this machine keeps none. */
  savedRoles?(): Promise<Roles>;
  saveRoles?(roles: Roles): Promise<void>;
  /** The setting `cluster.id`. Undefined removes it. */
  clusterId?(): Promise<string | undefined>;
  setClusterId?(id: string | undefined): Promise<void>;
  /** Where the cluster of that id was last seen. A rollout of only this machine keeps no such record. */
  location?(): Promise<Location | null>;
  saveLocation?(location: Location): Promise<void>;
  hasInvitation(node: string): Promise<boolean>;
  /** Null deletes it. */
  saveInvitation(node: string, invitation: string | null): Promise<void>;
  /** The public keys of the node's key file; none if the directory has no such file. */
  keysOf(node: string): Promise<readonly string[]>;
  /** The serial number of the node's certificate; null if the directory has none for it. */
  serialOf(node: string): Promise<string | null>;
  /** Whether Prometheus is to scrape the node, and to alert if it is down. */
  setScraped(node: string, isScraped: boolean): Promise<void>;
}

/** Calls `use` with a driver that installs the files that a node had before this rollout. */
export type Previous = (use: (driver: Driver) => Promise<void>) => Promise<void>;

export interface Layouts {
  /** The one that was last applied, and the directory's. */
  readonly before: FileLayout;
  readonly file: FileLayout;
  readonly isEdited: boolean;
  /** That of a rollout that has ended before all its edits were applied. */
  readonly attempted: FileLayout | null;
  /** The one from before the edits that have had no effect. */
  readonly ignored: FileLayout | null;
}

/** Relates the directory's files to those of the nodes. */
export interface Ledger {
  /** Shows what differs, unless `isQuiet`. Throws if the nodes have files that the directory has not seen. It precedes the other calls. */
  review(rollout: Rollout, found: Survey, options?: { readonly isQuiet?: boolean }): Promise<void>;
  /** Whether the node's configuration or secrets differed, whichever files it was started from. */
  isAltered(node: DeployNode): boolean;
  /** The configuration files from which the node may have been started, if its files differ in nothing but policies. */
  equivalentConfigs?(node: DeployNode): readonly Uint8Array[];
  /** Null for a new cluster. */
  layouts?(): Layouts | null;
  /** Records that no edit is outstanding, on the nodes that `record` was given. `hasIgnored`: some have had no effect. */
  markApplied?(rollout: Rollout, hasIgnored: boolean): Promise<void>;
  /** Must precede the node's installation. Null if it had no other files. */
  previousOf(rollout: Rollout, node: DeployNode): Promise<Previous | null>;
  /** Records that the nodes work with the directory's files. */
  record(rollout: Rollout, nodes: readonly DeployNode[]): Promise<void>;
}

export interface RolloutOptions {
  readonly ledger: Ledger;
  readonly driver: Driver;
  readonly records: Records;
  readonly owner: Owner;
  readonly clock: Pick<Timers, "mono" | "after">;
  /** The limit of each wait. */
  readonly limitMs: number;
  /** The steps only report what they would do. */
  readonly isDryRun: boolean;
  say(line: string): void;
  /** Gets the first survey, before any node is locked or changed. It throws to stop the rollout. */
  readonly verify?: (found: Survey) => Promise<void>;
}

const pollMs = 1_000;
/** A check may fail for a moment: ssh drops a connection, or a node has yet to reload its token. */
const attemptsMax = 5;
/** A wait is reported once it has lasted this long, and then at most at this interval. */
const reportMs = 5_000;
/** A node may exit once and then start, so it must be seen down this often. */
const crashesMax = 3;
const renewLockMs = 60_000;
/** Each attempt to reach a dead machine lasts until a timeout. One that no step needs is left alone for this long. */
const unreachableMs = 60_000;

export class Rollout {
  readonly ledger: Ledger;
  readonly driver: Driver;
  readonly records: Records;
  readonly clock: RolloutOptions["clock"];
  readonly isDryRun: boolean;
  readonly say: (line: string) => void;
  readonly limitMs: number;
  readonly #lock: Lock;
  readonly #interruption = new Interruption();
  #verify: RolloutOptions["verify"];
  #locked: readonly DeployNode[] = [];
  #lockedAt = 0;
  readonly #crashes = new Map<string, number>();
  #unreachable: { readonly seen: Survey["seen"]; readonly until: number } | null = null;

  constructor({ driver, ledger, records, owner, clock, limitMs, isDryRun, say, verify }: RolloutOptions) {
    this.#verify = verify;
    this.driver = this.#interruption.guarding(driver);
    this.records = records;
    this.ledger = ledger;
    this.clock = clock;
    this.isDryRun = isDryRun;
    this.say = (line) => this.#interruption.isStopped ? undefined : say(line);
    this.limitMs = limitMs;
    this.#lock = new Lock(driver, owner, records.label);
  }

  /** Lets no step use the driver again, and throws `cancelled` when `end` may follow. */
  interrupt(): Promise<never> {
    return this.#interruption.stop(this.clock);
  }

  /** Must follow the last step, also after an error. */
  end(): Promise<void> {
    return this.#lock.release();
  }

  /** Throws if one of the nodes that `needed` picks cannot be checked. The others then merely do not count as ready. */
  async look(needed: (found: Survey) => readonly DeployNode[] = () => []): Promise<Survey> {
    const found = await this.#retried(async () => {
      const known = this.#unreachable !== null && this.clock.mono() < this.#unreachable.until
        ? this.#unreachable
        : null;
      // If a check fails, the next attempt asks every node.
      this.#unreachable = null;
      const found = await survey(this.driver, this.records.nodes, known?.seen ?? new Map());
      for (const { name } of needed(found)) checked(found.seen.get(name)!);
      const seen = new Map([...found.seen].filter(([, one]) => isUnreachable(one)));
      if (seen.size > 0) {
        this.#unreachable = { seen, until: known?.until ?? this.clock.mono() + unreachableMs };
      }
      return found;
    });
    await this.#verify?.(found);
    this.#verify = undefined;
    return found;
  }

  /** Like `look`, but no other rollout is at work from before the survey. */
  async lookAlone(needed?: (found: Survey) => readonly DeployNode[]): Promise<Survey> {
    const first = await this.look(needed);
    if (this.isDryRun || first.responding.length === 0) return first;
    await this.#hold(first.responding);
    return await this.look(needed);
  }

  /** Throws if the node cannot be checked. */
  lookAt(node: DeployNode): Promise<Sighting> {
    return this.#retried(async () => checked(await sight(this.driver, node)));
  }

  /** Polls until `obstacle` returns null. `what` completes "waiting until". At the limit, throws `timeout`. */
  async until(what: string, obstacle: () => Promise<string | null>, node?: DeployNode): Promise<void> {
    const start = this.clock.mono();
    for (let toldAt = start, told = "";; await sleep(this.clock, pollMs)) {
      const reason = await obstacle();
      if (reason === null) return;
      const now = this.clock.mono();
      if (now - start >= this.limitMs) {
        const log = node === undefined ? "" : `. Its log: ${this.driver.logOf(node)}`;
        throw new CarillonError(
          "timeout",
          `Cannot wait longer than ${span(this.limitMs)} until ${what}: ${reason}${log}`,
        );
      }
      if (now - toldAt >= (reason === told ? 6 : 1) * reportMs) {
        this.say(`waiting until ${what} (${span(now - start)} of ${span(this.limitMs)}): ${reason}`);
        [toldAt, told] = [now, reason];
      }
      if (now - this.#lockedAt >= renewLockMs) await this.#hold(this.#locked);
    }
  }

  /** For a node that was just started. Unless `mustServe`, it only has to respond. */
  untilReady(node: DeployNode, mustServe: boolean = true): Promise<void> {
    return this.until(`${node.name} ${mustServe ? "is ready" : "responds"}`, async () => {
      const sighting = await this.lookAt(node);
      await this.noticeCrash(node, sighting);
      const trouble = !mustServe && sighting.kind === "responds" ? null : troubleOf(sighting);
      return trouble === null ? null : `it ${trouble}`;
    }, node);
  }

  /** For each poll of a node that was just started. Throws its error, with the fact `crashed`, if it keeps exiting. */
  async noticeCrash(node: DeployNode, sighting: Sighting | undefined): Promise<void> {
    const { name } = node;
    const log = isDown(sighting) ? await this.#retried(() => this.driver.crashOf(node)) : null;
    if (log === null) return;
    this.#crashes.set(name, (this.#crashes.get(name) ?? 0) + 1);
    if (this.#crashes.get(name)! < crashesMax) return;
    this.#crashes.clear();
    throw new CarillonError(
      "config",
      `Cannot start ${name}: ${log || "its process exits"}. Its log: ${this.driver.logOf(node)}`,
      { facts: { crashed: true } },
    );
  }

  /** Makes another driver stop with this rollout. */
  guarding(driver: Driver): Driver {
    return this.#interruption.guarding(driver);
  }

  /**
   * Two processes must never run as one node. One that is down on its machine may run on another, if a host name has
   * been reassigned or this copy of the directory is outdated. Returns a survey in which none of `nodes` does.
   */
  async untilNoTwin(first: Survey, nodes: (found: Survey) => readonly DeployNode[]): Promise<Survey> {
    const twinIn = (found: Survey): string | null => {
      const { name } =
        nodes(found).find(({ name }) =>
          isDown(found.seen.get(name)) && witnessOf(name, found) !== undefined
        ) ?? {};
      return name === undefined
        ? null
        : `${name} is not running where the directory expects it, but ${
          witnessOf(name, found)
        } is connected to it`;
    };
    let found = first;
    if (twinIn(first) === null) return first;
    await this.until("no node runs elsewhere", async () => twinIn(found = await this.look(nodes)));
    return found;
  }

  /** Returns when every group can do without the node, and this rollout alone may use that. */
  async untilSpared(
    node: DeployNode,
    needed?: (found: Survey) => readonly DeployNode[],
    obstacle: typeof obstacleTo = obstacleTo,
  ): Promise<void> {
    await this.until(`the cluster can spare ${node.name}`, async () => {
      await this.#hold(this.#locked);
      const found = await this.look(needed);
      const isLocked = found.responding.every((one) => this.#locked.includes(one));
      return obstacle(
        node.name,
        isLocked ? found : await this.lookAlone(needed),
        this.driver,
        (text) => this.say(`warning: ${text}`),
      );
    });
  }

  /** Runs a `carillon` command on `via` or on a node that is in service, and returns its result. */
  async command(words: readonly string[], via?: DeployNode): Promise<unknown> {
    via ??= (await this.look()).responding[0];
    const action = `run "carillon ${words.join(" ")}"`;
    if (via === undefined) throw new CarillonError("unreachable", `Cannot ${action}: no node responds`);
    const script = `carillon ${words.map(quote).join(" ")} --ndjson`;
    const ran = await this.driver.exec(via, script);
    const said = documentIn(ran) as { error?: { message: string } } | null;
    if (ran.code === 0) return said;
    const reason = said?.error?.message ?? complaintOf({ ...ran, stdout: "" });
    throw new CarillonError("internal", `Cannot ${action} on ${via.name}: ${reason}`);
  }

  /** Keeps the lock during a step that may outlast it. */
  async during<T>(step: Promise<T>): Promise<T> {
    let renewal: Promise<unknown> = Promise.resolve();
    const renew = (): void => {
      renewal = this.#hold(this.#locked).catch(() => {});
      cancel = this.clock.after(renewLockMs, renew);
    };
    let cancel = this.clock.after(renewLockMs, renew);
    try {
      return await step;
    } finally {
      cancel();
      await renewal;
    }
  }

  /** Announces a step. False in a dry run, which must skip it. */
  begins(doing: string, would: string): boolean {
    this.#interruption.guard(() => this.say(this.isDryRun ? `would ${would}` : doing));
    return !this.isDryRun;
  }

  async #hold(nodes: readonly DeployNode[]): Promise<void> {
    this.#locked = await this.#interruption.guard(() => this.#lock.hold(nodes));
    this.#lockedAt = this.clock.mono();
  }

  async #retried<T>(check: () => Promise<T>): Promise<T> {
    for (let attempt = 1;; attempt++) {
      try {
        return await check();
      } catch (error) {
        if (attempt === attemptsMax || this.#interruption.isStopped) throw error;
        if (attempt === 1 && error instanceof CarillonError) this.say(`trying again: ${error.message}`);
        await sleep(this.clock, pollMs);
      }
    }
  }
}

/** A command to paste. Without `--dir`, it could apply to another deployment. */
export function rolloutLine({ path = "." }: Pick<Records, "path">, words: string): string {
  return `carillon rollout ${words} --dir ${quote(path)}`;
}

function checked(sighting: Sighting): Sighting {
  if (sighting.kind === "failed") throw sighting.error;
  return sighting;
}
