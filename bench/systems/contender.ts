/** The description of a system in a comparison. */
import type { Dialect, Transport } from "../protocols/request.ts";
import type { System } from "./processes.ts";

export interface Peer {
  readonly name: string;
  /** Its Debian package; null for this project. */
  readonly debian: string | null;
  /** The command that installs it, if the package is not enough. */
  readonly install?: string;
  installed(): boolean;
  /** Starts its servers, which keep their data in a new directory below `directory`. */
  start(directory: string): Promise<System>;
  readonly notes: {
    /** What an acknowledgement guarantees. */
    readonly durability: string;
    readonly reads: string;
  };
}

/** A system of three nodes that the raw-socket load generator can reach. */
export interface Contender extends Peer {
  readonly dialect: Dialect;
  readonly transport: Transport;
}
