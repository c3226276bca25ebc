/** What the operands of the backup commands name: files, or the directories and buckets of scheduled backups. */
import { CarillonError } from "../../../core/errors.ts";
import { reworded } from "../../../core/reasons.ts";
import type { Destination } from "../../backups/destinations/destination.ts";
import { type Location, parseLocation, regionMark, withFormer } from "../../backups/destinations/location.ts";
import { openDestination } from "../../backups/destinations/open.ts";
import { type BackupSource, type Joined, joinParts, type OnProgress } from "../../backups/restore/parts.ts";
import { listBackups, stateOf } from "../../backups/stored/catalog.ts";
import type { Choice, Wanted } from "../../backups/stored/choice.ts";
import { identitiesIn } from "../../backups/stored/encryption.ts";
import { parseName } from "../../backups/stored/layout.ts";
import { findBackup, plain, whereToLook } from "../../backups/stored/reading.ts";
import { isReadOnce } from "../../runtime/pipes.ts";
import { isDirectory } from "../../runtime/system.ts";
import { loadAuthorities } from "../../security/tls/load.ts";
import { decodeText } from "../../util/text.ts";
import { count } from "../../util/units.ts";
import { type Call, exits } from "../command.ts";
import { word } from "../failure.ts";
import { size } from "../io/content.ts";
import { bytesOf, chunksOf, nameOf } from "../io/input.ts";

/** The backup that the operands name. */
export interface Input {
  /** Absent for a directory or bucket. */
  readonly files?: readonly BackupSource[];
  /** The name of the backup that was chosen there. */
  readonly name?: string;
  /** A pipe is verified only while it is read. */
  verify(onProgress?: OnProgress): Promise<Joined>;
}

/** carillon backup ls */
export async function list(call: Call): Promise<number> {
  const { output } = call;
  const backups = await withDestinations(call, (destinations, named) => listBackups(destinations, named));
  const rows = backups.map((backup) => {
    const { name, atMs, parts, missing, isComplete, failure } = backup;
    const problem = failure?.message ?? parts.find(({ damage }) => damage)?.damage;
    const sum = (field: "keys" | "logs" | "bytes"): number =>
      parts.reduce((sum, part) => sum + part[field], 0);
    return {
      name,
      at: new Date(atMs).toISOString(),
      cluster: parts[0]?.cluster ?? "",
      complete: isComplete,
      state: stateOf(backup),
      ...problem && { problem },
      ...backup.isKept && { kept: true },
      ...parts.length > 0 && parts.every(({ lacksCredentials }) => lacksCredentials) &&
        { lacksCredentials: true },
      parts: parts.map(({ part }) => part),
      missing,
      keys: sum("keys"),
      logs: sum("logs"),
      bytes: sum("bytes"),
      encrypted: parts.length > 0 && parts.every(({ encrypted }) => encrypted),
    };
  });
  if (output.format !== "text") await output.json({ backups: rows });
  else if (rows.length === 0) await output.note(`there are no backups in ${placesOf(call)}; ${whereToLook}`);
  else {
    await output.table(
      ["NAME", "CLUSTER", "PARTS", "KEYS", "LOGS", "SIZE", "ENCRYPTED", "STATE"],
      rows.map((row) => [
        row.name,
        row.cluster,
        row.parts.join(","),
        row.keys,
        row.logs,
        size(row.bytes),
        row.encrypted ? "yes" : "no",
        row.state,
      ]),
    );
    for (const { name, problem, kept, lacksCredentials } of rows) {
      if (problem !== undefined) await output.note(`! ${problem}`);
      if (lacksCredentials) await output.note(`! ${name} lacks the tokens and issuers`);
      if (kept) await output.note(`${name} is the last backup before a loss, and never expires`);
    }
  }
  return exits.fine;
}

export function inputOf(files: readonly BackupSource[]): Input {
  return { files, verify: (onProgress) => joinParts(files, onProgress) };
}

/** Calls `use` with the files that the operands name, or with the backup in these locations that is `wanted`. */
export async function withInput<T>(
  call: Call,
  use: (input: Input) => Promise<T>,
  wanted: () => Promise<Wanted> = () => Promise.resolve({}),
): Promise<T> {
  const { operands } = call;
  const identities = await identitiesOf(call);
  const areLocations = await Promise.all(operands.map(isLocation));
  if (!areLocations.includes(true)) {
    if (call.text("backup") !== undefined) {
      call.fail("--backup chooses among the backups in a directory or bucket");
    }
    return await use(inputOf(operands.map((path) => ({
      name: nameOf(path),
      open: () => plain(chunksOf(call, path), identities, nameOf(path)),
      isReadOnce: isReadOnce(path),
    }))));
  }
  const other = operands[areLocations.indexOf(false)];
  if (other !== undefined) {
    call.fail(`"${other}" is not a directory or an s3:// URL, as the other locations are`);
  }
  const endpoint = call.text("endpoint") === undefined ? [] : ["--endpoint", call.text("endpoint")!];
  const ls = `carillon backup ls ${[...operands, ...endpoint].map(word).join(" ")}`;
  const atDestination = (error: unknown): never => {
    throw error instanceof CarillonError ? reworded(error, { next: ls }) : error;
  };
  return await withDestinations(call, async (destinations, named) => {
    const search = { ...await wanted(), identities, where: placesOf(call) };
    const name = call.text("backup") ?? named;
    const found = await findBackup(destinations, { ...search, name }).catch(atDestination);
    await noteChoice(call, found);
    return await use({ name: found.backup.name, verify: found.verify }).catch((error: unknown) => {
      if (error instanceof CarillonError && ["corrupt", "not-found"].includes(error.code)) {
        atDestination(error);
      }
      throw error;
    });
  });
}

