/** The checked settings of scheduled backups. */
import type { S3Credentials } from "../destinations/destination.ts";
import type { Location } from "../destinations/location.ts";

export interface BackupPlan {
  /** Throws `config` if the region has no destination. */
  readonly locationOf: (region: string) => Location;
  /** Whole seconds. */
  readonly everyMs: number;
  readonly keep: number;
  readonly keepDays: number;
  readonly recipients: readonly string[];
  readonly credentials: () => S3Credentials;
  /** The path of a PEM file, or PEM text. */
  readonly ca: string | undefined;
}
