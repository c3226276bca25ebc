/**
 * The network between real nodes, in user space. Every node reaches every other one through a port of its own
 * here, and each direction of each pair can be cut, delayed, throttled or reset while it is in use.
 * Bytes on a cut connection wait, as at a sender that gets no acknowledgements, and arrive once the path is
 * healed. Datagrams on the same ports are lost (`datagram_middlebox.ts`).
 */
import { createServer, type Server, Socket } from "node:net";
import { freePorts } from "./ports.ts";
import { DatagramMiddlebox } from "./datagram_middlebox.ts";

/** One direction between two nodes, for all connections that carry it. */
export interface Path {
  cut: boolean;
  delayMs: number;
  /** On top of the delay, at random; the order of bytes stays. */
  jitterMs: number;
  bytesPerSecond: number;
  /**
   * For datagrams only: the share that is lost, the size above which all are lost, and whether all are lost,
   * as behind a firewall that drops UDP.
   */
  lossRatio: number;
  datagramBytesMax: number;
  blocked: boolean;
  /** New connections are closed immediately, as by a firewall that lets only UDP through. */
  refusesTcp: boolean;
  /** Sees everything that the sender puts on the path. */
  record?: (bytes: Uint8Array, protocol: "tcp" | "udp") => void;
}

/** If more than this is held, the middlebox stops reading from the sender, like a full pipe. */
const heldBytesMax = 256 << 10;

export class Middlebox implements AsyncDisposable {
  readonly #servers: Server[] = [];
  readonly #ports = new Map<string, number>();
  readonly #paths = new Map<string, Path>();
  readonly #connections = new Set<Connection>();
  readonly #datagrams: DatagramMiddlebox[] = [];

  /** `targets`: node names with the ports they listen on. */
  static async start(targets: ReadonlyMap<string, number>): Promise<Middlebox> {
    const middlebox = new Middlebox();
    for (const from of targets.keys()) {
      for (const to of targets.keys()) if (from !== to) middlebox.#paths.set(key(from, to), open());
    }
    for (const from of targets.keys()) {
      for (const [to, port] of targets) if (from !== to) await middlebox.#open(from, to, port);
    }
    return middlebox;
  }

  /** The port on which `from` reaches `to`. */
  port(from: string, to: string): number {
    return this.#ports.get(key(from, to))!;
  }

  path(from: string, to: string): Readonly<Path> {
    return this.#path(from, to);
  }

