/** The settings of scheduled backups. */
import { readDuration } from "../../services/call/arguments/duration.ts";
import { refined, reject } from "../util/schema.ts";
import { between, name } from "./read.ts";

export interface BackupCredentials {
  readonly accessKeyId: string;
  readonly secretAccessKey: string;
  readonly sessionToken?: string;
}

export interface BackupSettings {
  /** A directory, or `s3://BUCKET/PREFIX`. `{region}` in it stands for the node's region. */
  readonly to?: string;
  /** Destinations of single regions, instead of `to`. */
  readonly regions?: Readonly<Record<string, string>>;
  /** Default "1h". */
  readonly every?: string;
  /** The number of complete backups to keep. Default 24. */
  readonly keep?: number;
  /** Also keeps the first complete backup of each of this many days (UTC). Default 7, or 0 if `keep` is set. */
  readonly keepDays?: number;
  /** Public keys of age. Required for S3, where `[]` stores the backups unencrypted. */
  readonly recipients?: readonly string[];
  /** The URL of the S3 server. There is no default. */
  readonly endpoint?: string;
  /** Default: the region in the endpoint's name, else us-east-1. */
  readonly s3Region?: string;
  /** The CAs of the S3 server: the path of a PEM file, or PEM text. Default: the system's. */
  readonly ca?: string;
  /** Required for S3. A function is called for each request. */
  readonly credentials?: BackupCredentials | (() => BackupCredentials);
}

export const defaultBackup = { every: "1h", keep: 24, keepDays: 7 } as const;
export const backupKeep = between(1, 10_000);
export const backupKeepDays = between(0, 10_000);
/** A backup's name has its time in seconds. */
export const backupEvery = refined(name, (value) => {
  const ms = /[a-z]/i.test(value) ? readDuration(value, { minMs: 1_000, maxMs: 31 * 86_400_000 }) : null;
  return typeof ms === "number" && ms % 1_000 === 0
    ? value
    : reject('must be a duration in whole seconds up to 31 days, such as "15m", "1h" or "1d"');
});
