/**
 * Finds and verifies a backup on the operator's machine, which alone has the private key. The data is then streamed to a
 * command beside a node, because a platform's network may be closed to that machine. No disk stores it on the way.
 */
import { CarillonError } from "../../../../core/errors.ts";
import { extended, partsOf, reasonOf } from "../../../../core/reasons.ts";
import { type Joined, joinedFile, joinParts } from "../../../backups/restore/parts.ts";
import type { Selection } from "../../../backups/restore/restore.ts";
import { neededParts } from "../../../backups/stored/choice.ts";
import { identitiesIn } from "../../../backups/stored/encryption.ts";
import { findBackup, plain, type Search } from "../../../backups/stored/reading.ts";
import type { Ran } from "../../../runtime/subprocess.ts";
import { isDirectory, isThere, joinPath, readTextIfThere } from "../../../runtime/system.ts";
import { bytesText, count, span } from "../../../util/units.ts";
import { type Needed, selectionOf } from "../../backup/restore_selection.ts";
import type { Call } from "../../command.ts";
import { keyPath } from "../../deploy/backups.ts";
import type { DeployNode } from "../../deploy/platform.ts";
import { chunksOf } from "../../io/input.ts";
import type { Directory } from "../directory.ts";
import type { Rollout } from "../rollout.ts";
import { documentIn } from "../survey.ts";
import { complaintOf, quote } from "../workspace.ts";
import type { Opened } from "./destinations.ts";

export interface Verified extends Joined {
  readonly name: string;
  readonly series?: string | undefined;
  /** The lines of a plan. */
  readonly description: readonly string[];
}

const reportMs = 10_000;
const elsewhere =
  "name another location with --from. A directory of backups must be mounted on the new machines";

export class Backups {
  /** The operator has chosen the backup, or where it is. */
  readonly isChosen: boolean;
  readonly isNamed: boolean;
  readonly isPartial: boolean;
  readonly #call: Call;
  readonly #directory: Directory;
  readonly #open: () => Promise<Opened>;
  #opened: Opened | null = null;

  constructor(call: Call, directory: Directory, open: () => Promise<Opened>) {
    this.isNamed = call.text("backup") !== undefined;
    this.isChosen = this.isNamed || call.all("from").length > 0;
    this.isPartial = call.on("partial");
    this.#call = call;
    this.#directory = directory;
    this.#open = open;
  }

