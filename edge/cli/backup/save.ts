/** carillon backup save and inspect. */
import { CarillonError, restated } from "../../../core/errors.ts";
import { errorFrom } from "../../../core/reasons.ts";
import { isS3, regionMark } from "../../backups/destinations/location.ts";
import {
  type BackupSection,
  type Head,
  readBackup,
  type SavedLog,
  type Totals,
} from "../../backups/file/content.ts";
import { describeMissing } from "../../backups/file/missing.ts";
import { checkRecipients } from "../../backups/stored/encryption.ts";
import { formatName, manifestFile, manualSeries, wholePart } from "../../backups/stored/layout.ts";
import { storeAndRead, verifyListed } from "../../backups/stored/verify.ts";
import { isStandardOutput, newFile } from "../../runtime/large_files.ts";
import { describeSystemError } from "../../runtime/system_errors.ts";
import { randomId } from "../../util/timer.ts";
import { type Call, exits, UsageError } from "../command.ts";
import { timeoutOf, withNode } from "../connect.ts";
import { size } from "../io/content.ts";
import { interruptible } from "../io/interruptible.ts";
import { Progress } from "../io/progress.ts";
import { destinationOf, withInput } from "./locations.ts";
import { noCredentials } from "./restore_credentials.ts";

/** A backup's metadata, without the keys and records. */
export interface Summary extends Head, Pick<Totals, "records"> {
  readonly logList: readonly SavedLog[];
}

export async function save(call: Call): Promise<number> {
  try {
    return await saveAnywhere(call);
  } catch (error) {
    if (!(error instanceof CarillonError)) throw error;
    // The suggested command must save the same backup, with the same encryption and destination.
    const flags = ["recipient", "endpoint"].flatMap((name) =>
      [call.text(name) ?? call.all(name)].flat().flatMap((value) => [`--${name}`, value])
    ).concat(call.on("unencrypted") ? "--unencrypted" : []);
    throw restated(error, error.message, { facts: { ...call.on("partial") && { partial: true }, flags } });
  }
}

async function saveAnywhere(call: Call): Promise<number> {
  const path = call.operands[0]!;
  const recipients = call.all("recipient");
  if (isS3(path)) return await saveToBucket(call, path, recipients);
  if (recipients.length > 0) {
    call.fail("--recipient is for s3:// URLs; to encrypt a file: carillon backup save - | age -r KEY > FILE");
  }
  const isOutput = isStandardOutput(path);
  if (isOutput && call.system.isTerminal("stdout")) {
    call.fail("a backup cannot be shown on a terminal; name a file, or send the output to a program");
  }
  return await withNode(call, async (carillon) => {
    const file = await newFile(path).catch((error: unknown) => {
      throw new UsageError(
        `Cannot write "${path}": ${describeSystemError(error)}`,
        "carillon backup save --help",
      );
    });
    try {
      const summary = await interruptible(call, "the backup", async () => {
        const received = carillon.admin.backup({ ...timeoutOf(call), partial: call.on("partial") });
        const chunks = written(received, file.write, path);
        return await summaryOf(call, readBackup(chunks, "the backup that the node sends"));
      });
      await file.finish().catch((error: unknown) => {
        throw errorFrom("disk-full", {
          action: `finish "${path}"`,
          text: describeSystemError(error),
          remark: "; nothing was saved",
        });
      });
      if (!isOutput) await show(call, summary);
      await noteMissing(call, summary.missing);
      if (summary.layout && !summary.credentials) await call.output.note(noCredentials);
      return exits.fine;
    } catch (error) {
      return unsaved(error);
    } finally {
      // An older backup of this name is left intact.
      await file.discard();
    }
  });
}

