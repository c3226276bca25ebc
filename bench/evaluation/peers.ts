/** The systems of a comparison. One that is missing or fails is left out, and the page says so. */
import type { Peer } from "../systems/contender.ts";
import { figure, type Settings, table } from "./experiment.ts";

export interface Lineup {
  readonly systems: (Peer["notes"] & { readonly name: string; readonly version: string })[];
  /** A sentence for each system that was left out. */
  readonly absent: string[];
}

const titles: Readonly<Record<string, string>> = {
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
      return this.#drop(peer, `${name} is left out. Install it with \`apt-get install ${peer.debian}\`.`);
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

/** What each system promises, and which are missing. */
export function promises({ systems, absent }: Lineup, withReads: boolean): string[] {
  const columns = withReads ? 3 : 2;
  const rows = systems.map(({ name, version, durability, reads }) =>
    [`${name} ${version}`.trim(), durability, reads].slice(0, columns)
  );
  return [
    table(["system", "acknowledges a write when", "reads"].slice(0, columns), rows, columns),
    absent.join(" "),
  ];
}

/** `ratio`: how many times better the other system is. */
export interface Comparison {
  readonly peer: string;
  readonly where: string;
  readonly ratio: number;
}

/** Lists every case in which another system is better. */
export function losses(what: string, comparisons: readonly Comparison[]): string {
  if (!comparisons.some(({ ratio }) => Number.isFinite(ratio))) return "";
  const lost = Map.groupBy(comparisons.filter(({ ratio }) => ratio > 1), ({ peer }) => peer);
  if (lost.size === 0) return `Carillon loses no case in ${what}.`;
  const parts = [...lost].map(([peer, cases]) =>
    `to ${peer} in ${cases.map(({ where, ratio }) => `${where} (${figure(ratio)}×)`).join(", ")}`
  );
  return `**Carillon loses in ${what}** ${parts.join("; ")}.`;
}
