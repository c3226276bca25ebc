/** The systems of a comparison. One that is missing or fails is left out, and the page says so. */
import type { Peer } from "../systems/contender.ts";
import { type Settings, table } from "./experiment.ts";

export interface Lineup {
  readonly systems: (Peer["notes"] & { readonly name: string; readonly version: string })[];
  /** A sentence for each system that was left out. */
  readonly absent: string[];
}

const titles: Readonly<Record<string, string>> = {
  bullmq: "BullMQ on Redis",
  carillon: "Carillon",
  nats: "NATS",
  mariadb: "MariaDB",
  zookeeper: "ZooKeeper",
};

export const titleOf = ({ name }: Peer): string => titles[name] ?? name;

export class Peers {
  readonly lineup: Lineup = { systems: [], absent: [] };
  readonly #dropped = new Set<Peer>();
  readonly #settings: Settings;

  constructor(settings: Settings) {
    this.#settings = settings;
  }

  /** Runs a step of a system, unless that is left out. Only Carillon's failure fails the experiment. */
  async attempt<T>(peer: Peer, step: () => Promise<T>): Promise<T | null> {
    if (this.#dropped.has(peer)) return null;
    const name = titleOf(peer);
    if (!peer.installed()) {
      const install = peer.install ?? `apt-get install ${peer.debian}`;
      return this.#drop(peer, `${name} is left out. Install it with \`${install}\`.`);
    }
    if (!this.lineup.systems.some((system) => system.name === name)) {
      this.lineup.systems.push({ name, version: versionOf(peer), ...peer.notes });
    }
    try {
      return await step();
    } catch (error) {
      if (peer.debian === null) throw error;
      const cause = (error as Error).message.split("\n")[0]!.replaceAll("`", "'");
      return this.#drop(peer, `${name} failed, and its remaining figures are missing: \`${cause}\`.`);
    }
  }

  #drop(peer: Peer, note: string): null {
    this.#dropped.add(peer);
    this.lineup.absent.push(note);
    this.#settings.say(note);
    return null;
  }
}

/** The upstream version, without Debian's epoch and revision. */
function versionOf({ debian }: Peer): string {
  if (debian === null || Bun.which("dpkg-query") === null) return "";
  const { stdout } = Bun.spawnSync(["dpkg-query", "--show", "--showformat", "${Version}", debian]);
  return /\d+(\.\d+)+/.exec(stdout.toString())?.[0] ?? "";
}

/** What each system of these comparisons promises. */
export function promises(lineups: readonly Lineup[]): string {
  const rows = new Map(
    lineups.flatMap(({ systems }) => systems).map(({ name, version, durability, reads }) => {
      const title = `${name} ${version}`.trim();
      return [title, [title, durability, reads]];
    }),
  );
  return rows.size === 0
    ? ""
    : table(["system", "acknowledges a write when", "reads"], [...rows.values()], 3);
}

export interface Comparison {
  /** What is compared, so that it follows "Carillon's". */
  readonly load: string;
  readonly peer: string;
  /** Carillon ÷ the other system, for each round. */
  readonly values: readonly number[];
  /** Lower is better. */
  readonly isCost?: boolean;
}
