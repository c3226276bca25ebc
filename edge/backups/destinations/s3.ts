/** A prefix in an S3-compatible bucket as a destination. Large files travel in pieces, so memory use is bounded. */
import { CarillonError } from "../../../core/errors.ts";
import type { Chunks, Destination, DestinationOptions } from "./destination.ts";
import { describeLocation, type S3Location } from "./location.ts";
import { S3Client } from "./s3_client.ts";
import { S3Refusal } from "./s3_errors.ts";
import { blocks, elements } from "./xml.ts";

/** S3 needs at least 5 MiB in every piece of an upload but the last. */
const pieceBytesMin = 8 << 20;
/** S3 takes 10 000 pieces. The rest is room for a file that is larger than expected. */
const piecesExpectedMax = 2_500;
/** Joining the pieces of a large object can take minutes. Each gets the time that this rate needs, up to a limit. */
const joinedBytesPerMs = 8_192;
const joiningMsMax = 900_000;

export class Bucket implements Destination {
  readonly name: string;
  readonly #location: S3Location;
  readonly #options: DestinationOptions;
  readonly #prefix: string;
  readonly #client: S3Client;
  /** Whether a removal has only hidden an object. Null before the first. */
  #keepsVersions: boolean | null = null;

  constructor(location: S3Location, options: DestinationOptions) {
    this.name = describeLocation(location);
    this.#location = location;
    this.#options = options;
    this.#prefix = location.path === "" ? "" : `${location.path}/`;
    this.#client = new S3Client(location, options);
  }

