/** Signed requests to one S3 bucket, with time limits, retries and readable errors. It contacts only the endpoint. */
import { directly, trusting } from "#runtime";
import { AwsV4Signer } from "aws4fetch";
import { CarillonError, type ErrorCode } from "../../core/errors.ts";
import { sleep } from "../../services/call/activities.ts";
import { reasonOf } from "../client/failure.ts";
import { newHttp1Client } from "../client/http_client.ts";
import type { HttpClient } from "../client/send.ts";
import { tlsFailureOf } from "../client/tls_failure.ts";
import { isLoopback } from "../security/credentials/issuer.ts";
import type { DestinationOptions } from "./destination.ts";
import type { S3Location } from "./location.ts";
import { elements } from "./xml.ts";

/** The usual advice for these names the settings of a node's own port. */
const tlsReasons: Readonly<Record<string, string>> = {
  "unknown-ca":
    "its certificate is not signed by a trusted CA; name the CA's file in backup.ca, or for a command in AWS_CA_BUNDLE",
  "not-tls": "the TLS handshake failed, so this port probably serves plain HTTP; use http://",
};

export interface S3Request {
  /** Completes "Cannot …". */
  readonly action: string;
  readonly method: "GET" | "PUT" | "POST" | "DELETE";
  /** Empty for the bucket itself. */
  readonly key: string;
  readonly query?: Readonly<Record<string, string>>;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: Uint8Array;
  /** The XML element of a successful response. S3 can also report an error with status 200. */
  readonly root?: string;
  /** The time that the server may need for its own work. */
  readonly workMs?: number;
  /** It gets one short attempt, even after the signal. */
  readonly isCleanup?: boolean;
}

export interface S3Response {
  readonly headers: Headers;
  readonly bytes: Uint8Array;
}

const retryDelaysMs = [250, 1_000, 4_000];
const requestMs = 20_000;
const cleanupMs = 2_000;
/** A request with a large body or response gets the time that this rate needs. */
const slowBytesPerMs = 64;
const rangeMs = 120_000;

const checkCredentials = "check the access key ID and the secret access key";
const makeRoom = "the destination is full; add space, or lower backup.keep";
/** By S3's error code. */
const refusals: Readonly<Record<string, readonly [ErrorCode, string]>> = {
  NoSuchKey: ["not-found", "there is no such object"],
  NoSuchBucket: ["config", "the bucket does not exist; create it first"],
  InvalidAccessKeyId: ["config", checkCredentials],
  SignatureDoesNotMatch: ["config", checkCredentials],
  AccessDenied: ["config", "the access key needs the rights to list, get, put and delete objects there"],
  RequestTimeTooSkewed: ["config", "the clock of this machine differs from the server's"],
  AuthorizationHeaderMalformed: ["config", "check the S3 region"],
  PermanentRedirect: ["config", "the bucket is at another endpoint"],
  // MinIO reports this if its disk fills up during a request.
  IncompleteBody: ["unreachable", "it did not take all of the data; check whether its disk is full"],
  QuotaExceeded: ["disk-full", makeRoom],
  XMinioStorageFull: ["disk-full", makeRoom],
  XMinioAdminBucketQuotaExceeded: ["disk-full", makeRoom],
};

export class S3Client {
  readonly #location: S3Location;
  readonly #options: DestinationOptions;
  readonly #signingKeys = new Map<string, ArrayBuffer>();
  #http: Promise<Pick<HttpClient, "pass" | "close">> | null = null;

  constructor(location: S3Location, options: DestinationOptions) {
    this.#location = location;
    this.#options = options;
  }

  /** Every request that is sent here may be repeated. */
  async send(request: S3Request): Promise<S3Response> {
    const { runtime: { clock }, signal = new AbortController().signal } = this.#options;
    for (const delayMs of request.isCleanup ? [] : retryDelaysMs) {
      try {
        return await this.#attempt(request);
      } catch (error) {
        if (!(error instanceof CarillonError) || !error.retryable || signal.aborted) throw error;
      }
      await sleep((ms, callback) => clock.after(ms, callback), delayMs, signal);
    }
    return await this.#attempt(request);
  }

