/** Replaying dead letters. */
import type { CallOptions, Version } from "./common.ts";

export interface ReplayOptions extends CallOptions {
  /** At most this many, the oldest first. Default: all that exist when the call begins. */
  readonly limit?: number;
  /** Gives them up instead. They stay in their log, but are no longer counted or replayed. */
  readonly discard?: boolean;
  /** Only those in this dead-letter log. Default: in all that the consumer has used. */
  readonly failures?: string;
}

export interface Replayed {
  /** The number of dead letters that were replayed or discarded. */
  readonly count: number;
  /** The number that cannot be replayed: they have no content, or belong to a deleted log of the same name. */
  readonly skipped: number;
  readonly position: Version;
}
