/**
 * What the edge needs of the machine: the one contract behind `#runtime`. Production
 * and simulator implement it.
 */
import { type Micros, type Millis, type Now, wallBeginsAtMs } from "../core/ids.ts";

export interface Clock {
  now(): Now;
  /**
   * Calls back once at or after `at` (monotonic ms), never early; returns a function that cancels this.
   * Infinity never fires. The call may come up to `graceMs` later, when something else happens, so that an idle process need
   * not wake up for it alone.
   */
  wakeAt(at: Millis, callback: () => void, graceMs?: Millis): () => void;
  /** Calls back in this turn of the event loop, after whatever is already queued for it. */
  soon(callback: () => void): void;
}

/**
 * Files of one directory; names are plain (no slashes). Every `done` is called exactly once,
 * later, with null or an error.
 */
export interface Disk {
  readonly root: string;
  /** Names in the directory. */
  list(): Promise<string[]>;
  read(file: string, offset: number, length: number): Promise<Uint8Array>;
  size(file: string): Promise<number>;
  /** Creates a file of this many zeros. The file and its name are durable. */
  preallocate(file: string, bytes: number): Promise<void>;
  /** Opens for positioned writes and reads. */
  open(file: string): Promise<DiskFile>;
  /** Atomic: the file holds either the old bytes or the new, durably. */
  replace(file: string, bytes: Uint8Array): Promise<void>;
  remove(file: string): Promise<void>;
  /** Gives a file another name, durably. A file that already has that name is replaced. */
  rename(file: string, name: string): Promise<void>;
  /**
   * Tells the directory from a copy of it: the numbers that the file system has given to
   * the directory and to `file`.
   */
  place(file: string): Promise<string>;
  /** Throws CarillonError `config` if another process holds the directory. */
  lock(): Promise<() => Promise<void>>;
  /**
   * Keeps other users of the machine, if there are any, from reading the directory. Returns sentences for an
   * operator about what was changed for that, or could not be.
   */
  protect?(): Promise<readonly string[]>;
}

export interface DiskFile {
  /** Writes all of `bytes`; off the event loop. */
  write(offset: number, bytes: Uint8Array, done: (error: Error | null) => void): void;
  /**
   * Writes all of `bytes` and makes them durable, off the event loop, and in one step where the system has
   * one. This need not make earlier writes durable.
   */
  commit(offset: number, bytes: Uint8Array, done: (error: Error | null) => void): void;
  /**
   * As `write`, but past the system's cache if that is possible. For that, offset and length have to be multiples of 4 096.
   * Nobody may read or write that part of the file meanwhile.
   */
  writeUncached?(offset: number, bytes: Uint8Array, done: (error: Error | null) => void): void;
  /** fdatasync, off the event loop. */
  sync(done: (error: Error | null) => void): void;
  /**
   * Reads as many of the bytes as the file has, into the memory of `into` if that is given and long enough.
   */
  read(offset: number, length: number, into?: Uint8Array): Promise<Uint8Array>;
  close(): Promise<void>;
}

export interface HttpServer {
  /** As bound, e.g. 127.0.0.1:4100. */
  readonly host: string;
  readonly port: number;
  /**
   * Stops listening and ends all connections. Without `withinMs` they end at once. With it, each ends after its
   * answer, and those that are left end when the time is over; at first new requests still reach `fetch`, which
   * has to refuse them.
   */
  close(withinMs?: number): Promise<void>;
}

export interface HttpEvents {
  /**
   * The process can hardly open any more files: idle connections are closed until it can. Told once
   * for as long as that lasts.
   */
  onFilesShort(): void;
}

/**
 * An answer with `Connection: close` is the last on its connection; clients of HTTP/2 do not see the header.
 */
export type Fetch = (request: Request) => Response | Promise<Response>;

/** One long request whose body is written piece by piece: the sending half of a link. */
export interface OutgoingStream {
  /**
   * Returns false if the transport's buffer is above its high-water mark. `onDrain` says when it
   * no longer is. The bytes are kept and not copied, so the caller must not change them. After
   * `close` they are dropped.
   */
  write(bytes: Uint8Array): boolean;
  close(): void;
}

export interface OutgoingStreamEvents {
  /** The peer's answer has come, whatever it says; `onOpen` or `onClose` follows. */
  onAnswer?(status: number, header: (name: string) => string | null): void;
  /** The peer answered 200 and the stream is open. */
  onOpen(): void;
  onDrain(): void;
  /**
   * Called exactly once when the stream is refused, broken or closed, never inside
   * `openStream`, `write` or `close`.
   */
  onClose(reason: string): void;
}

/** One datagram, and the address it goes to or came from: an IP address as text, and a port. */
export interface Datagram {
  readonly host: string;
  readonly port: number;
  readonly bytes: Uint8Array;
}