  /** Changes a path. Bytes in flight are affected immediately, except by delays. */
  set(from: string, to: string, change: Partial<Path>): void {
    Object.assign(this.#path(from, to), change);
    for (const connection of this.#connections) connection.changed();
  }

  cut(from: string, to: string): void {
    this.set(from, to, { cut: true });
  }

  cutBoth(a: string, b: string): void {
    this.cut(a, b);
    this.cut(b, a);
  }

  /** Cuts all paths to the node. */
  deafen(node: string): void {
    for (const other of this.#others(node)) this.cut(other, node);
  }

  /** Cuts all paths from the node. */
  mute(node: string): void {
    for (const other of this.#others(node)) this.cut(node, other);
  }

  isolate(node: string): void {
    this.deafen(node);
    this.mute(node);
  }

  /** Restores all paths, without delays, losses or limits. */
  heal(): void {
    for (const path of this.#paths.values()) Object.assign(path, open());
    for (const connection of this.#connections) connection.changed();
  }

  /** Delays every path by `ms`, so that a round trip takes twice as long. */
  delayAll(ms: number): void {
    for (const path of this.#paths.values()) path.delayMs = ms;
  }

  /** Drops UDP to and from the node, as a firewall would, or lets it through again. */
  block(node: string, blocked: boolean): void {
    for (const other of this.#others(node)) {
      this.set(node, other, { blocked });
      this.set(other, node, { blocked });
    }
  }

  /** Closes all connections between the two, whichever of them dialled. */
  hangUp(a: string, b: string): void {
    for (const connection of this.#connections) if (connection.joins(a, b)) connection.close();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const connection of this.#connections) connection.close();
    for (const datagrams of this.#datagrams) datagrams.close();
    await Promise.all(this.#servers.map((server) => new Promise((resolve) => server.close(resolve))));
  }

  #others(node: string): Set<string> {
    return new Set(
      [...this.#paths.keys()].map((path) => path.split(" ")[0]!).filter((name) => name !== node),
    );
  }

  #path(from: string, to: string): Path {
    const path = this.#paths.get(key(from, to));
    if (path === undefined) throw new Error(`Cannot find the path from ${from} to ${to}: there is none`);
    return path;
  }

  async #open(from: string, to: string, target: number): Promise<void> {
    const server = createServer({ pauseOnConnect: true }, (near) => {
      if (this.#path(from, to).refusesTcp) return void near.destroy();
      const connection = new Connection([from, to], near, target, [
        this.#path(from, to),
        this.#path(to, from),
      ], () => {
        this.#connections.delete(connection);
      });
      this.#connections.add(connection);
      connection.changed();
    });
    // A port that is free for datagrams as well.
    const [free] = await freePorts(1);
    await new Promise<void>((resolve, reject) =>
      server.once("error", reject).listen(free, "127.0.0.1", resolve)
    );
    this.#servers.push(server);
    const { port } = server.address() as { port: number };
    this.#ports.set(key(from, to), port);
    this.#datagrams.push(
      await DatagramMiddlebox.open(port, target, this.#path(from, to), this.#path(to, from)),
    );
  }
}

/** A connection that one node made to another: two sockets, and a pipe in each direction. */
class Connection {
  readonly #ends: readonly [string, string];
  readonly #near: Socket;
  readonly #far = new Socket();
  readonly #target: number;
  readonly #pipes: readonly [Pipe, Pipe];
  readonly #onClose: () => void;
  #dialled = false;
  #closed = false;

  constructor(
    ends: readonly [string, string],
    near: Socket,
    target: number,
    paths: readonly [Path, Path],
    onClose: () => void,
  ) {
    this.#ends = ends;
    this.#near = near;
    this.#target = target;
    this.#onClose = onClose;
    this.#pipes = [
      new Pipe(near, this.#far, paths[0], () => this.close()),
      new Pipe(this.#far, near, paths[1], () => this.close()),
    ];
    for (const socket of [near, this.#far]) socket.setNoDelay(true).on("error", () => {});
  }

  joins(a: string, b: string): boolean {
    return this.#ends.includes(a) && this.#ends.includes(b);
  }

  /** Connecting takes packets in both directions, so it waits while one of them is cut. */
  changed(): void {
    if (this.#closed) return;
    if (!this.#dialled && this.#pipes.every(({ path }) => !path.cut)) {
      this.#dialled = true;
      this.#far.connect(this.#target, "127.0.0.1");
      for (const pipe of this.#pipes) pipe.start();
    }
    for (const pipe of this.#pipes) pipe.pump();
  }

  close(): void {
    if (this.#closed) return;
    this.#closed = true;
    for (const pipe of this.#pipes) pipe.stop();
    this.#near.destroy();
    this.#far.destroy();
    this.#onClose();
  }
}

class Pipe {
  readonly path: Path;
  readonly #source: Socket;
  readonly #target: Socket;
  readonly #onEnd: () => void;
  readonly #held: { readonly due: number; readonly bytes: Uint8Array }[] = [];
  #heldBytes = 0;
  /** When the last held piece is due. No later piece may overtake it. */
  #lastDue = 0;
  #timer: ReturnType<typeof setTimeout> | null = null;
  #full = false;
  #started = false;
  /** The source hung up. The target is told once everything before that has been passed on. */
  #ended = false;

  constructor(source: Socket, target: Socket, path: Path, onEnd: () => void) {
    this.path = path;
    this.#source = source;
    this.#target = target;
    this.#onEnd = onEnd;
  }

  start(): void {
    this.#started = true;
    this.#source.on("data", (bytes: Uint8Array) => this.#hold(bytes));
    this.#source.on("close", () => {
      this.#ended = true;
      this.#hold(new Uint8Array(0));
    });
    this.#target.on("drain", () => {
      this.#full = false;
      this.pump();
    });
    this.#source.resume();
  }

  stop(): void {
    if (this.#timer !== null) clearTimeout(this.#timer);
    this.#held.length = 0;
  }

  /** Holds a piece until it is due. An empty piece stands for the end of the connection. */
  #hold(bytes: Uint8Array): void {
    this.path.record?.(bytes, "tcp");
    const { delayMs, jitterMs, bytesPerSecond } = this.path;
    const soonest = performance.now() + delayMs + jitterMs * Math.random();
    const due = Math.max(soonest, this.#lastDue) +
      (bytesPerSecond === Infinity ? 0 : bytes.byteLength / bytesPerSecond * 1_000);
    this.#lastDue = due;
    this.#held.push({ due, bytes });
    this.#heldBytes += bytes.byteLength;
    this.pump();
  }

  /** Passes on the pieces that are due, but none while the path is cut or the target is full. */
  pump(): void {
    if (!this.#started) return;
    const now = performance.now();
    while (!this.path.cut && !this.#full && this.#held.length > 0 && this.#held[0]!.due <= now) {
      const { bytes } = this.#held.shift()!;
      this.#heldBytes -= bytes.byteLength;
      if (bytes.byteLength > 0) this.#full = !this.#target.write(bytes);
    }
    if (this.#heldBytes > heldBytesMax) this.#source.pause();
    else if (this.#source.isPaused()) this.#source.resume();
    if (this.path.cut) return;
    if (this.#ended && this.#held.length === 0) return this.#onEnd();
    if (this.#held.length === 0 || this.#full || this.#timer !== null) return;
    this.#timer = setTimeout(() => {
      this.#timer = null;
      this.pump();
    }, Math.max(0, this.#held[0]!.due - now));
  }
}

function key(from: string, to: string): string {
  return `${from} ${to}`;
}

function open(): Path {
  return {
    cut: false,
    delayMs: 0,
    jitterMs: 0,
    bytesPerSecond: Infinity,
    lossRatio: 0,
    datagramBytesMax: Infinity,
    blocked: false,
    refusesTcp: false,
  };
}
