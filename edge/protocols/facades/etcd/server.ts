/** The etcd port: finds the method of a request, authenticates and admits it, and runs it. */
import { CarillonError } from "../../../../core/errors.ts";
import { PhaseTimer } from "../../../../services/phases.ts";
import { setRoom, type StreamRoom } from "../../../../services/call/memory/stream_room.ts";
import type { Admitted, Arrival } from "../../../access/admission.ts";
import type { Session } from "../../../access/session.ts";
import { formatAddress } from "../../../config/read.ts";
import type { PemPair, Runtime } from "../../../runtime.ts";
import { ClientGone, type Exchange, type RpcAddress, type RpcServer } from "../../../runtime/serve_rpc.ts";
import { hasCode } from "../../../util/errors.ts";
import { sleep } from "../../../util/timer.ts";
import { whenAvailable } from "../waiting.ts";
import { Call, Facade, type FacadeOptions } from "./call.ts";
import { codes, etcdError, RpcError, toRpcError } from "./errors.ts";
import { LeaseExpiry } from "./expiry.ts";
import { GatewayWire, respondJson } from "./gateway.ts";
import { GrpcWire, timeoutMsOf, type Wire } from "./grpc.ts";
import { keepAlive } from "./keep_alive.ts";
import { grpcPathOf, isPublic, type Method, methods, type Peer, unsupported } from "./methods.ts";
import { Probes } from "./probes.ts";
import { WaitingRoom } from "./waiting_room.ts";

/** As in etcd: requests of 1.5 MiB, and room for their encoding. */
export const messageBytesMax: number = 2 << 20;
/** For the messages that admission control does not count, or that anyone may send. */
export const smallMessageBytesMax: number = 64 << 10;
const keepAliveStreamsMin = 16;
const closePollMs = 5;
const refusalLogMs = 10_000;

const grpcMethods = new Map(methods.map((method) => [grpcPathOf(method.name), method]));
const gatewayMethods = new Map(
  methods.flatMap((method) =>
    method.paths.flatMap((path) => [[`/v3/${path}`, method], [`/v3beta/${path}`, method]])
  ),
);

export class EtcdServer {
  readonly #facade: Facade;
  readonly #probes: Probes;
  readonly #waitingRoom: WaitingRoom;
  readonly #scheme: string;
  readonly #stopping = new AbortController();
  readonly #streams = new Set<AbortController>();
  /** The keep-alive streams of each connection that admission control does not count. */
  readonly #keepAlives = new WeakMap<object, number>();
  #server!: RpcServer;
  #calls = 0;
  #refusalLoggedAt = -Infinity;

  private constructor(options: FacadeOptions, isSecure: boolean) {
    this.#facade = new Facade(options);
    this.#probes = new Probes(this.#facade);
    this.#waitingRoom = new WaitingRoom(options.access);
    this.#scheme = isSecure ? "https" : "http";
  }