  async list(folder: string): Promise<string[]> {
    const prefix = folder === "" ? this.#prefix : `${this.#prefix}${folder}/`;
    const pages = await this.#listing(`list ${this.name}/${folder}`, prefix).catch((error: unknown) => {
      if (this.#location.isFormer && error instanceof S3Refusal && error.response.status === 403) return "";
      throw error;
    });
    const keys = [...elements(pages, "Key"), ...elements(pages, "Prefix")];
    return [...new Set(keys.map((key) => key.slice(prefix.length).replace(/\/$/, "")))].filter((name) =>
      name !== ""
    );
  }

  /** One request for each piece, so that a slow reader keeps no connection open, and a retry repeats little. */
  async *read(file: string): AsyncGenerator<Uint8Array> {
    const about = this.#about("read", file);
    let version: string | null = null;
    for (let at = 0, size = Infinity; at < size;) {
      const { bytes, headers } = await this.#client.send({
        ...about,
        method: "GET",
        headers: { range: `bytes=${at}-${at + pieceBytesMin - 1}` },
      });
      // A server that ignores the range sends the whole file.
      const [, from = 0, total = bytes.byteLength] =
        /(\d+)-\d+\/(\d+)$/.exec(headers.get("content-range") ?? "") ?? [];
      if (at === 0) [size, version] = [Number(total), headers.get("etag")];
      if (size === 0) return;
      const piece = bytes.subarray(at - Number(from));
      if (Number(total) !== size || headers.get("etag") !== version || piece.byteLength === 0) {
        const message = `Cannot ${about.action}: it was replaced or cut short during the download`;
        throw new CarillonError("unreachable", message, { retryable: true });
      }
      at += piece.byteLength;
      yield piece;
    }
  }

  /** A listing also has archived objects, and unlike HEAD it gives the reason of an error. */
  async size(file: string): Promise<number | null> {
    const { action, key } = this.#about("find", file);
    const entry = blocks(await this.#listing(action, key), "Contents").find((entry) =>
      elements(entry, "Key")[0] === key
    );
    return entry === undefined ? null : Number(elements(entry, "Size")[0]);
  }

  async write(file: string, chunks: Chunks, aboutBytes: number = 0): Promise<void> {
    const about = this.#about("write", file);
    const client = this.#client;
    // Some servers need pieces of equal size.
    const pieceBytes = Math.max(pieceBytesMin, Math.ceil(aboutBytes / piecesExpectedMax));
    const parts: string[] = [];
    let uploadId: string | undefined;
    let crc = 0;
    try {
      for await (const body of pieces(chunks, pieceBytes)) {
        if (uploadId === undefined) {
          if (body.byteLength < pieceBytes) return void await client.send({ ...about, method: "PUT", body });
          const root = "InitiateMultipartUpload";
          const { bytes } = await client.send({ ...about, method: "POST", query: { uploads: "" }, root });
          uploadId = elements(bytes, "UploadId")[0] ?? "";
        }
        const partNumber = String(parts.length + 1);
        const { headers } = await client.send({
          ...about,
          method: "PUT",
          query: { partNumber, uploadId },
          body,
        });
        crc = this.#options.runtime.crc32(body, crc);
        parts.push(`<Part><PartNumber>${partNumber}</PartNumber><ETag>${headers.get("etag")}</ETag></Part>`);
      }
      await client.send({
        ...about,
        method: "POST",
        query: { uploadId: uploadId! },
        body: new TextEncoder().encode(
          `<CompleteMultipartUpload>${parts.join("")}</CompleteMultipartUpload>`,
        ),
        root: "CompleteMultipartUpload",
        workMs: Math.min(joiningMsMax, parts.length * pieceBytes / joinedBytesPerMs),
      }).catch(async (error: unknown) => {
        // If only the response was lost, the repetition finds no upload. A file of that name may also be an older one.
        if (!(error instanceof S3Refusal) || await this.#crcOf(file).catch(() => null) !== crc) throw error;
      });
    } catch (error) {
      // The pieces are invisible, but take space until the upload is aborted.
      if (uploadId !== undefined) {
        await client.send({ ...about, method: "DELETE", query: { uploadId }, isCleanup: true }).catch(
          () => {},
        );
      }
      throw error;
    }
  }

  /** It never names a version: versions protect the backups from whoever has the nodes' access key. */
  async remove(name: string): Promise<void> {
    // Even the removal of a folder, or of a file that is gone, would leave a delete marker.
    if (this.#keepsVersions !== false && await this.size(name).catch(ifRefused) === null) return;
    try {
      const { headers } = await this.#client.send({ ...this.#about("remove", name), method: "DELETE" });
      this.#keepsVersions ||= headers.get("x-amz-delete-marker") === "true" &&
        headers.get("x-amz-version-id") !== "null";
    } catch (error) {
      if (!(error instanceof CarillonError) || error.code !== "not-found") throw error;
    }
  }

  async warnings(): Promise<string[]> {
    const found = [this.#versionWarnings(), this.#formerWarnings()];
    return (await Promise.all(found.map((one) => one.catch(() => [])))).flat();
  }

  close(): Promise<void> {
    return this.#client.close();
  }

  async #versionWarnings(): Promise<string[]> {
    if (
      !this.#keepsVersions && elements(await this.#setting("versioning") ?? "", "Status")[0] !== "Enabled"
    ) return [];
    const rules = await this.#setting("lifecycle");
    // A backup's files have no tags, and one version each.
    const expires = blocks(rules ?? "", "Rule").some((rule) =>
      elements(rule, "Status")[0] === "Enabled" && rule.includes("<NoncurrentVersionExpiration>") &&
      !/<Tag>|<(NewerNoncurrentVersions|ObjectSizeLessThan)>[1-9]/.test(rule) &&
      this.#prefix.startsWith(elements(rule, "Prefix")[0] ?? "")
    );
    return expires ? [] : [
      `${this.name} is in a versioned bucket, so deleted backups still take space; add a lifecycle rule that expires ` +
      `noncurrent versions${
        rules === null ? ", and let the access key read the bucket's lifecycle rules" : ""
      }`,
    ];
  }

  async #formerWarnings(): Promise<string[]> {
    const { formerPath: path } = this.#location;
    if (path === undefined) return [];
    const name = describeLocation({ ...this.#location, path });
    if (!(await this.#listing(`list ${name}`, `${path}/`)).includes("<CommonPrefixes>")) return [];
    return [
      `release 0.2.0 has stored backups in ${name}, because the endpoint names the bucket; they can be restored, ` +
      "but never expire, so delete them when you no longer need them",
    ];
  }

  /** Empty if the bucket has none, and null if the server does not show it. */
  async #setting(name: string): Promise<Uint8Array | string | null> {
    const action = `read the ${name} of ${this.name}`;
    try {
      return (await this.#client.send({
        action,
        method: "GET",
        key: "",
        query: { [name]: "" },
        isOptional: true,
      })).bytes;
    } catch (error) {
      if (!(error instanceof S3Refusal) || error.retryable) throw error;
      return error.response.status === 404 ? "" : null;
    }
  }

  /** The XML of all pages. */
  async #listing(action: string, prefix: string): Promise<string> {
    let pages = "";
    let token: string | undefined;
    do {
      const query = { "list-type": "2", delimiter: "/", prefix, ...token && { "continuation-token": token } };
      const { bytes } = await this.#client.send({
        action,
        method: "GET",
        key: "",
        query,
        root: "ListBucket",
      });
      pages += new TextDecoder().decode(bytes);
      token = elements(bytes, "NextContinuationToken")[0];
      // The newest backups come last, so a part of the list must not pass for all of it.
      if (!token && elements(bytes, "IsTruncated")[0] === "true") {
        throw new CarillonError(
          "config",
          `Cannot ${action}: the server sends only a part of the list; it must support ListObjectsV2`,
        );
      }
    } while (token);
    return pages;
  }

  async #crcOf(file: string): Promise<number> {
    let crc = 0;
    for await (const chunk of this.read(file)) crc = this.#options.runtime.crc32(chunk, crc);
    return crc;
  }

  #about(verb: string, file: string): { readonly action: string; readonly key: string } {
    return { action: `${verb} ${this.name}/${file}`, key: this.#prefix + file };
  }
}

/** A key that may not list may still delete. */
function ifRefused(error: unknown): void {
  if (!(error instanceof S3Refusal) || error.retryable) throw error;
}

/** Yields at least one piece. All but the last have exactly `size` bytes. Each is valid until the next is requested. */
async function* pieces(chunks: Chunks, size: number): AsyncGenerator<Uint8Array> {
  let buffer = new Uint8Array(0);
  let used = 0;
  for await (let chunk of chunks) {
    while (chunk.byteLength > 0) {
      if (used === size) {
        yield buffer;
        used = 0;
      }
      const taken = chunk.subarray(0, size - used);
      if (used + taken.byteLength > buffer.byteLength) {
        // Most files are one small chunk, which needs no whole piece.
        const grown = new Uint8Array(used === 0 ? taken.byteLength : size);
        grown.set(buffer.subarray(0, used));
        buffer = grown;
      }
      buffer.set(taken, used);
      used += taken.byteLength;
      chunk = chunk.subarray(taken.byteLength);
    }
  }
  yield buffer.subarray(0, used);
}
