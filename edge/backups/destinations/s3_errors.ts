/** What the error responses of S3 mean, and which of them a repetition may cure. */
import { CarillonError, type ErrorCode } from "../../../core/errors.ts";
import { elements } from "./xml.ts";

export interface S3Response {
  readonly status: number;
  readonly headers: Headers;
  readonly bytes: Uint8Array;
}

const checkCredentials =
  "check the access key ID and the secret access key, and the session token if they have one";
const renewToken = "the session token has expired or is not that of the access key; renew the credentials";
const makeRoom = "the destination is full; add space, or lower backup.keep";
const checkEndpoint = "check the endpoint; if it contains the bucket's name, write {bucket} in its place";
/** By S3's error code. */
const refusals: Readonly<Record<string, readonly [ErrorCode, string]>> = {
  NoSuchKey: ["not-found", "there is no such object"],
  NoSuchBucket: ["config", "the bucket does not exist; create it first"],
  NoSuchUpload: ["unreachable", "the server has discarded the unfinished upload"],
  InvalidAccessKeyId: ["config", checkCredentials],
  SignatureDoesNotMatch: ["config", checkCredentials],
  ExpiredToken: ["config", renewToken],
  InvalidToken: ["config", renewToken],
  InvalidTokenId: ["config", renewToken],
  TokenRefreshRequired: ["config", renewToken],
  AccessDenied: ["config", "the access key needs the rights to list, get, put and delete objects there"],
  InvalidObjectState: ["config", "the object is archived; restore it to a readable storage class first"],
  RequestTimeTooSkewed: ["config", "the clock of this machine differs from the server's"],
  AuthorizationHeaderMalformed: ["config", "check the S3 region"],
  // MinIO reports this if its disk fills up during a request.
  IncompleteBody: ["unreachable", "it did not take all of the data; check whether its disk is full"],
  QuotaExceeded: ["disk-full", makeRoom],
  XMinioStorageFull: ["disk-full", makeRoom],
  XMinioAdminBucketQuotaExceeded: ["disk-full", makeRoom],
};

/** These are temporary with any status, including 200. */
const temporary: readonly RegExp[] = [
  /^(InternalError|ServiceUnavailable|RequestTimeout)/,
  /SlowDown|Throttl|TooManyRequests|^(Request|Bandwidth)LimitExceeded$/,
  // Another request for the object is in progress.
  /^(OperationAborted|ConditionalRequestConflict|PriorRequestNotComplete)$/,
  // The body was damaged on its way.
  /^(IncompleteBody|BadDigest|XAmzContentSHA256Mismatch)$/,
];

export class S3Refusal extends CarillonError {
  readonly response: S3Response;

  /** `key`: that of the request; empty for the bucket itself. */
  constructor(action: string, endpoint: string, key: string, response: S3Response) {
    const [code, what, retryable] = meaningOf(response, key);
    super(code, `Cannot ${action}: ${endpoint} responds with ${what}`, { retryable, facts: { endpoint } });
    this.response = response;
  }
}

/** The bucket's region, if an error names it. */
export function regionIn({ headers, bytes }: S3Response): string | undefined {
  return [
    /expecting '(.+?)'/.exec(elements(bytes, "Message")[0] ?? "")?.[1],
    elements(bytes, "Region")[0],
    headers.get("x-amz-bucket-region") ?? undefined,
  ].find((region) => /^[\w-]{1,64}$/.test(region ?? ""));
}

/** NaN if the response has no time. */
export function serverTimeMs({ headers, bytes }: S3Response): number {
  return Date.parse(elements(bytes, "ServerTime")[0] ?? "") || Date.parse(headers.get("date") ?? "");
}

/** How long the server asks its clients to wait; 0 if it does not. */
export function retryAfterMs(response: S3Response, nowMs: number): number {
  const text = response.headers.get("retry-after") ?? "";
  return (/^[\d.]*$/.test(text)
    ? Number(text) * 1_000
    : Date.parse(text) - (serverTimeMs(response) || nowMs)) || 0;
}

function meaningOf(response: S3Response, key: string): [code: ErrorCode, what: string, retryable: boolean] {
  const { status, bytes } = response;
  const [name = ""] = elements(bytes, "Code");
  const [message] = elements(bytes, "Message");
  const shown = name || `status ${status}`;
  const region = regionIn(response);
  if (name.endsWith("Redirect") || status === 301 && region !== undefined) {
    const where = region === undefined
      ? elements(bytes, "Endpoint")[0]?.slice(0, 200)
      : `that of region ${region}`;
    // AWS redirects while the name of a new bucket spreads through DNS.
    return [
      "config",
      `${shown}: the bucket is at another endpoint${where ? `; use ${where}` : ""}`,
      status === 307,
    ];
  }
  // The server has taken the bucket's name for that of an object.
  if (name === "NoSuchKey" && key === "") {
    return ["config", `${name} for the bucket; ${checkEndpoint}`, false];
  }
  // MinIO may report a full disk as an internal error.
  if (status === 507 || message?.includes("no space left")) {
    return ["disk-full", `${shown}: ${makeRoom}`, false];
  }
  const isTemporary = temporary.some((pattern) => pattern.test(name));
  const known = refusals[name];
  if (known !== undefined) return [known[0], `${shown}: ${known[1]}`, isTemporary];
  const retryable = isTemporary || status >= 500 && status !== 501 || status === 408 || status === 429;
  const what = name === ""
    ? `${shown}${retryable ? "" : `, and not as S3 does; ${checkEndpoint}`}`
    : `${name}: ${message?.slice(0, 200) ?? `status ${status}`}`;
  return [retryable ? "unreachable" : "config", what, retryable];
}
