/** Signed requests to one S3 bucket, with time limits, retries and readable errors. It contacts only the endpoint. */
import { directly, trusting } from "#runtime";
import { AwsV4Signer } from "aws4fetch";
import { CarillonError } from "../../../core/errors.ts";
import { sleep } from "../../../services/call/activities.ts";
import { reasonOf } from "../../requests/failure.ts";
import { newHttp1Client } from "../../requests/http_client.ts";
import type { HttpClient, Outgoing } from "../../requests/send.ts";
import { tlsFailureOf } from "../../requests/tls_failure.ts";
import { md5Of } from "../../runtime/md5.ts";
import { systemAuthorities } from "../../runtime/system_authorities.ts";
import { isLoopback } from "../../security/credentials/issuer.ts";
import type { DestinationOptions, S3Credentials } from "./destination.ts";
import type { S3Location } from "./location.ts";
import { providerOf } from "./providers.ts";
import { regionIn, retryAfterMs, S3Refusal, type S3Response, serverTimeMs } from "./s3_errors.ts";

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
  /** The XML element of a successful response, without the "Result" that some servers omit. */
  readonly root?: string;
  /** The time that the server may need for its own work. */
  readonly workMs?: number;
  /** Its failure does no harm, so it is not worth waiting for the server. */
  readonly isOptional?: boolean;
  /** It gets one short attempt, even after the signal. */
  readonly isCleanup?: boolean;
}

/** All that a signature depends on besides the request. */
interface Signing {
  readonly credentials: S3Credentials;
  readonly region: string | undefined;
  /** How far the server's clock is ahead. */
  readonly skewMs: number;
}

type Http = Pick<HttpClient, "pass" | "close">;

const retryDelaysMs = [250, 1_000, 4_000, 5_000, 5_000, 5_000];
/** Further retries are only for a server that has responded before, so that a wrong endpoint is reported soon. */
const retriesMin = 3;
/** The longest wait for a retry, and the time after which none of the further ones begins. */
const retryMsMax = 60_000;
/** One for each field of `Signing`. */
const correctionsMax = 3;
const skewMsMax = 60_000;
const requestMs = 20_000;
const cleanupMs = 2_000;
/** A request with a large body or response gets the time that this rate needs. */
const slowBytesPerMs = 64;
const rangeMs = 120_000;

export class S3Client {
  readonly #options: DestinationOptions;
  /** The URL of the bucket. */
  readonly #base: string;
  readonly #signingKeys = new Map<string, ArrayBuffer>();
  #http: Promise<Http> | null = null;
  /** Takes over once the runtime's own CAs have not sufficed. */
  #withSystemCas: Promise<Http> | null = null;
  #region: string | undefined;
  #skewMs = 0;
  #hasResponded = false;

  constructor({ endpoint, bucket, region }: S3Location, options: DestinationOptions) {
    this.#options = options;
    this.#base = endpoint.includes("{bucket}")
      ? endpoint.replace("{bucket}", bucket)
      : `${endpoint}/${bucket}`;
    this.#region = region ?? providerOf(new URL(this.#base).hostname)?.region;
  }

