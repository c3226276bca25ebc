/**
 * The platform interface behind `#runtime`: clock, disk, network and cryptography. Bun, Deno, Node and the
 * simulator implement it.
 */
import { type Micros, type Millis, type Now, wallBeginsAtMs } from "../core/ids.ts";
import type { MemoryLimit } from "./runtime/memory_limit.ts";
import type { Exchange, RpcAddress, RpcServer } from "./runtime/serve_rpc.ts";
import type { Timers } from "./util/timer.ts";

export interface Clock {
  now(): Now;
  /**
   * Calls back once at or after `at` (monotonic ms), never early, and returns a function that cancels the
   * call. Infinity never fires. The call may be coalesced with other activity up to `graceMs` later, so that
   * an idle process need not wake for it alone.
   */
  wakeAt(at: Millis, callback: () => void, graceMs?: Millis): () => void;
  /** Calls back in this tick of the event loop, after whatever is already queued. */
  soon(callback: () => void): void;
}

/** Awaited before each write, with the bytes written so far. Resolves to the most that the write may have. */
export type Pace = (filled: number) => Promise<number>;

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
  preallocate(file: string, bytes: number, pace?: Pace): Promise<void>;
  /** Opens for positioned writes and reads. */
  open(file: string): Promise<DiskFile>;
  /** Atomic: the file holds either the old bytes or the new, durably. */
  replace(file: string, bytes: Uint8Array): Promise<void>;
  remove(file: string): Promise<void>;
  /** Renames a file durably, replacing any file of that name. */
  rename(file: string, name: string): Promise<void>;
  /** The inode numbers of the directory and of `file`, which distinguish the directory from a copy of it. */
  place(file: string): Promise<string>;
  /** Throws CarillonError `config` if another process holds the directory. */
  lock(): Promise<() => Promise<void>>;
  /**
   * Denies other local users read access to the directory. Returns log messages about what was changed, or
   * could not be.
   */
  protect?(): Promise<readonly string[]>;
  /** Creates a durable subdirectory with the files as they are at one moment. Absent where there are no subdirectories. */
  snapshot?(name: string, rule: SnapshotRule): Promise<void>;
  /** Of the file system. Null if it is unknown. Never rejects. */
  space?(): Promise<DiskSpace | null>;
}