  async close(): Promise<void> {
    await (await this.#http)?.close();
  }

  async #attempt(request: S3Request): Promise<S3Response> {
    const { action, method, body, root, workMs = 0, isCleanup } = request;
    const { url, headers } = await this.#sign(request);
    const { origin } = new URL(url);
    const { pass } = await (this.#http ??= httpClient(new URL(url), this.#options));
    const transferMs = request.headers?.range ? rangeMs : (body?.byteLength ?? 0) / slowBytesPerMs;
    const limitMs = isCleanup ? cleanupMs : requestMs + transferMs + workMs;
    const ending = new AbortController();
    const end = (): void => ending.abort();
    const signal = isCleanup ? undefined : this.#options.signal;
    if (signal?.aborted) throw new CarillonError("cancelled", `Cannot ${action}: it was cancelled`);
    const cancelTimer = this.#options.runtime.clock.after(limitMs, end);
    signal?.addEventListener("abort", end);
    let response: Response;
    let bytes: Uint8Array;
    try {
      response = await pass(url, { method, headers, signal: ending.signal, ...body && { body } });
      bytes = new Uint8Array(await response.arrayBuffer());
    } catch (cause) {
      const why = ending.signal.aborted
        ? `no response within ${Math.round(limitMs / 1_000)} s`
        : tlsReasons[tlsFailureOf(cause) ?? ""] ?? reasonOf(cause);
      const message =
        `Cannot ${action}: ${origin} cannot be reached (${why}); check the endpoint and the network`;
      throw new CarillonError("unreachable", message, {
        retryable: true,
        facts: { endpoint: origin },
        cause,
      });
    } finally {
      cancelTimer();
      signal?.removeEventListener("abort", end);
    }
    const { status } = response;
    // No range of an empty object can be satisfied.
    if (status === 416) return { headers: new Headers(), bytes: new Uint8Array(0) };
    if (response.ok && (root === undefined || new TextDecoder().decode(bytes).includes(`<${root}`))) {
      return { headers: response.headers, bytes };
    }
    throw refusal(action, origin, status, bytes);
  }

  async #sign(
    { method, key, query = {}, headers, body = new Uint8Array(0) }: S3Request,
  ): Promise<{ readonly url: string; readonly headers: Record<string, string> }> {
    const { endpoint, bucket, region } = this.#location;
    const base = endpoint.includes("{bucket}")
      ? endpoint.replace("{bucket}", bucket)
      : `${endpoint}/${bucket}`;
    const search = Object.entries(query).map(([name, value]) => `${name}=${encodeURIComponent(value)}`).join(
      "&",
    );
    const url = `${base}/${key.split("/").map(encodeURIComponent).join("/")}${search && `?${search}`}`;
    // The server verifies this, so damage on the way is refused instead of stored.
    const digest = new Uint8Array(await crypto.subtle.digest("SHA-256", body as Uint8Array<ArrayBuffer>));
    const sha256 = Array.from(digest, (byte) => byte.toString(16).padStart(2, "0")).join("");
    const signed = await new AwsV4Signer({
      ...this.#options.credentials(),
      ...region && { region },
      service: "s3",
      method,
      url,
      headers: { ...headers, "x-amz-content-sha256": sha256 },
      datetime: new Date(this.#options.runtime.clock.unixMs()).toISOString().replace(/[:-]|\.\d+/g, ""),
      cache: this.#signingKeys,
    }).sign();
    return { url, headers: Object.fromEntries(signed.headers) };
  }
}

function refusal(action: string, endpoint: string, status: number, body: Uint8Array): CarillonError {
  const start = `Cannot ${action}: ${endpoint} responds with`;
  const facts = { endpoint };
  const [name] = elements(body, "Code");
  const known = refusals[name ?? ""] ?? (status === 507 ? refusals["QuotaExceeded"] : undefined);
  if (known !== undefined) {
    return new CarillonError(known[0], `${start} ${name ?? status}: ${known[1]}`, { facts });
  }
  const retryable = status >= 500 || status === 429 || name === "RequestTimeout" || name === "InternalError";
  const what = name === undefined
    ? `status ${status}${retryable ? "" : ", and not as S3 does; check the endpoint"}`
    : `${name}: ${elements(body, "Message")[0]?.slice(0, 200) ?? `status ${status}`}`;
  return new CarillonError(retryable ? "unreachable" : "config", `${start} ${what}`, { retryable, facts });
}

/** Redirects are not followed. The client for nodes streams its bodies, but S3 needs their length. */
async function httpClient(
  endpoint: URL,
  { runtime, ca }: DestinationOptions,
): Promise<Pick<HttpClient, "pass" | "close">> {
  if (runtime.request !== undefined) return { pass: runtime.request, close: () => Promise.resolve() };
  if (runtime.name === "node") return await newHttp1Client(() => false, ca);
  const trust = ca === undefined ? null : trusting(ca);
  const isDirect = isLoopback(endpoint);
  const init = trust?.of(isDirect) ?? (isDirect ? directly() : {});
  return {
    pass: (url, request) => fetch(url, { ...request as RequestInit, redirect: "manual", ...init }),
    close: () => Promise.resolve(trust?.close()),
  };
}
