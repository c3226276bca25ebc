/** Turns `[backup]` of a configuration into the option of a node, and that into a checked plan. */
import { readDuration } from "../../services/call/arguments/duration.ts";
import { isS3, locationOfRegion, parseLocation } from "../backups/destinations/location.ts";
import type { BackupPlan } from "../backups/schedule/plan.ts";
import {
  type BackupCredentials,
  backupEvery,
  backupKeep,
  backupKeepDays,
  type BackupSettings,
  defaultBackup,
} from "./backup.ts";
import { name, read, refuse } from "./read.ts";
import type { Values } from "./values.ts";

/** Empty if no destination is set. Throws `config`. */
export function backupOf(values: Values): { readonly backup?: BackupSettings } {
  const [to, regions] = [values.get("backup.to"), values.get("backup.regions")];
  if (to === null && regions === null) return {};
  const [endpoint, s3Region] = [values.get("backup.endpoint"), values.get("backup.s3Region")];
  const ca = values.get("backup.ca");
  // A flag or a variable cannot be an empty list.
  const recipients = values.get("backup.recipients")?.filter((key) => key !== "none");
  // `config show` would print a private key.
  if (recipients?.some((key) => !key.startsWith("age1"))) {
    refuse(
      `${values.place("backup.recipients")}: each must be an age public key (age1…), never a private one`,
    );
  }
  const located = (key: "backup.to" | "backup.regions", text: string): string =>
    text.includes("://") ? text : values.path(key, text);
  const entryOf = (text: string): [string, string] => {
    const [, region, location] = /^([\w.-]+)=(.+)$/.exec(text) ??
      refuse(`${values.place("backup.regions")}: each must look like "fra=s3://BUCKET/PREFIX"`);
    return [region!, located("backup.regions", location!)];
  };
  const secret = (key: `backup.${keyof BackupCredentials}`): string => {
    const [first, ...more] = values.secrets(key);
    return more.length === 0 ? first!.trim() : refuse(`${values.place(key)}: it must be one string`);
  };
  const backup: BackupSettings = {
    ...to !== null && { to: located("backup.to", to) },
    ...regions !== null && { regions: Object.fromEntries(regions.map(entryOf)) },
    every: values.get("backup.every"),
    keep: values.get("backup.keep"),
    keepDays: values.get("backup.keepDays") ?? (values.isGiven("backup.keep") ? 0 : defaultBackup.keepDays),
    ...recipients && { recipients },
    ...endpoint !== null && { endpoint },
    ...s3Region !== null && { s3Region },
    ...ca !== null && { ca },
    // They are read when they are used: a rotation needs no restart, and commands need no access to them.
    ...values.isGiven("backup.accessKeyId") && values.isGiven("backup.secretAccessKey") && {
      credentials: () => ({
        accessKeyId: secret("backup.accessKeyId"),
        secretAccessKey: secret("backup.secretAccessKey"),
        ...values.isGiven("backup.sessionToken") && { sessionToken: secret("backup.sessionToken") },
      }),
    },
  };
  backupPlanOf(backup);
  return { backup };
}

/** Throws `config`. */
export function backupPlanOf(given: BackupSettings): BackupPlan {
  const { to, regions = {}, endpoint, s3Region, ca, credentials } = given;
  const all = [...to === undefined ? [] : [to], ...Object.values(regions)];
  if (all.length === 0) refuse("the settings of backup: they need backup.to or backup.regions");
  const defaults = { endpoint, s3Region, endpointName: "backup.endpoint" };
  for (const text of all) parseLocation(read(name, text, "backup.to"), defaults);
  if (all.some(isS3) && credentials === undefined) {
    refuse("backup.to: S3 needs backup.accessKeyId and backup.secretAccessKey");
  }
  // A directory is as private as the data directory, but a bucket's provider can read it.
  if (all.some(isS3) && !given.recipients) {
    refuse(
      "backup.to: S3 needs backup.recipients. Set it to the public key from age-keygen, " +
        'or to [] ("none" in a flag or variable) to store the backups unencrypted',
    );
  }
  return {
    locationOf(region) {
      const text = Object.hasOwn(regions, region) ? regions[region] : to;
      if (text === undefined) refuse(`backup.regions: it lacks region "${region}"; add it, or set backup.to`);
      return locationOfRegion(text, defaults, region);
    },
    everyMs: readDuration(read(backupEvery, given.every ?? defaultBackup.every, "backup.every")) as number,
    keep: read(backupKeep, given.keep ?? defaultBackup.keep, "backup.keep"),
    keepDays: read(
      backupKeepDays,
      given.keepDays ?? (given.keep === undefined ? defaultBackup.keepDays : 0),
      "backup.keepDays",
    ),
    recipients: [given.recipients ?? []].flat(),
    credentials: typeof credentials === "function" ? credentials : () => credentials!,
    ca,
  };
}
