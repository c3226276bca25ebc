/** A place that stores files under names with slashes: a directory, or a prefix in a bucket. */
import type { Runtime } from "../../runtime.ts";

/** Every method throws a CarillonError that names the destination and the reason. */
export interface Destination {
  /** For messages. It has no secrets. */
  readonly name: string;
  /** The names of the files and folders directly in a folder; "" is the top. Empty if there is no such folder. */
  list(folder: string): Promise<string[]>;
  /** Throws `not-found` if there is no such file. */
  read(file: string): AsyncIterable<Uint8Array>;
  /** In bytes, without reading the file. Null if there is no such file. */
  size(file: string): Promise<number | null>;
  /** The file appears only when it is complete and durable. `aboutBytes`: its approximate size. */
  write(file: string, chunks: Chunks, aboutBytes?: number): Promise<void>;
  /** Removes a file, or a folder that has become empty. One that does not exist is no error. */
  remove(name: string): Promise<void>;
  /**
   * What the operator should change although backups succeed, each with the remedy. It knows most after a write and a
   * removal, and never throws.
   */
  warnings(): Promise<string[]>;
  close(): Promise<void>;
}

export type Chunks = AsyncIterable<Uint8Array> | Iterable<Uint8Array>;

export interface S3Credentials {
  readonly accessKeyId: string;
  readonly secretAccessKey: string;
  readonly sessionToken?: string;
}

export interface DestinationOptions {
  readonly runtime: Runtime;
  /** Called for each request, so that they can be rotated. They are never looked up anywhere else. */
  readonly credentials: () => S3Credentials;
  /** The CAs to trust instead of the system's, as PEM. */
  readonly ca?: string | undefined;
  /** Ends the requests in progress. */
  readonly signal?: AbortSignal;
}
