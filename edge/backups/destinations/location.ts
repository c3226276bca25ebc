/** Where backups are stored, as users write it: a directory, or `s3://BUCKET/PREFIX?endpoint=URL&region=NAME`. */
import { CarillonError } from "../../../core/errors.ts";
import { providerOf } from "./providers.ts";

export type Location = DirectoryLocation | S3Location;

export interface DirectoryLocation {
  readonly kind: "directory";
  readonly path: string;
}

export interface S3Location {
  readonly kind: "s3";
  readonly bucket: string;
  /** Without a slash at either end. */
  readonly path: string;
  /** If it contains `{bucket}`, the bucket is not repeated in the path. */
  readonly endpoint: string;
  /** The region of the signature. Absent if it follows from the endpoint. */
  readonly region?: string;
  /** If the endpoint was given with the bucket: where release 0.2.0, which added the bucket again, has stored backups. */
  readonly formerPath?: string;
  /** This is such a place. The access key need not have rights there. */
  readonly isFormer?: true;
}

/** These apply unless the URL has its own. */
export interface S3Defaults {
  readonly endpoint?: string | undefined;
  readonly s3Region?: string | undefined;
  /** How the user sets the endpoint, for an error message. */
  readonly endpointName: string;
}

/** Stands for the name of a region of the cluster. */
export const regionMark = "{region}";

export function isS3(text: string): boolean {
  return /^s3:\/\//i.test(text);
}

/** There is no default endpoint, so that data goes only where it was sent. Throws `config`. */
export function parseLocation(text: string, defaults: S3Defaults): Location {
  const refuse = (why: string): never => {
    // A URL with a user name probably has a secret in it, which may contain slashes.
    const shown = text.replace(/\/\/.*@/s, "//***@").replace(/\?.*/s, "");
    throw new CarillonError("config", `Cannot use the backup location "${shown}": ${why}`);
  };
  if (/\{(?!region\})/.test(text.split("?")[0]!)) refuse(`the only placeholder is ${regionMark}`);
  if (!isS3(text)) {
    if (text === "" || /^(\w\w+:\/\/|s3:|arn:)/i.test(text)) {
      refuse("it must be a directory, or s3://BUCKET/PREFIX");
    }
    return { kind: "directory", path: text.replace(/(?<=.)\/+$/, "") };
  }
  const [, bucket, path, query] = /^s3:\/\/([^/?]*)([^?]*)(?:\?(.*))?$/is.exec(text)!;
  if (!/^[\w.{}-]+$/.test(bucket!)) refuse("it must look like s3://BUCKET/PREFIX");
  const folders = path!.split("/").filter((folder) => folder !== "");
  if (folders.some((folder) => /^\.\.?$/.test(folder))) refuse('its prefix must not contain "." or ".."');
  const { endpoint: given = defaults.endpoint, region = defaults.s3Region, ...others } = Object.fromEntries(
    new URLSearchParams(query),
  );
  if (Object.keys(others).length > 0) refuse('only "endpoint" and "region" may follow the "?"');
  if (given === undefined) {
    return refuse(`it needs ${defaults.endpointName}, such as https://s3.eu-central-1.amazonaws.com`);
  }
  // Several dashboards show only the host.
  const endpoint = `${providerOf(given.trim().split("/")[0]!) === null ? "" : "https://"}${given.trim()}`;
  if (!/^https?:\/\/[^@?#]+$/.test(endpoint) || !URL.canParse(endpoint.replace(/\{\w+\}/g, "x"))) {
    refuse(`${defaults.endpointName} must look like https://HOST or http://HOST:PORT`);
  }
  return {
    kind: "s3",
    bucket: bucket!,
    path: folders.join("/"),
    ...withoutBucket(endpoint.replace(/\/+$/, ""), bucket!, folders),
    ...region && { region },
  };
}

/** Where one region of the cluster stores its backups. Throws `config`. */
export function locationOfRegion(text: string, defaults: S3Defaults, region: string): Location {
  return parseLocation(text.replaceAll(regionMark, region), {
    ...defaults,
    endpoint: defaults.endpoint?.replaceAll(regionMark, region),
    s3Region: defaults.s3Region?.replaceAll(regionMark, region),
  });
}

/** The places in which a reader looks for the backups of a location. */
export function withFormer(location: Location): Location[] {
  if (location.kind !== "s3") return [location];
  const { formerPath, ...current } = location;
  return formerPath === undefined ? [current] : [current, { ...current, path: formerPath, isFormer: true }];
}

export function describeLocation(location: Location): string {
  return location.kind === "s3"
    ? `s3://${location.bucket}/${location.path}`.replace(/\/$/, "")
    : location.path;
}

/** Dashboards show the URL of a bucket, or of a folder in it. */
function withoutBucket(
  endpoint: string,
  bucket: string,
  folders: readonly string[],
): Pick<S3Location, "endpoint" | "formerPath"> {
  if (endpoint.includes("{bucket}")) return { endpoint };
  const [scheme, , host = "", ...path] = endpoint.split("/");
  const isOfPrefix = (names: readonly string[]): boolean => names.every((name, at) => name === folders[at]);
  const formerPath = (names: readonly string[]): string => [...names, bucket, ...folders].join("/");
  // Elsewhere, backups.example.com may well be a server that has a bucket "backups".
  if (providerOf(host.replace(/:\d+$/, ""))?.bucket === bucket && isOfPrefix(path)) {
    return { endpoint: `${scheme}//{bucket}${host.slice(bucket.length)}`, formerPath: formerPath(path) };
  }
  const at = path.findIndex((name, at) => name === bucket && isOfPrefix(path.slice(at + 1)));
  if (at < 0) return { endpoint };
  return {
    endpoint: [scheme, "", host, ...path.slice(0, at)].join("/"),
    formerPath: formerPath(path.slice(at + 1)),
  };
}
