/** A prefix in an S3-compatible bucket as a destination. Large files travel in pieces, so memory use is bounded. */
import { CarillonError } from "../../core/errors.ts";
import type { Chunks, Destination, DestinationOptions } from "./destination.ts";
import { describeLocation, type S3Location } from "./location.ts";
import { S3Client } from "./s3_client.ts";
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
  readonly #prefix: string;
  readonly #client: S3Client;
  /** Whether a removal has only hidden an object. */
  #keepsVersions = false;

  constructor(location: S3Location, options: DestinationOptions) {
    this.name = describeLocation(location);
    this.#prefix = location.path === "" ? "" : `${location.path}/`;
    this.#client = new S3Client(location, options);
  }

  async list(folder: string): Promise<string[]> {
    const prefix = folder === "" ? this.#prefix : `${this.#prefix}${folder}/`;
    const action = `list ${this.name}/${folder}`;
    const names = new Set<string>();
    let token: string | undefined;
    do {
      const query = { "list-type": "2", delimiter: "/", prefix, ...token && { "continuation-token": token } };
      const { bytes } = await this.#client.send({
        action,
        method: "GET",
        key: "",
        query,
        root: "ListBucketResult",
      });
      for (const key of [...elements(bytes, "Key"), ...elements(bytes, "Prefix")]) {
        names.add(key.slice(prefix.length).replace(/\/$/, ""));
      }
      token = elements(bytes, "NextContinuationToken")[0];
    } while (token);
    names.delete("");
    return [...names];
  }

  /** One request for each piece, so that a slow reader keeps no connection open, and a retry repeats little. */
  async *read(file: string): AsyncGenerator<Uint8Array> {
    for (let at = 0, size = Infinity; at < size;) {
      const { bytes, headers } = await this.#client.send({
        ...this.#about("read", file),
        method: "GET",
        headers: { range: `bytes=${at}-${at + pieceBytesMin - 1}` },
      });
      // A server that ignores the range sends the whole file.
      size = Number(/\/(\d+)$/.exec(headers.get("content-range") ?? "")?.[1] ?? 0);
      if (bytes.byteLength === 0) return;
      at += bytes.byteLength;
      yield bytes;
    }
  }

  /** A listing also has archived objects, and unlike HEAD it gives the reason of an error. */
  async size(file: string): Promise<number | null> {
    const { action, key } = this.#about("find", file);
    const query = { "list-type": "2", delimiter: "/", prefix: key };
    const { bytes } = await this.#client.send({
      action,
      method: "GET",
      key: "",
      query,
      root: "ListBucketResult",
    });
    const entry = blocks(bytes, "Contents").find((entry) => elements(entry, "Key")[0] === key);
    return entry === undefined ? null : Number(elements(entry, "Size")[0]);
  }

  async write(file: string, chunks: Chunks, aboutBytes: number = 0): Promise<void> {
    const about = this.#about("write", file);
    const client = this.#client;
    // Some servers need pieces of equal size.
    const pieceBytes = Math.max(pieceBytesMin, Math.ceil(aboutBytes / piecesExpectedMax));
    const parts: string[] = [];
    let uploadId: string | undefined;
    try {
      for await (const body of pieces(chunks, pieceBytes)) {
        if (uploadId === undefined) {
          if (body.byteLength < pieceBytes) return void await client.send({ ...about, method: "PUT", body });
          const root = "InitiateMultipartUploadResult";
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
        parts.push(`<Part><PartNumber>${partNumber}</PartNumber><ETag>${headers.get("etag")}</ETag></Part>`);
      }
      await client.send({
        ...about,
        method: "POST",
        query: { uploadId: uploadId! },
        body: new TextEncoder().encode(
          `<CompleteMultipartUpload>${parts.join("")}</CompleteMultipartUpload>`,
        ),
        root: "CompleteMultipartUploadResult",
        workMs: Math.min(joiningMsMax, parts.length * pieceBytes / joinedBytesPerMs),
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
    try {
      const { headers } = await this.#client.send({ ...this.#about("remove", name), method: "DELETE" });
      this.#keepsVersions ||= headers.get("x-amz-delete-marker") === "true" &&
        headers.get("x-amz-version-id") !== "null";
    } catch (error) {
      if (!(error instanceof CarillonError) || error.code !== "not-found") throw error;
    }
  }

  async warnings(): Promise<string[]> {
    const setting = (name: string): Promise<Uint8Array | string> =>
      this.#client.send({
        action: `read the ${name} of ${this.name}`,
        method: "GET",
        key: "",
        query: { [name]: "" },
      })
        .then(({ bytes }) => bytes, () => "");
    if (!this.#keepsVersions && elements(await setting("versioning"), "Status")[0] !== "Enabled") return [];
    const expires = blocks(await setting("lifecycle"), "Rule").some((rule) =>
      elements(rule, "Status")[0] === "Enabled" && rule.includes("<NoncurrentVersionExpiration>") &&
      this.#prefix.startsWith(elements(rule, "Prefix")[0] ?? "")
    );
    return expires ? [] : [
      `${this.name} is in a versioned bucket, so deleted backups still take space; add a lifecycle rule that expires noncurrent versions`,
    ];
  }

  close(): Promise<void> {
    return this.#client.close();
  }

  #about(verb: string, file: string): { readonly action: string; readonly key: string } {
    return { action: `${verb} ${this.name}/${file}`, key: this.#prefix + file };
  }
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