  /**
   * Throws `config`. Keys that are split over groups are only logged, because it takes
   * a running cluster to repair that.
   */
  static async start(runtime: Runtime, address: RpcAddress, options: FacadeOptions): Promise<EtcdServer> {
    if (options.topology.order.merge !== "ts") {
      const why = 'its revisions are timestamps, which need cluster.merge = "ts"; remove listen.etcd';
      throw new CarillonError("config", `Cannot serve etcd clients: ${why}`);
    }
    const etcd = new EtcdServer(options, address.tls !== undefined);
    etcd.#server = await runtime.serveRpc(address, (exchange) => void etcd.#serve(exchange));
    new LeaseExpiry(etcd.#facade, etcd.#stopping.signal);
    return etcd;
  }

  get url(): string {
    return `${this.#scheme}://${formatAddress(this.#server)}`;
  }

  async changeCertificate(pair: PemPair): Promise<void> {
    await this.#server.changeCertificate?.(pair);
  }

  changeClientCa(pem: string): void {
    this.#server.changeClientCa(pem);
  }

  /** Sends the clients to other nodes. Calls in progress continue. */
  drain(): void {
    this.#stopping.abort();
    this.#server.drain();
    for (const stream of this.#streams) stream.abort(etcdError("stopped"));
  }

  async close(withinMs: number): Promise<void> {
    this.drain();
    const { clock } = this.#facade;
    const deadline = clock.mono() + withinMs;
    // The last pause lets the last response reach the socket.
    do await sleep(clock, closePollMs); while (
      this.#calls > 0 && clock.mono() < deadline
    );
    await this.#server.close();
  }

  async #serve(exchange: Exchange): Promise<void> {
    const isGrpc = exchange.header("content-type")?.startsWith("application/grpc") === true;
    const wire: Wire = isGrpc ? new GrpcWire(exchange) : new GatewayWire(exchange);
    const path = isGrpc ? exchange.path : exchange.path.split("?")[0]!;
    this.#calls++;
    try {
      if (!isGrpc && exchange.method !== "POST") return await this.#get(exchange, path);
      const method = (isGrpc ? grpcMethods : gatewayMethods).get(path);
      if (method === undefined) throw unsupported(JSON.stringify(path));
      const timer = method.kind === "stream" ? undefined : new PhaseTimer(this.#facade.clock);
      const session = (await this.#authenticate(exchange, method)).atAdapter();
      session.timer = timer;
      const peer: Peer = {
        url: `${this.#scheme}://${exchange.authority}`,
        header: (name) => exchange.header(name),
        address: () => exchange.address(),
      };
      const timeoutMs = timeoutMsOf(exchange.header("grpc-timeout"));
      const { revisions, own } = this.#facade;
      // Health checks respond without a quorum, and have no revision.
      if (!method.name.includes("Health/") && !revisions.isPrepared) {
        await revisions.prepare(new Call(this.#facade, own));
      }
      if (method.kind !== "stream") await this.#unary(method, session, wire, peer, timeoutMs, exchange);
      else await this.#stream(method, session, wire, peer, timeoutMs, exchange);
    } catch (error) {
      if (error instanceof ClientGone) return;
      const failure = toRpcError(error);
      if (failure.code === codes.internal) {
        this.#facade.options.log(`Cannot serve the etcd call ${path}: ${(error as Error).stack ?? error}`);
      }
      wire.end(failure);
    } finally {
      this.#calls--;
    }
  }

  /** A token takes precedence over a client certificate. */
  #authenticate(exchange: Exchange, method: Method): Session | Promise<Session> {
    const { access, ownToken } = this.#facade.options;
    const token = exchange.header("token") || exchange.header("authorization")?.replace(/^bearer +/i, "") ||
      null;
    // A browser sends any page's requests from inside the network, and with the user's certificate.
    if (exchange.header("origin") !== undefined && (token === null || !access.requiresToken)) {
      throw etcdError("permissionDenied", "Requests from web pages need a node with a token, and that token");
    }
    if (isPublic(method)) return this.#facade.own.fresh();
    if (token !== null || !access.requiresToken) {
      return access.authenticate({ token, tokenField: "token", address: () => exchange.address() });
    }
    if (exchange.commonName !== null) {
      const session = access.authenticateCertified(exchange.commonName, ownToken()!);
      if (session instanceof Promise) session.catch((error: unknown) => this.#logRefusal(error));
      return session;
    }
    throw etcdError(
      "noUser",
      "Send an access token as the password of any user, or use a client certificate",
    );
  }

  /** etcd's clients retry this error until their deadline, and then report only that. */
  #logRefusal(error: unknown): void {
    if (!(error instanceof CarillonError) || error.code !== "unauthenticated") return;
    const now = this.#facade.clock.mono();
    if (now - this.#refusalLoggedAt < refusalLogMs) return;
    this.#refusalLoggedAt = now;
    this.#facade.options.log(`An etcd client's certificate was refused. ${error.message}`);
  }

  async #unary(
    method: Method & { readonly kind: "public" | "read" | "write" },
    session: Session,
    wire: Wire,
    peer: Peer,
    timeoutMs: number,
    exchange: Exchange,
  ): Promise<void> {
    const call = new Call(this.#facade, session, timeoutMs);
    const { admission, limits, latency, clock } = this.#facade.options.access;
    const timer = session.timer!;
    let status = "OK";
    const read = async (hold: (bytes: number) => void): Promise<unknown> => {
      const bytesMax = method.kind === "public" ? smallMessageBytesMax : messageBytesMax;
      const request = await wire.next(method.request, bytesMax, hold);
      if (request !== null && await wire.next(method.request, bytesMax, hold) === null) return request;
      throw new RpcError(codes.invalidArgument, `Cannot serve ${method.name}: it takes exactly one message`);
    };
    let admitted = null as Admitted | null;
    const admit = (bytes: number): Admitted => {
      admitted = session.admit(method.kind === "write", bytes);
      this.#waitingRoom.enter();
      if (timeoutMs !== Infinity) admitted.setDeadline(Math.max(timeoutMs, limits.timeoutMs));
      else if (method.kind === "public") admitted.setDeadline(limits.timeoutMs);
      else admitted.arrival = arrivalOn(exchange.connection, "stream");
      return admitted;
    };
    // A call without a token must not take the place of others. Smaller holders do not wait behind the largest.
    const waits = method.kind !== "public" && this.#waitingRoom.isNeeded &&
      !admission.hasReserveFor(session.holder);
    if (waits || timeoutMs > limits.timeoutMs && timeoutMs !== Infinity) {
      exchange.whenClosed(() => call.expire());
    }
    try {
      const request = await (waits
        ? this.#waitingRoom.wait(read, admit, Math.min(timeoutMs, limits.timeoutMs))
        : admit(0).body(read((bytes) =>
          admitted!.hold(bytes)
        )));
      if (!waits && !admitted!.hasDeadline) call.restartTimeout();
      if (admitted!.isOverdue) session.recheck();
      await wire.reply(method.response, await method.run(call, request, peer));
    } catch (error) {
      const code = error instanceof ClientGone ? null : toRpcError(error).code;
      status = code === null ? "cancelled" : `gRPC code ${code}`;
      if (code === codes.unavailable || code === codes.internal) {
        const isLate = hasCode(error, "timeout") || hasCode(error, "behind");
        latency.observeFailure(timer, isLate ? clock.mono() - timer.startedMs : null);
      }
      throw error;
    } finally {
      const totalMs = clock.mono() - timer.startedMs;
      if (latency.observe(timer, totalMs)) {
        const traceparent = exchange.header("traceparent");
        latency.log(timer, totalMs, { request: `etcd ${method.name}`, status, traceparent });
      }
      admitted?.leave();
      if (admitted !== null) this.#waitingRoom.leave();
    }
  }

  /**
   * Returns a function that releases the stream. Each of its watches and keep-alives is admitted separately. The first
   * keep-alive streams of a connection are always accepted, so that no client can take that room from another.
   */
  #admitStream({ run }: Method, session: Session, { connection }: Exchange): () => void {
    const renews = run === keepAlive;
    const count = (): number => this.#keepAlives.get(connection) ?? 0;
    if (renews && count() < keepAliveStreamsMin) {
      this.#keepAlives.set(connection, count() + 1);
      return () => this.#keepAlives.set(connection, count() - 1);
    }
    const own = session.fresh();
    try {
      const admitted = own.admit(false, 0, renews);
      admitted.arrival = arrivalOn(connection, renews ? "stream" : "watches");
      admitted.linger();
      return () => admitted.leave();
    } catch (error) {
      own.admitted?.leave();
      // Clients reopen a stream after this code. After `ResourceExhausted` they end its watches, also those that resume.
      throw hasCode(error, "overloaded") ? new RpcError(codes.unavailable, error.message) : error;
    }
  }

  async #stream(
    method: Method & { readonly kind: "stream" },
    session: Session,
    wire: Wire,
    peer: Peer,
    timeoutMs: number,
    exchange: Exchange,
  ): Promise<void> {
    if (this.#stopping.signal.aborted) throw etcdError("stopped");
    const call = new Call(this.#facade, session);
    const releases = [this.#admitStream(method, session, exchange)];
    const stop = new AbortController();
    const { signal } = stop;
    const interrupted = new Promise<never>((_, reject) => {
      signal.addEventListener("abort", () => reject(signal.reason));
    });
    interrupted.catch(() => {});
    try {
      this.#streams.add(stop);
      setRoom(signal, this.#roomFor(exchange));
      exchange.whenClosed(() => stop.abort(new ClientGone()));
      releases.push(session.onRevoked((reason) => stop.abort(reason)));
      releases.push(
        this.#facade.clock.after(
          timeoutMs,
          () => stop.abort(new RpcError(codes.deadlineExceeded, "deadline exceeded")),
        ),
      );
      signal.throwIfAborted();
      const next = async (): Promise<unknown> =>
        signal.aborted ? null : await wire.next(method.request, smallMessageBytesMax);
      const send = (message: unknown): Promise<void> =>
        signal.aborted ? Promise.resolve() : wire.send(method.response, message as never);
      const needsLeader = exchange.header("hasleader") === "true";
      const patiently = <T>(attempt: () => Promise<T>): Promise<T> =>
        whenAvailable(this.#facade.options.access, signal, attempt, needsLeader);
      const response = await Promise.race([
        interrupted,
        method.run(call, { next, send, signal, patiently }, peer),
      ]);
      if (response === undefined) wire.end(null);
      else await wire.reply(method.response, response);
    } finally {
      this.#streams.delete(stop);
      stop.abort();
      for (const release of releases) release();
    }
  }

  /** It lasts until the client has read what is queued, which may be after the call. */
  #roomFor(exchange: Exchange): StreamRoom {
    const room = this.#facade.options.access.admission.readers.open(1);
    room.isServed = false;
    let blocked: object | null = null;
    let sinceMs = Infinity;
    room.reader = {
      get stalledSince(): number {
        return sinceMs;
      },
      poll(now: number): void {
        if (exchange.blocked === blocked) return;
        blocked = exchange.blocked;
        sinceMs = blocked === null ? Infinity : now;
      },
      drop(): void {
        room.close();
        exchange.abort();
      },
    };
    exchange.whenClosed(() => room.close());
    return room;
  }

  async #get(exchange: Exchange, path: string): Promise<void> {
    if (await this.#probes.serve(exchange)) return;
    const error =
      "This is Carillon's etcd port. It serves gRPC, POST /v3/…, and GET /version, /health, /livez and /readyz";
    respondJson(exchange, gatewayMethods.has(path) ? 405 : 404, { error, code: codes.notFound });
  }
}

function arrivalOn(id: Exchange["connection"], streamKind: Arrival["streamKind"]): Arrival {
  return { streamKind, connection: () => ({ id, streamsMax: Infinity }) };
}