/** The caller closes it. */
export function destinationOf(call: Call, text: string): Promise<Destination> {
  return open(call, locationOf(call, text));
}

async function isLocation(operand: string): Promise<boolean> {
  return /^\w\w+:\/\//.test(operand) || operand.includes(regionMark) || await isDirectory(operand);
}

export async function noteChoice({ output }: Call, { backup, skipped, warnings }: Choice): Promise<void> {
  const reasons = Array.from(
    new Set(skipped.map(({ why }) => why)),
    (why) => `; skipped ${count(skipped.filter((one) => one.why === why).length, "newer backup")}, ${why}`,
  );
  await output.note(`backup ${backup.name}${reasons.join("")}`);
  for (const warning of warnings) await output.note(`! ${warning}`);
}

function placesOf({ operands }: Call): string {
  return operands.map((operand) => operand.replace(/\?.*/s, "")).join(", ");
}

/** `named`: the backup that an operand ends with. */
export async function withDestinations<T>(
  call: Call,
  use: (destinations: readonly Destination[], named?: string) => Promise<T>,
  operands: readonly string[] = call.operands,
): Promise<T> {
  const destinations: Destination[] = [];
  const names = new Set<string>();
  try {
    for (let location of operands.flatMap((operand) => withFormer(locationOf(call, operand)))) {
      const last = location.path.split("/").at(-1)!;
      if (parseName(last) !== null) {
        names.add(last);
        location = parentOf(location, location.path.length - last.length);
      }
      for (const one of await expanded(call, location)) destinations.push(await open(call, one));
    }
    if (names.size > 1) call.fail(`the locations name different backups: ${[...names].join(", ")}`);
    return await use(destinations, [...names][0]);
  } finally {
    await Promise.all(destinations.map((destination) => destination.close()));
  }
}

/** Replaces `{region}` with each name that is there. */
async function expanded(call: Call, location: Location): Promise<Location[]> {
  if (location.kind === "s3" && (location.bucket + location.endpoint).includes(regionMark)) {
    call.fail(`${regionMark} can be looked up only in a path; name the bucket of each region`);
  }
  const { path } = location;
  if (!path.includes(regionMark)) return [location];
  const start = path.lastIndexOf("/", path.indexOf(regionMark)) + 1;
  const [before, after] = path.slice(start).split("/")[0]!.split(regionMark) as [string, string];
  const parent = await open(call, parentOf(location, start));
  const names = await parent.list("").finally(() => parent.close());
  return names.filter((name) => name.startsWith(before) && name.endsWith(after)).sort()
    .map((name) => name.slice(before.length, name.length - after.length))
    .filter((region) => /^\w[\w.-]*$/.test(region))
    .map((region) => ({ ...location, path: path.replaceAll(regionMark, region) }));
}

/** The folder that the first `length` characters of the path name. */
function parentOf(location: Location, length: number): Location {
  const path = location.path.slice(0, length).replace(/(?<=.)\/$/, "");
  return { ...location, path: path || (location.kind === "s3" ? "" : ".") };
}

/** Reads the variables of the AWS tools, so that a shell that is set up for them works. */
function locationOf(call: Call, text: string): Location {
  return parseLocation(text, {
    endpoint: call.text("endpoint") ?? variable(call, "AWS_ENDPOINT_URL_S3") ??
      variable(call, "AWS_ENDPOINT_URL"),
    s3Region: variable(call, "AWS_REGION"),
    endpointName: "--endpoint",
  });
}

/** A shell keeps the carriage returns of a file from Windows. */
function variable({ environment }: Call, name: string): string | undefined {
  return environment[name]?.trim() || undefined;
}

async function open(call: Call, location: Location): Promise<Destination> {
  const accessKeyId = variable(call, "AWS_ACCESS_KEY_ID") ?? "";
  const secretAccessKey = variable(call, "AWS_SECRET_ACCESS_KEY") ?? "";
  const sessionToken = variable(call, "AWS_SESSION_TOKEN");
  if (location.kind === "s3" && (accessKeyId === "" || secretAccessKey === "")) {
    call.fail("an s3:// URL needs the variables AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY");
  }
  const bundle = location.kind === "s3" ? variable(call, "AWS_CA_BUNDLE") : undefined;
  return openDestination(location, {
    runtime: call.runtime,
    credentials: () => ({ accessKeyId, secretAccessKey, ...sessionToken && { sessionToken } }),
    ca: bundle ? await loadAuthorities(bundle, "AWS_CA_BUNDLE") : undefined,
  });
}

async function identitiesOf(call: Call): Promise<string[]> {
  const identities: string[] = [];
  for (const path of call.all("identity")) {
    const decoded = decodeText(await bytesOf(call, path));
    if ("problem" in decoded) {
      throw new CarillonError("config", `Cannot read ${nameOf(path)}: ${decoded.problem}`);
    }
    identities.push(...identitiesIn(decoded.text, path));
  }
  return identities;
}
