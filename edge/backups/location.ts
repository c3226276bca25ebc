/** Where backups are stored, as users write it: a directory, or `s3://BUCKET/PREFIX?endpoint=URL&region=NAME`. */
import { CarillonError } from "../../core/errors.ts";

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
    if (text === "" || /^\w\w+:\/\//.test(text)) refuse("it must be a directory, or s3://BUCKET/PREFIX");
    return { kind: "directory", path: text.replace(/(?<=.)\/+$/, "") };
  }
  const [, bucket, path, query] = /^s3:\/\/([^/?]*)([^?]*)(?:\?(.*))?$/is.exec(text)!;
  if (!/^[\w.{}-]+$/.test(bucket!)) refuse("it must look like s3://BUCKET/PREFIX");
  const folders = path!.split("/").filter((folder) => folder !== "");
  if (folders.some((folder) => /^\.\.?$/.test(folder))) refuse('its prefix must not contain "." or ".."');
  const { endpoint = defaults.endpoint, region = defaults.s3Region, ...others } = Object.fromEntries(
    new URLSearchParams(query),
  );
  if (Object.keys(others).length > 0) refuse('only "endpoint" and "region" may follow the "?"');
  if (endpoint === undefined) {
    return refuse(`it needs ${defaults.endpointName}, such as https://s3.eu-central-1.amazonaws.com`);
  }
  if (!/^https?:\/\/[^@?#]+$/.test(endpoint) || !URL.canParse(endpoint.replace(/\{\w+\}/g, "x"))) {
    refuse(`${defaults.endpointName} must look like https://HOST or http://HOST:PORT`);
  }
  return {
    kind: "s3",
    bucket: bucket!,
    path: folders.join("/"),
    endpoint: endpoint.replace(/\/+$/, ""),
    ...region && { region },
  };
}

export function describeLocation(location: Location): string {
  return location.kind === "s3"
    ? `s3://${location.bucket}/${location.path}`.replace(/\/$/, "")
    : location.path;
}