  /** Reads all of it. The operator's `--backup` overrides the name in the query. */
  async find(rollout: Rollout, query: Omit<Search, "identities" | "where">): Promise<Verified> {
    const call = this.#call;
    try {
      const identities = await this.#identities();
      const from = call.all("from");
      if (from.length > 0 && await isThere(from[0]!) && !await isDirectory(from[0]!)) {
        const files = from.map((name) => ({
          name,
          open: () => plain(chunksOf(call, name), identities, name),
        }));
        const joined = await rollout.during(joinParts(files));
        const cluster = joined.head.layout?.cluster ?? this.#directory.cluster;
        const notes = cluster === this.#directory.cluster
          ? []
          : [`warning: it is a backup of cluster "${cluster}"`];
        // A file keeps its name when it is saved again.
        return this.#verified(`${joined.head.at.replaceAll(":", "")}-file`, joined, notes);
      }
      const { destinations, failures } = this.#opened ??= await this.#open();
      for (const { message } of failures) rollout.say(`warning: ${message}`);
      const { backup, skipped, warnings, verify } = await findBackup(destinations, {
        ...query,
        cluster: this.#directory.cluster,
        name: call.text("backup") ?? query.name,
        identities,
        where: destinations.map(({ name }) => name).join(", "),
        whereToLook: elsewhere,
      });
      rollout.say(`verifying backup ${backup.name}`);
      const notes = [
        ...(query.groups ? neededParts(backup, query) : []).map(({ part, keys, logs }) =>
          `restore from its part ${part}, with ${count(keys, "key")} and ${count(logs, "log")}`
        ),
        ...[...new Set(skipped.map(({ why }) => why))].map((why) =>
          `skip ${count(skipped.filter((one) => one.why === why).length, "newer backup")}: ${why}`
        ),
        ...warnings.map((warning) => `warning: ${warning}`),
      ];
      const series = backup.parts[0]!.series ?? backup.series;
      return { ...this.#verified(backup.name, await rollout.during(verify()), notes), series };
    } catch (error) {
      if (!(error instanceof CarillonError) || partsOf(error).next !== undefined) throw error;
      const key = reasonOf(error)?.kind === "needs-identity"
        ? `, or put it at ${joinPath(this.#directory.path, keyPath)}`
        : "";
      throw extended(error, {
        remark: `${key}. Nothing was changed`,
        next: "carillon rollout restore --help",
      });
    }
  }

  /** Runs `backup restore` with these flags, which opens the data when all of it is back. */
  async write(rollout: Rollout, backup: Verified, via: DeployNode, flags: readonly string[]): Promise<void> {
    const { clock, say } = rollout;
    const words = ["--existing", "keep", ...flags, ...this.isPartial ? ["--partial"] : []];
    let failure: unknown = null;
    async function* stream(isDry: boolean, only?: Selection): AsyncGenerator<Uint8Array> {
      let [bytes, toldAt] = [0, clock.mono()];
      try {
        for await (const chunk of joinedFile(backup, backup.name, only)) {
          yield chunk;
          if (isDry) return;
          bytes += chunk.byteLength;
          if (clock.mono() - toldAt < reportMs) continue;
          say(`sent ${bytesText(bytes)}`);
          toldAt = clock.mono();
        }
      } catch (error) {
        failure = error;
      }
    }
    const send = (isDry: boolean, only?: Selection): Promise<Ran> => {
      const script = `carillon backup restore - ${words.map(quote).join(" ")}${
        isDry ? " --dry-run --json" : ""
      }`;
      return rollout.during(rollout.driver.exec(via, script, { stream: stream(isDry, only) }));
    };
    // Only the cluster knows what has moved to a group since the backup. It needs just the head to tell.
    let ran = flags.includes("--group") ? await send(true) : null;
    if (ran === null || ran.code === 0) {
      const needed = ran && (documentIn(ran) as { readonly needed?: Needed } | null)?.needed;
      say(`writing the data of backup ${backup.name} at ${via.name}`);
      ran = await send(false, needed ? selectionOf(needed) : undefined);
    }
    if (failure !== null) throw failure;
    // The command that it suggests would lack its input.
    const lines = ran.stderr.split("\n").filter((line) => line.trim() !== "" && !/^\s*try: /.test(line));
    for (const line of ran.code === 0 ? lines : lines.slice(0, -1)) say(line);
    if (ran.code === 0) return;
    throw new CarillonError(
      "internal",
      `Cannot finish the restore at ${via.name}: ${
        complaintOf({ ...ran, stderr: lines.at(-1)?.replace(/^✗ /, "") ?? "" })
      }. ` +
        `The data stays closed; "carillon rollout run --dir ${
          quote(this.#directory.path)
        } -- backup open" opens it as it is`,
      { facts: { exit: ran.code } },
    );
  }

  async close(): Promise<void> {
    await Promise.all(this.#opened?.destinations.map((destination) => destination.close()) ?? []);
  }

  #verified(name: string, joined: Joined, notes: readonly string[]): Verified {
    const { at, keys, logs } = joined.head;
    const age = span(Math.max(0, this.#call.runtime.clock.unixMs() - Date.parse(at)));
    const first = `use backup ${name}, made at ${at} (${age} ago), with ${count(keys, "key")} and ${
      count(logs, "log")
    } in all`;
    return { ...joined, name, description: [first, ...notes] };
  }

  async #identities(): Promise<string[]> {
    const given = this.#call.all("identity");
    const identities: string[] = [];
    for (const path of given.length > 0 ? given : [joinPath(this.#directory.path, keyPath)]) {
      const text = await readTextIfThere(path);
      if (text !== null) identities.push(...identitiesIn(text, path));
      else if (given.length > 0) this.#call.fail(`there is no file ${path}`);
    }
    return identities;
  }
}
