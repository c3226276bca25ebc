/** A gRPC client for the etcd that an import reads. */
import { CarillonError, type ErrorCode } from "../../../../core/errors.ts";
import { errorFrom } from "../../../../core/reasons.ts";
import { connectRpc, type RpcConnection } from "../../../runtime/call_rpc.ts";
import { describeSystemError } from "../../../runtime/system_errors.ts";
import { decode, type Encodable, type Type } from "../protobuf.ts";
import { codes } from "./errors.ts";
import { Deframer, frame } from "./grpc.ts";
import { AuthenticateRequest, AuthenticateResponse } from "./messages.ts";

export interface SourceOptions {
  /** `http://host:port` or `https://host:port`. */
  readonly origin: string;
  /** In PEM. */
  readonly tls: { readonly ca?: string; readonly cert?: string; readonly key?: string };
  readonly user?: { readonly name: string; readonly password: string } | undefined;
  readonly timeoutMs: number;
}

const credentialsAdvice = "pass --etcd-user, or --etcd-cert and --etcd-key, for a user who may read all keys";

export class EtcdSource {
  readonly #options: SourceOptions;
  readonly #connection: RpcConnection;
  #token: string | null = null;

  constructor(options: SourceOptions) {
    this.#options = options;
    this.#connection = connectRpc(options.origin, options.tls, options.timeoutMs);
  }

  close(): void {
    this.#connection.close();
  }

  /** Throws CarillonError. `method`: such as `KV/Range`. */
  async call<Q, R>(method: string, types: readonly [Type<Q>, Type<R>], request: Encodable<Q>): Promise<R> {
    const { user } = this.#options;
    if (user !== undefined && this.#token !== null) {
      try {
        return await this.#post(method, types, request);
      } catch (error) {
        // etcd's tokens expire after some minutes.
        if (!(error instanceof CarillonError) || error.facts["status"] !== codes.unauthenticated) throw error;
      }
    }
    if (user !== undefined) {
      this.#token = null;
      this.#token =
        (await this.#post("Auth/Authenticate", [AuthenticateRequest, AuthenticateResponse], user)).token;
    }
    return await this.#post(method, types, request);
  }

  async #post<Q, R>(method: string, [Q, R]: readonly [Type<Q>, Type<R>], request: Encodable<Q>): Promise<R> {
    const headers = {
      "content-type": "application/grpc",
      te: "trailers",
      ...this.#token && { token: this.#token },
    };
    const advice = this.#options.origin.startsWith("https:")
      ? "check its client URL, --etcd-ca, and whether it needs --etcd-cert and --etcd-key"
      : "check its client URL, and whether that begins with https://";
    const { fields, chunks } = await this.#connection.post(
      `/etcdserverpb.${method}`,
      headers,
      frame(Q, request),
    )
      .catch((cause: unknown) => {
        throw this.#failure("unreachable", `${describeSystemError(cause)}; ${advice}`);
      });
    const status = Number(fields["grpc-status"] ?? NaN);
    if (Number.isNaN(status)) {
      throw this.#failure("unreachable", `it sent no complete gRPC response; ${advice}`);
    }
    if (status !== 0) {
      const text = String(fields["grpc-message"] ?? `status ${status}`);
      const isRefused = /permission denied|auth|user name/.test(text);
      const why = isRefused && !text.includes("not enabled") ? `${text}; ${credentialsAdvice}` : text;
      throw this.#failure(isRefused ? "forbidden" : "unreachable", why, status);
    }
    const deframer = new Deframer();
    for (const chunk of chunks) deframer.push(chunk);
    const message = deframer.take(Infinity);
    if (message === null) throw this.#failure("unreachable", "its response is incomplete");
    return decode(R, message, Infinity);
  }

  #failure(code: ErrorCode, why: string, status?: number): CarillonError {
    return errorFrom(code, {
      action: `read from etcd at ${this.#options.origin}`,
      text: why,
      next: "carillon etcd import --help",
    }, { facts: { status } });
  }
}
