/** What the operands of the backup commands name: files, or the directories and buckets of scheduled backups. */
import { CarillonError, restated } from "../../../core/errors.ts";
import { latestOf, listBackups, type StoredBackup } from "../../backups/catalog.ts";
import type { Destination } from "../../backups/destination.ts";
import { decrypted, identitiesIn } from "../../backups/encryption.ts";
import { type Location, parseLocation, regionMark } from "../../backups/location.ts";
import { openDestination } from "../../backups/open.ts";
import { parseName } from "../../backups/stored.ts";
import { isReadOnce } from "../../runtime/pipes.ts";
import { isDirectory } from "../../runtime/system.ts";
import { loadAuthorities } from "../../security/tls/load.ts";
import type { BackupSource } from "../../storage/backup/parts.ts";
import { decodeText } from "../../text.ts";
import { type Call, exits } from "../command.ts";
import { word } from "../failure.ts";
import { size } from "../io/content.ts";
import { bytesOf, chunksOf, nameOf } from "../io/input.ts";
import { count } from "../io/units.ts";

/** `backup`: the name of the backup that was chosen in a directory or bucket. */
type Use<T> = (sources: readonly BackupSource[], backup?: string) => Promise<T>;

/** The beginning of an encrypted file. */
const ageMark = "age-";
const whereToLook = `name the location that backup.to has, including any ${regionMark}`;

/** carillon backup ls */
export async function list(call: Call): Promise<number> {
  const { output } = call;
  const backups = await withDestinations(call, (destinations, named) => listBackups(destinations, named));
  const rows = backups.map(({ name, atMs, parts, missing, isComplete }) => {
    const sum = (field: "keys" | "logs" | "bytes"): number =>
      parts.reduce((sum, part) => sum + part[field], 0);
    return {
      name,
      at: new Date(atMs).toISOString(),
      cluster: parts[0]?.cluster ?? "",
      complete: isComplete,
      parts: parts.map(({ part }) => part),
      missing,
      keys: sum("keys"),
      logs: sum("logs"),
      bytes: sum("bytes"),
      encrypted: parts.every(({ encrypted }) => encrypted),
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
        row.complete ? "complete" : row.missing.length > 0 ? `lacks ${row.missing.join(",")}` : "partial",
      ]),
    );
  }
  return exits.fine;
}

/** Calls `use` with the files that the operands name, or with the parts of one backup in these locations. */
export async function withSources<T>(call: Call, use: Use<T>): Promise<T> {
  const { operands } = call;
  const identities = await identitiesOf(call);
  const source = (name: string, open: () => AsyncIterable<Uint8Array>): BackupSource => ({
    name,
    open: () => plain(open(), identities, name),
  });
  const areLocations = await Promise.all(operands.map(isLocation));
  if (!areLocations.includes(true)) {
    if (call.text("backup") !== undefined) {
      call.fail("--backup chooses among the backups in a directory or bucket");
    }
    return await use(operands.map((path) => ({
      ...source(nameOf(path), () => chunksOf(call, path)),
      isReadOnce: isReadOnce(path),
    })));
  }
  const other = operands[areLocations.indexOf(false)];
  if (other !== undefined) {
    call.fail(`"${other}" is not a directory or an s3:// URL, as the other locations are`);
  }
  const endpoint = call.text("endpoint") === undefined ? [] : ["--endpoint", call.text("endpoint")!];
  const ls = `carillon backup ls ${[...operands, ...endpoint].map(word).join(" ")}`;
  const atDestination = (error: unknown): never => {
    throw error instanceof CarillonError ? restated(error, `${error.message}; try: ${ls}`) : error;
  };
  return await withDestinations(call, async (destinations, named) => {
    const { name, parts } = await chosen(call, destinations, call.text("backup") ?? named).catch(
      atDestination,
    );
    const sources = parts.map(({ destination, part, file }) => {
      const path = `${name}/${part}/${file}`;
      return source(`"${destination.name}/${path}"`, () => destination.read(path));
    });
    return await use(sources, name).catch((error: unknown) => {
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

async function chosen(
  call: Call,
  destinations: readonly Destination[],
  name?: string,
): Promise<StoredBackup> {
  const backups = await listBackups(destinations, name);
  if (backups.length > 0) {
    const backup = name === undefined ? latestOf(backups, placesOf(call)) : backups[0]!;
    if (backup.parts.length === 0) {
      throw new CarillonError(
        "corrupt",
        `Cannot read the backup ${name}: its manifest is damaged; use another backup`,
      );
    }
    const newer = backups.length - 1 - backups.indexOf(backup);
    const skipped = newer === 0 ? "" : `; skipped ${count(newer, "newer backup")}, incomplete or empty`;
    await call.output.note(`backup ${backup.name}${skipped}`);
    return backup;
  }
  throw new CarillonError(
    "not-found",
    `Cannot find ${name === undefined ? "a backup" : `the backup ${name}`} in ${placesOf(call)}; ` +
      whereToLook,
  );
}

function placesOf({ operands }: Call): string {
  return operands.map((operand) => operand.replace(/\?.*/s, "")).join(", ");
}

/** `named`: the backup that an operand ends with. */
async function withDestinations<T>(
  call: Call,
  use: (destinations: readonly Destination[], named?: string) => Promise<T>,
): Promise<T> {
  const destinations: Destination[] = [];
  const names = new Set<string>();
  try {
    for (const operand of call.operands) {
      let location = locationOf(call, operand);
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

/** Decrypts the file if it is encrypted. */
async function* plain(
  chunks: AsyncIterable<Uint8Array>,
  identities: readonly string[],
  name: string,
): AsyncGenerator<Uint8Array> {
  const source = chunks[Symbol.asyncIterator]();
  const first = await source.next();
  if (first.done) return;
  const all = (async function* (): AsyncGenerator<Uint8Array> {
    try {
      for (let next: IteratorResult<Uint8Array> = first; !next.done; next = await source.next()) {
        yield next.value;
      }
    } finally {
      await source.return?.();
    }
  })();
  if (new TextDecoder().decode(first.value.subarray(0, ageMark.length)) !== ageMark) return yield* all;
  if (identities.length > 0) return yield* decrypted(all, identities, name);
  await source.return?.();
  throw new CarillonError(
    "config",
    `Cannot read ${name}: it is encrypted; pass the file of its key as --identity`,
  );
}
