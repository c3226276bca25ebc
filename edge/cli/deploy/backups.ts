/** The flags of `deploy` that schedule backups. */
import { isS3 } from "../../backups/destinations/location.ts";
import { identitiesIn, newIdentityFile, recipientsOf } from "../../backups/stored/encryption.ts";
import { section } from "../../config/toml_text.ts";
import { joinPath, readTextIfThere } from "../../runtime/system.ts";
import type { Call } from "../command.ts";
import { word } from "../failure.ts";
import { type FileSetting, settingsIn } from "./carried.ts";
import type { Cluster } from "./cluster.ts";
import { configFile, nodeFilesDirectory, type Secret, secretPaths, secretsDirectory } from "./files.ts";

/** No node gets it. */
export const keyPath: string = `${secretsDirectory}/backup.key`;
const credentials = [
  ["backup.accessKeyId", "AWS_ACCESS_KEY_ID", "backup-access-key-id"],
  ["backup.secretAccessKey", "AWS_SECRET_ACCESS_KEY", "backup-secret-access-key"],
] as const;
const token = ["backup.sessionToken", "AWS_SESSION_TOKEN", "backup-session-token"] as const;

/** Adds the settings and secrets that the flags ask for. Writes nothing yet. */
export async function withBackups(
  call: Call,
  cluster: Cluster,
  directory: string,
): Promise<Cluster> {
  const [to, endpoint, every] = ["to", "endpoint", "every"].map((name) => call.text(`backup-${name}`));
  const [encrypts, isPlain] = [call.on("backup-encrypt"), call.on("backup-unencrypted")];
  if (encrypts && isPlain) call.fail("give --backup-encrypt or --backup-unencrypted, not both");
  if (to === undefined) {
    if (endpoint ?? every ?? (encrypts || isPlain)) call.fail("the other --backup flags need --backup-to");
    return await withEarlierBackups(cluster, joinPath(directory, configFile));
  }
  if (isS3(to) && endpoint === undefined && !/[?&]endpoint=/.test(to)) {
    call.fail("--backup-to s3://… needs --backup-endpoint, such as https://s3.eu-central-1.amazonaws.com");
  }
  const settings: FileSetting[] = Object.entries({ to, endpoint, every })
    .flatMap(([name, value]) => value === undefined ? [] : [{ key: `backup.${name}`, value }]);
  const files: Secret[] = [];
  const notes: string[] = [];
  const own = cluster.settings.filter(({ key }) => key.startsWith("backup."));
  // A token belongs to one access key, so both come from the environment, or both stay.
  const hasKey = isS3(to) && Boolean(call.environment.AWS_ACCESS_KEY_ID?.trim());
  const hasToken = hasKey && Boolean(call.environment.AWS_SESSION_TOKEN?.trim());
  if (
    hasKey && own.some(({ key }) => key === "backup.accessKeyId") &&
    hasToken !== own.some(({ key }) => key === token[0])
  ) {
    const where = `[backup] in ${cluster.file!.path}`;
    call.fail(
      hasToken
        ? `AWS_SESSION_TOKEN is set, so these credentials will expire; to use them, add sessionToken = "file:${nodeFilesDirectory}/${
          token[2]
        }" to ${where}`
        : `AWS_SESSION_TOKEN is not set; to use a permanent access key, remove sessionToken from ${where}`,
    );
  }
  for (const [key, variable, name] of isS3(to) ? [...credentials, ...hasToken ? [token] : []] : []) {
    const path = joinPath(directory, secretPaths.node, name);
    const before = await readTextIfThere(path);
    const given = call.environment[variable]?.trim();
    const text = given
      ? `${given}\n`
      : before ?? call.fail(`--backup-to s3://… needs the variable ${variable}`);
    files.push({ path, text: text === before ? null : text, isRenewed: before !== null, purpose: key });
    settings.push({ key, value: `file:${nodeFilesDirectory}/${name}` });
  }
  if (hasToken) {
    notes.push(
      "AWS_SESSION_TOKEN is set, so these credentials will expire, and backups will then fail: before that, " +
        `repeat this command with new ones, and run carillon rollout up --dir ${word(directory)}`,
    );
  }
  if (encrypts) {
    const path = joinPath(directory, keyPath);
    const before = await readTextIfThere(path);
    const text = before ?? await newIdentityFile();
    files.push({ path, text: before === null ? text : null, purpose: "decrypts the backups" });
    settings.push({ key: "backup.recipients", value: await recipientsOf(identitiesIn(text, path)) });
    notes.push(`keep a copy of ${path} elsewhere: no node has it, and no backup can be restored without it`);
  } else if (isPlain) settings.push({ key: "backup.recipients", value: [] });
  else if (isS3(to) && !own.some(({ key }) => key === "backup.recipients")) {
    call.fail("--backup-to s3://… needs --backup-encrypt, or --backup-unencrypted");
  }
  if (!isS3(to)) {
    notes.push(`mount storage at ${to} that outlasts the machines, writable for the nodes' user`);
  }
  const isSet = ({ key, value }: FileSetting): boolean =>
    own.some((one) => one.key === key && String(one.value) === String(value));
  if (own.length > 0 && !settings.every(isSet)) {
    call.fail(`${cluster.file!.path} has other settings in [backup]: change them there`);
  }
  const added = own.length > 0 ? [] : settings;
  const table = Object.fromEntries(added.map(({ key, value }) => [key.slice("backup.".length), value]));
  return {
    ...cluster,
    settings: [...cluster.settings, ...added],
    settingFiles: [
      ...cluster.settingFiles.filter(({ path }) => !files.some((one) => one.path === path)),
      ...files,
    ],
    notes: [...cluster.notes, ...notes],
    // The generated file belongs to the user, so it is only extended.
    ...cluster.isOwn && added.length > 0 && {
      file: {
        ...cluster.file!,
        text: [cluster.file!.text.trimEnd(), ...section("[backup]", table), ""].join("\n"),
      },
    },
  };
}

/** A file that `--config` names lacks what the flags of an earlier run have added to the generated one, at `path`. */
async function withEarlierBackups(cluster: Cluster, path: string): Promise<Cluster> {
  const isBackup = ({ key }: FileSetting): boolean => key.startsWith("backup.");
  const text = await readTextIfThere(path);
  if (text === null || !/^\[backup\]/m.test(text) || cluster.isOwn || cluster.settings.some(isBackup)) {
    return cluster;
  }
  return {
    ...cluster,
    settings: [...cluster.settings, ...settingsIn({ path, text }).filter(isBackup)],
    notes: [...cluster.notes, `the backups stay as they are; to end them, remove [backup] from ${path}`],
  };
}
