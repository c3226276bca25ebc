/**
 * Markers: empty files in the data directory, each of which states one fact by its name. Operators and shell scripts can set
 * and delete them, and a release ignores those that it does not know. The names never change, since a rollback must find them.
 */
import type { Disk } from "../../runtime.ts";

/** `Value` is what follows the name, as in `hold-level-6`: one number, or nothing. */
class Marker<Value extends readonly [] | readonly [number]> {
  readonly #name: string;

  constructor(name: string) {
    this.#name = name;
  }

  file(...value: Value): string {
    return [this.#name, ...value].join("-");
  }

  async isSet(disk: Disk, ...value: Value): Promise<boolean> {
    return (await disk.list()).includes(this.file(...value));
  }

  /** The numbers for which it is set, in ascending order. */
  async numbers(disk: Disk): Promise<number[]> {
    const pattern = new RegExp(`^${this.#name}-(\\d+)$`);
    return (await disk.list()).flatMap((file) => pattern.exec(file)?.[1] ?? []).map(Number).sort((a, b) =>
      a - b
    );
  }

  /** Durable when it resolves. */
  set(disk: Disk, ...value: Value): Promise<void> {
    return disk.replace(this.file(...value), new Uint8Array());
  }

  clear(disk: Disk, ...value: Value): Promise<void> {
    return disk.remove(this.file(...value));
  }
}

/**
 * Former peers have dialled this node before it had a journal (founding.ts). Without the marker, a supervisor would restart
 * the node until one attempt misses them.
 */
export const dialledMarker: Marker<[]> = new Marker("dialled");

/**
 * This journal began empty, and is not known to be the node's first (recover.ts). The id ties the marker to one journal, in
 * case an operator restores another into the directory.
 */
export const unconfirmedMarker: Marker<[journal: number]> = new Marker("unconfirmed");

/**
 * An upgrade is held at this command level (hold.ts), so a later one is not. It can be set beside a node that still runs the
 * earlier release.
 */
export const holdMarker: Marker<[level: number]> = new Marker("hold-level");