  /** Every request that is sent here may be repeated. */
  async send(given: S3Request): Promise<S3Response> {
    const { runtime, signal } = this.#options;
    const request = { ...given, headers: { ...given.headers, ...await this.#checksums(given.body) } };
    const startMs = runtime.clock.unixMs();
    for (let retries = 0, corrections = 0;;) {
      const signing = this.#signing();
      try {
        return await this.#attempt(request, signing);
      } catch (error) {
        if (!(error instanceof CarillonError) || signal?.aborted || request.isCleanup) throw error;
        const response = error instanceof S3Refusal ? error.response : null;
        if (response !== null && this.#corrects(signing, response) && corrections++ < correctionsMax) {
          continue;
        }
        const nowMs = runtime.clock.unixMs();
        const isPatient = this.#hasResponded && nowMs - startMs < retryMsMax;
        const retriesMax = request.isOptional ? 0 : isPatient ? retryDelaysMs.length : retriesMin;
        if (!error.retryable || retries >= retriesMax) throw error;
        // All regions begin at the same instant, so their retries are spread.
        const delayMs = Math.round(retryDelaysMs[retries++]! * (1 - runtime.entropy() / 2 ** 32 / 5));
        const askedMs = response === null ? 0 : retryAfterMs(response, nowMs);
        await this.#sleep(Math.min(retryMsMax, Math.max(delayMs, askedMs)));
      }
    }
  }

  async close(): Promise<void> {
    for (const http of [this.#http, this.#withSystemCas]) await (await http)?.close();
  }

  #signing(): Signing {
    return { credentials: this.#options.credentials(), region: this.#region, skewMs: this.#skewMs };
  }

  /** Adopts the region and the time that a refusal names. Returns whether the request would now be signed differently. */
  #corrects(used: Signing, response: S3Response): boolean {
    if (![400, 401, 403].includes(response.status)) return false;
    this.#region = regionIn(response) ?? this.#region;
    const skewMs = serverTimeMs(response) - this.#options.runtime.clock.unixMs();
    if (Math.abs(skewMs - this.#skewMs) > skewMsMax) this.#skewMs = skewMs;
    return JSON.stringify(this.#signing()) !== JSON.stringify(used);
  }

  async #attempt(request: S3Request, signing: Signing): Promise<S3Response> {
    const { action, method, body, workMs = 0, isCleanup } = request;
    const { url, headers } = await this.#sign(request, signing);
    const { origin } = new URL(url);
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
      response = await this.#pass(url, { method, headers, signal: ending.signal, ...body && { body } });
      this.#hasResponded = true;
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
    return checked(request, origin, { status: response.status, headers: response.headers, bytes });
  }

  async #pass(url: string, outgoing: Outgoing): Promise<Response> {
    const http = this.#withSystemCas ?? (this.#http ??= httpClient(new URL(url), this.#options));
    try {
      return await (await http).pass(url, outgoing);
    } catch (error) {
      if (http !== this.#http || this.#options.ca !== undefined || tlsFailureOf(error) !== "unknown-ca") {
        throw error;
      }
      const ca = await systemAuthorities();
      if (ca === "") throw error;
      this.#withSystemCas ??= httpClient(new URL(url), { ...this.#options, ca });
      return await this.#pass(url, outgoing);
    }
  }

  /**
   * The server verifies these, so damage on the way is refused instead of stored. Object Lock demands Content-MD5 or one of
   * the newer checksum headers, which many servers refuse.
   */
  async #checksums(body?: Uint8Array): Promise<Record<string, string>> {
    const digest = await crypto.subtle.digest(
      "SHA-256",
      (body ?? new Uint8Array(0)) as Uint8Array<ArrayBuffer>,
    );
    const sha256 = Array.from(new Uint8Array(digest), (byte) => byte.toString(16).padStart(2, "0")).join("");
    const md5 = body && await md5Of(body, () => this.#sleep(0));
    return { "x-amz-content-sha256": sha256, ...md5 && { "content-md5": md5 } };
  }

  async #sign(
    { method, key, query = {}, headers = {} }: S3Request,
    { credentials, region, skewMs }: Signing,
  ): Promise<{ readonly url: string; readonly headers: Record<string, string> }> {
    // The runtime's own error for an invalid header would quote the secret.
    if (/[^ -~]/.test(credentials.accessKeyId + (credentials.sessionToken ?? ""))) {
      throw new CarillonError(
        "config",
        "Cannot use the S3 credentials: the access key ID and the session token must each be one line of ASCII",
      );
    }
    const search = Object.entries(query).map(([name, value]) => `${name}=${encodeURIComponent(value)}`).join(
      "&",
    );
    const url = `${this.#base}/${key.split("/").map(encodeURIComponent).join("/")}${search && `?${search}`}`;
    const signed = await new AwsV4Signer({
      ...credentials,
      ...region && { region },
      service: "s3",
      method,
      url,
      headers,
      datetime: new Date(this.#options.runtime.clock.unixMs() + skewMs).toISOString().replace(
        /[:-]|\.\d+/g,
        "",
      ),
      cache: this.#signingKeys,
    }).sign();
    return { url, headers: Object.fromEntries(signed.headers) };
  }

  #sleep(ms: number): Promise<void> {
    const { runtime: { clock }, signal = new AbortController().signal } = this.#options;
    return sleep((ms, callback) => clock.after(ms, callback), ms, signal);
  }
}

/** Throws unless the response is a whole and successful one. */
function checked(
  { action, method, key, root }: S3Request,
  endpoint: string,
  response: S3Response,
): S3Response {
  const { status, bytes } = response;
  // No range of an empty object can be satisfied.
  if (status === 416) return { status, headers: new Headers(), bytes: new Uint8Array(0) };
  const isObject = method === "GET" && key !== "";
  const text = isObject ? "" : new TextDecoder().decode(bytes).replace(/<\?xml.*?\?>/, "").trim();
  if (status < 300 && !/^<Error[\s>]/.test(text)) {
    const ends = text.match(/<\/\w+>|<\w[^>]*\/>/g) ?? [];
    if (root === undefined || ends.some((tag) => tag.startsWith(root, tag[1] === "/" ? 2 : 1))) {
      return response;
    }
    // S3 sends the status first, and then spaces while it works.
    if (text === "" || text.includes(`<${root}`)) {
      const message =
        `Cannot ${action}: the response of ${endpoint} is incomplete; check the endpoint and the network`;
      throw new CarillonError("unreachable", message, { retryable: true, facts: { endpoint } });
    }
  }
  throw new S3Refusal(action, endpoint, key, response);
}

/** Redirects are not followed. The client for nodes streams its bodies, but S3 needs their length. */
async function httpClient(
  endpoint: URL,
  { runtime, ca }: DestinationOptions,
): Promise<Http> {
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