/** Stores the backup like a scheduled one, so that `ls` and `restore` find it. Retention never deletes it. */
async function saveToBucket(call: Call, url: string, recipients: readonly string[]): Promise<number> {
  if (url.includes(regionMark)) {
    call.fail(`this saves all regions in one file, so the URL cannot have ${regionMark}`);
  }
  checkRecipients(recipients, "--recipient");
  if (call.on("unencrypted") === recipients.length > 0) {
    call.fail("an s3:// URL needs either --recipient with the public key from age-keygen, or --unencrypted");
  }
  const destination = await destinationOf(call, url);
  const backup = formatName({ atMs: call.clock.unixMs(), series: manualSeries });
  const manifest = await withNode(call, async (carillon) => {
    const [{ cluster, groups, restoredFrom }, { backup: schedule }] = await Promise.all([
      carillon.admin.config(timeoutOf(call)),
      carillon.status(timeoutOf(call)),
    ]);
    // Two commands in one second must not share a file.
    const about = {
      backup,
      writer: randomId(call.runtime),
      cluster,
      part: wholePart,
      parts: [wholePart],
      recipients,
      groups,
      ...schedule && { losses: schedule.losses },
      ...schedule?.series && { series: schedule.series },
      ...restoredFrom && { restoredFrom },
    };
    const received = carillon.admin.backup({ ...timeoutOf(call), partial: call.on("partial") });
    return await interruptible(call, "the backup", async () => {
      const stored = await storeAndRead(destination, about, received).catch(unsaved);
      const failure = stored.unreadable ??
        await verifyListed(destination, `${backup}/${wholePart}/${manifestFile}`).catch((error: Error) =>
          error
        );
      if (failure instanceof CarillonError && failure.facts["atDestination"] === true) throw failure;
      // An access key may have only the right to write.
      if (failure) {
        await call.output.note(
          `! The backup is stored, but a restore may not be able to read it. ${failure.message}`,
        );
      }
      return stored.manifest;
    });
  }).finally(() => destination.close());
  const { keys, logs, bytes, partial } = manifest;
  if (call.output.format !== "text") await call.output.json({ name: backup, keys, logs, bytes, partial });
  else await call.output.table(["NAME", "KEYS", "LOGS", "SIZE"], [[backup, keys, logs, size(bytes)]]);
  if (manifest.lacksCredentials) await call.output.note(noCredentials);
  if (partial) {
    await call.output.note(`This backup is partial: "carillon backup inspect" lists what it lacks`);
  }
  return exits.fine;
}

/** Throws an error that blames the node if its stream has ended early. */
function unsaved(error: unknown): never {
  if (!(error instanceof CarillonError) || error.code !== "corrupt" && !("why" in error.facts)) throw error;
  if (error.facts["atDestination"] === true) throw error;
  const why = error.facts["why"] ?? "the node stopped before the end";
  throw errorFrom("unreachable", {
    action: "save this backup",
    text: String(why),
    remark: "; nothing was saved",
  }, {
    retryable: true,
    cause: error,
  });
}

export function inspect(call: Call): Promise<number> {
  return withInput(call, async ({ files, verify }) => {
    const summary = await summaryOf(
      call,
      files?.length === 1 ? readBackup(files[0]!.open(), files[0]!.name) : (await verify()).sections(),
    );
    await show(call, summary);
    await noteMissing(call, summary.missing);
    if (summary.layout && !summary.credentials) await call.output.note(noCredentials);
    return exits.fine;
  });
}

/** Reads the whole backup, which verifies it. */
export async function summaryOf(call: Call, parts: AsyncIterable<BackupSection>): Promise<Summary> {
  let head: Head | null = null;
  let records = 0;
  let bytes = 0;
  let keys = 0;
  const logList: SavedLog[] = [];
  let progress = new Progress(call, 0);
  try {
    for await (const { kind, content } of parts) {
      if (kind === "head") {
        head = content;
        progress = new Progress(call, content.bytes);
      } else if (kind === "keys") {
        keys += content.length;
        for (const item of content) bytes += item.bytes.byteLength;
      } else if (kind === "log") logList.push(content);
      else if (kind === "records") {
        records += content.length;
        for (const item of content) bytes += item.bytes.byteLength;
      }
      await progress.show(`${keys} keys, ${records} records`, bytes);
    }
  } finally {
    await progress.clear();
  }
  return { ...head!, records, bytes, logList };
}

async function show({ output }: Call, summary: Summary): Promise<void> {
  const { position, at, groups, missing, keys, logs, records, bytes, logList } = summary;
  if (output.format !== "text") {
    return await output.json({
      position,
      at,
      groups,
      ...missing && { missing },
      keys,
      records,
      bytes,
      logs: logList,
    });
  }
  const names = groups.map((name) => missing?.groups.includes(name) ? `${name}(missing)` : name);
  await output.table(
    ["POSITION", "MADE", "GROUPS", "KEYS", "LOGS", "RECORDS", "SIZE"],
    [[position, at.replace(/\.\d+/, ""), names.join(","), keys, logs, records, size(bytes)]],
  );
}

/** Prints to standard error, so that the notice is visible in every format and with redirected output. */
export async function noteMissing({ output }: Call, missing: Head["missing"]): Promise<void> {
  if (missing === undefined) return;
  const lines = describeMissing(missing).map((line) => `\n  ${line}`).join("");
  await output.note(`${output.paint("yellow", "This backup is partial.", "stderr")} It lacks:${lines}`);
}

/** Yields each chunk after writing it. */
async function* written(
  chunks: AsyncIterable<Uint8Array>,
  write: (bytes: Uint8Array) => Promise<void>,
  path: string,
): AsyncGenerator<Uint8Array> {
  for await (const chunk of chunks) {
    await write(chunk).catch((error: unknown) => {
      const target = path === "-" ? "standard output" : `"${path}"`;
      throw errorFrom("disk-full", {
        action: `write ${target}`,
        text: describeSystemError(error),
        remark: "; nothing was saved",
      });
    });
    yield chunk;
  }
}