export interface DiskSpace {
  /** What this process can still use. */
  readonly freeBytes: number;
  readonly totalBytes: number;
  /** The same for all directories on one file system of one machine. */
  readonly volume?: string | undefined;
  /** Its files do not outlast a reboot, or the container. */
  readonly isVolatile?: boolean;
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
   * Like `write`, but bypasses the page cache if possible, which requires offset and length to be multiples
   * of 4 096. That range of the file must not be accessed meanwhile.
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

/** A certificate or a chain, and its private key, as PEM. */
export interface PemPair {
  readonly cert: string;
  readonly key: string;
}

/** A client's connection to a server of this node. */
export interface Connection {
  readonly id: string | object;
  /** The requests that the server accepts on it at a time, if it speaks HTTP/2. */
  readonly streamsMax: number;
}

export interface HttpServer {
  /** As bound, e.g. 127.0.0.1:4100. */
  readonly host: string;
  readonly port: number;
  /**
   * Stops listening and closes all connections: immediately without `withinMs`, otherwise each after its
   * response and the rest at the deadline. New requests still reach `fetch` at first, which must refuse them.
   */
  close(withinMs?: number): Promise<void>;
  /**
   * Present with TLS. New connections get this certificate. Responses in progress continue.
   * On Bun and Deno, idle and new connections may be reset. Calls must not overlap. A rejected call changes nothing.
   */
  changeCertificate?(pair: PemPair): Promise<void>;
}

export interface HttpEvents {
  /**
   * The process is running out of file descriptors, so idle connections are being closed. Called once per
   * episode.
   */
  onFilesShort(): void;
}

/** A response with `Connection: close` is the last on its connection; HTTP/2 clients do not see the header. */
export type Fetch = (request: Request) => Response | Promise<Response>;

/** A long-lived request with a streamed body: the sending half of a link. */
export interface OutgoingStream {
  /**
   * Returns false if the transport's buffer is above its high-water mark. `onDrain` is called when it no longer is.
   * The bytes are kept and not copied, so the caller must not change them. After `close` they are dropped.
   */
  write(bytes: Uint8Array): boolean;
  close(): void;
}

export interface OutgoingStreamEvents {
  /** The response headers have arrived, with any status; `onOpen` or `onClose` follows. */
  onAnswer?(status: number, header: (name: string) => string | null): void;
  /** The peer responded with 200 and the stream is open. */
  onOpen(): void;
  /** A part of the response body, which the receiver may keep. There is no backpressure. */
  onBytes?(bytes: Uint8Array): void;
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
  /** The longest datagram that is not fragmented on its way to `host`, or null unless that is known to be on the LAN. */
  localDatagramBytes(host: string): number | null;
  /**
   * Sends with as few system calls as the runtime allows. The caller must not modify the bytes afterwards. A
   * datagram is dropped if the socket buffer is full, it is too long or there is no route; the others are
   * still sent.
   */
  send(datagrams: readonly Datagram[]): void;
  close(): Promise<void>;
}

export interface DatagramEvents {
  /** The bytes belong to the receiver, which may keep or free them. */
  onDatagram(datagram: Datagram): void;
  /** A non-fatal socket error. Datagrams may have been lost. */
  onError(reason: string): void;
}

/** AES-GCM with a tag of 16 bytes, under one key. A nonce (12 bytes) is used once. */
export interface Aead {
  /**
   * Returns the ciphertext and its tag after `room` bytes (default none), which the caller fills with a
   * header. This saves a copy.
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
  /** X25519; null for a public key of low order. */
  agree(privateKey: Uint8Array, publicKey: Uint8Array): Uint8Array | null;
  sha256(data: Uint8Array): Uint8Array;
  /** 32 bytes. */
  hmacSha256(key: Uint8Array, data: Uint8Array): Uint8Array;
  /** Compares in constant time. */
  sameBytes(a: Uint8Array, b: Uint8Array): boolean;
  /** With a key of 16 or 32 bytes. */
  aead(key: Uint8Array): Aead;
  /** Encrypts one AES block, the 16 bytes at `at`, under a key of 16 or 32 bytes; for header protection. */
  block(key: Uint8Array): (bytes: Uint8Array, at: number) => Uint8Array;
}

/** What the process may use of its machine, and what it does use. */
/** How the files of `carillon deploy` run a node. */
export type Deployment = "systemd" | "container";

export interface MachineFacts {
  /** The same for all processes and containers on one running Linux kernel. */
  readonly id?: string;
  readonly deployment?: Deployment;
}

export interface Resources {
  /** What the HTTP server keeps for a stream that has been busy, where the budget's usual shares do not cover it. */
  readonly streamBufferBytes?: number;
  readonly machine?: () => MachineFacts;
  /** Infinity if the system does not report it. */
  readonly openFilesMax: number;
  memoryLimit(): MemoryLimit;
  residentBytes(): number;
  cpuSeconds(): number;
  /** The part of that time that the main thread has used. Absent if the runtime cannot tell. */
  readonly mainThreadSeconds?: (() => number) | undefined;
}

export interface Runtime {
  readonly name: "bun" | "deno" | "node";
  readonly version: string;
  readonly clock: Clock & Timers;
  readonly resources: Resources;
  openDisk(directory: string): Promise<Disk>;
  /**
   * HTTP/1.1 and HTTP/2 on one port: by prior knowledge, or with `tls` by ALPN. Port 0 picks a free one. Throws
   * CarillonError `config` if it cannot listen there.
   */
  serveHttp(
    address: { readonly host: string; readonly port: number; readonly tls?: PemPair },
    fetch: Fetch,
    events?: HttpEvents,
  ): Promise<HttpServer>;
  /** gRPC and HTTP/1.1 on one port. Throws as `serveHttp` does. */
  serveRpc(address: RpcAddress, serve: (exchange: Exchange) => void): Promise<RpcServer>;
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
  /**
   * Resolves a name to an IP address as a socket reports it, or null. Successive attempts rotate through its
   * addresses.
   */
  resolve(host: string, attempt?: number): Promise<string | null>;
  /** Sends HTTP requests where the platform's client cannot, as in a simulation. */
  readonly request?: (url: string, request: ClientRequest) => Promise<Response>;
  /** Present only where `fetch` limits concurrent requests. */
  readonly longLived?: LongLivedRequests;
  /** Opens a client connection. Rejects unless the server speaks HTTP/2: by prior knowledge, or with TLS by ALPN. */
  readonly connectHttp2?: (
    origin: string,
    ca: string | undefined,
    signal: AbortSignal,
  ) => Promise<Http2Connection>;
  /** Whether `fetch` may use a proxy that the environment names. */
  readonly hasProxy?: () => boolean;
  readonly cryptography: Cryptography;
  /** 32 cryptographically secure random bits. */
  entropy(): number;
  /** CRC-32 (the zlib one) of `bytes`, continuing from `seed` (default 0). */
  crc32(bytes: Uint8Array, seed?: number): number;
  /** Copies a range of an array, on runtimes where that is cheaper than creating a view. */
  readonly copyPart?: (source: Uint8Array, from: number, to: number, target: Uint8Array, at: number) => void;
  /** Collects all garbage now, if the runtime lets a program ask for that. */
  collectGarbage(): void;
  /** Collects all garbage, and returns the freed memory to the operating system. */
  giveMemoryBack(): void;
  /** The memory of all arrays, including garbage. Present where it stays resident after they are collected. */
  readonly arrayBytes?: () => number;
}

/** Microseconds since 2024-01-01T00:00Z, from milliseconds since 1970. */
export function wallMicros(unixMs: number): Micros {
  return Math.round((unixMs - wallBeginsAtMs) * 1_000);
}

/** Milliseconds since 1970, from microseconds since 2024-01-01T00:00Z. */
export function unixMillis(wall: Micros): number {
  return wallBeginsAtMs + wall / 1_000;
}

export interface ClientRequest {
  readonly method: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly body?: Uint8Array | string;
  readonly signal: AbortSignal;
}

export interface ClientResponse {
  readonly status: number;
  /** The name may be in any case. Null if the header is absent. */
  header(name: string): string | null;
  /** The whole body. */
  bytes(): Promise<Uint8Array>;
  /** The body as it arrives. Leaving the loop ends the request. */
  chunks(): AsyncIterable<Uint8Array>;
  /** Ends the request without reading the body. */
  discard(): Promise<void>;
}

/** Sends long-lived requests, never through a proxy. */
export interface LongLivedRequests {
  send(url: string, request: ClientRequest, ca?: string): Promise<Response>;
}

/** A client's connection to one origin, never through a proxy. It keeps the process alive only during requests. */
export interface Http2Connection {
  /** False once it takes no further requests. */
  readonly isOpen: boolean;
  /** How many concurrent requests the server accepts. */
  readonly streamsMax: number;
  /** Sends a request itself, or has the options with which `fetch` uses this connection. */
  readonly via: ((path: string, request: ClientRequest) => Promise<ClientResponse>) | RequestInit;
  /** To be called once no request is in flight. */
  close(): void;
}

/** The options with which the runtime's `fetch` trusts a CA. */
export interface TrustingOptions {
  /** `isDirect`: no proxy is used, even if the environment names one. */
  of(isDirect: boolean): RequestInit;
  /** Call this once all requests have ended. */
  close(): void;
}

/** How a snapshot takes a file. `copy-later`: it may be deleted, but does not change. `link`: the snapshot may also share it. */
export type SnapshotRule = (file: string) => "copy" | "copy-later" | "link" | "skip";