export interface DatagramSocket {
  /** As bound. */
  readonly host: string;
  readonly port: number;
  /** The longest datagram that is received whole, and may be sent. */
  readonly datagramBytesMax: number;
  /**
   * Sends with as few system calls as the runtime allows. The caller must not change the bytes afterwards.
   * A datagram is lost if the system has no room for it, if it is too long or if there is no route; the
   * others are sent all the same.
   */
  send(datagrams: readonly Datagram[]): void;
  close(): Promise<void>;
}

export interface DatagramEvents {
  /** The bytes belong to the receiver, which may keep or free them. */
  onDatagram(datagram: Datagram): void;
  /** The system reports something about the socket. It goes on; datagrams may have been lost. */
  onTrouble(reason: string): void;
}

/** AES-GCM with a tag of 16 bytes, under one key. A nonce (12 bytes) is used once. */
export interface Aead {
  /**
   * Returns the ciphertext and its tag after `room` bytes (default none), which the caller fills. So what
   * goes before the ciphertext needs no copy.
   */
  seal(nonce: Uint8Array, header: Uint8Array, plain: Uint8Array, room?: number): Uint8Array;
  /**
   * Decrypts what follows the first `room` bytes (default none) of `sealed`. Null if that was not sealed with
   * this key, nonce and header.
   */
  open(nonce: Uint8Array, header: Uint8Array, sealed: Uint8Array, room?: number): Uint8Array | null;
}

export interface Cryptography {
  /** X25519; 32 random bytes make a private key. */
  publicKey(privateKey: Uint8Array): Uint8Array;
  /** X25519; null for a public key that no honest peer has (of low order). */
  agree(privateKey: Uint8Array, publicKey: Uint8Array): Uint8Array | null;
  sha256(data: Uint8Array): Uint8Array;
  /** 32 bytes. */
  hmacSha256(key: Uint8Array, data: Uint8Array): Uint8Array;
  /** Compares secrets in a time that tells nothing about where they differ. */
  sameBytes(a: Uint8Array, b: Uint8Array): boolean;
  /** With a key of 16 or 32 bytes. */
  aead(key: Uint8Array): Aead;
  /** One AES block, the 16 bytes at `at`, under a key of 16 or 32 bytes; hides packet numbers. */
  block(key: Uint8Array): (bytes: Uint8Array, at: number) => Uint8Array;
}

export interface Runtime {
  readonly name: "bun" | "deno" | "node";
  readonly version: string;
  readonly clock: Clock;
  openDisk(directory: string): Promise<Disk>;
  /**
   * HTTP/1.1 and h2c (prior knowledge) on one port. Port 0 picks a free one. Throws CarillonError `config`
   * if it cannot listen there.
   */
  serveHttp(
    address: { readonly host: string; readonly port: number },
    fetch: Fetch,
    events?: HttpEvents,
  ): Promise<HttpServer>;
  /** POST over HTTP/2 with a streamed body. */
  openStream(
    url: string,
    headers: Readonly<Record<string, string>>,
    events: OutgoingStreamEvents,
  ): OutgoingStream;
  /** UDP. Port 0 picks a free port. Throws CarillonError `config` if it cannot be bound. */
  openDatagrams(
    address: { readonly host: string; readonly port: number },
    events: DatagramEvents,
  ): Promise<DatagramSocket>;
  /** The IP address of a name, as a socket reports it, or null if there is none now. Attempts take several in turn. */
  resolve(host: string, attempt?: number): Promise<string | null>;
  /** Only where `fetch` cannot have any number of requests open. */
  readonly lasting?: LastingRequests;
  readonly cryptography: Cryptography;
  /** 32 random bits, good enough for keys. */
  entropy(): number;
  /** CRC-32 (the zlib one) of `bytes`, continuing from `seed` (default 0). */
  crc32(bytes: Uint8Array, seed?: number): number;
  /** A way to copy a part of an array that is cheaper than to make a view of it, if there is one. */
  readonly copyPart?: (source: Uint8Array, from: number, to: number, target: Uint8Array, at: number) => void;
  /** Collects all garbage now, if the runtime lets a program ask for that. */
  collectGarbage(): void;
  /** The same, and gives what is free then back to the system. */
  giveMemoryBack(): void;
}

/** Microseconds since 2024-01-01T00:00Z, from milliseconds since 1970. */
export function wallMicros(unixMs: number): Micros {
  return Math.round((unixMs - wallBeginsAtMs) * 1_000);
}

/** Milliseconds since 1970, from microseconds since 2024-01-01T00:00Z. */
export function unixMillis(wall: Micros): number {
  return wallBeginsAtMs + wall / 1_000;
}

/** Sends requests that may stay open for long, never through a proxy. */
export interface LastingRequests {
  /** Whether the environment names a proxy. */
  readonly hasProxy: boolean;
  send(url: string, request: {
    readonly method: string;
    readonly headers: Readonly<Record<string, string>>;
    readonly body?: Uint8Array | string;
    readonly signal: AbortSignal;
  }): Promise<Response>;
}
