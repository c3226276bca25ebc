/** Plain HTTP to the nodes of an archive, so that what is compared does not depend on today's library. */
import { createHash, sign } from "node:crypto";
import { until } from "../../harness/until.ts";

/** What a node responds, or an archive's `expected.json`. */
// deno-lint-ignore no-explicit-any
export type Json = any;

export interface Answer {
  readonly status: number;
  readonly headers: Record<string, string>;
  readonly bytes: Buffer;
  readonly text: string;
  /** Undefined unless the body is JSON. */
  readonly json: Json;
}

type Headers = Readonly<Record<string, string>>;

export const rootToken = "the-root-token-of-the-fixture";
export const patient = { timeoutMs: 120_000 };
export const replayed = { "idempotent-replayed": "true" };
export const bearer = (token: string): Headers => ({ authorization: `Bearer ${token}` });
export const keyed = (key: string): Headers => ({ "idempotency-key": `"${key}"` });
export const logPath = (name: string): string => `/v1/logs/${encodeURIComponent(name)}`;
export const base64 = (text: string): string => Buffer.from(text).toString("base64");

/** `line` is a method and a path. An object is sent as JSON. A request that is known to have had no effect is retried. */
export function send(url: string, line: string, body?: unknown, headers: Headers = {}): Promise<Answer> {
  const [method, path] = line.split(" ");
  const isJson = body !== undefined && typeof body !== "string" && !(body instanceof Uint8Array);
  const request = {
    method,
    // As bytes, a text gets no content type.
    body: body === undefined ? null : Buffer.from(isJson ? JSON.stringify(body) : body as string),
    headers: { ...bearer(rootToken), ...isJson && { "content-type": "application/json" }, ...headers },
  };
  let text = "";
  return until(() => `${line} at ${url} is served: ${text}`, async () => {
    const response = await fetch(url + path, request as RequestInit);
    const bytes = Buffer.from(await response.arrayBuffer());
    text = String(bytes);
    const json: Json = await Promise.try(JSON.parse, text).catch(() => undefined);
    if (json?.retryable && json.outcome === "none") return null;
    return { status: response.status, headers: Object.fromEntries(response.headers), bytes, text, json };
  }, patient.timeoutMs);
}

/** Like `send`, but throws unless the request succeeds. */
export async function call(url: string, line: string, body?: unknown, headers?: Headers): Promise<Answer> {
  const answer = await send(url, line, body, headers);
  if (answer.status >= 300) throw new Error(`Cannot ${line} at ${url}: ${answer.status} ${answer.text}`);
  return answer;
}

export async function get(url: string, path: string): Promise<Json> {
  return (await call(url, `GET ${path}`)).json;
}

/** The body of the response, or the code of the refusal. */
export async function outcome(url: string, line: string, token = rootToken): Promise<string> {
  const { status, text, json } = await send(url, line, undefined, bearer(token));
  return status < 300 ? text : json.code;
}

/** The items of an NDJSON response. A stream that would continue is read until `isEnough` accepts its text. */
export async function lines(
  url: string,
  path: string,
  isEnough: (text: string) => boolean = () => false,
  request: RequestInit = { headers: { ...bearer(rootToken), accept: "application/x-ndjson" } },
): Promise<Json[]> {
  const response = await fetch(url + path, request);
  if (!response.ok) throw new Error(`Cannot read ${path} at ${url}: ${await response.text()}`);
  let text = "";
  for await (const part of response.body!.pipeThrough(new TextDecoderStream())) {
    text += part;
    if (part.endsWith("\n") && isEnough(text)) break;
  }
  return text.split("\n").filter((line) => line !== "").map((line) => JSON.parse(line));
}

export const isCaughtUp = (text: string): boolean => text.includes('"caught-up"');

/** Waits until the changes of the cluster up to `version` have ended. */
export async function settled(url: string, version = 0): Promise<void> {
  let config: Json;
  await until(() => `these changes have ended: ${JSON.stringify(config.pending)}`, async () => {
    config = await get(url, "/v1/config");
    return config.version >= version && config.pending.length === 0;
  }, patient.timeoutMs);
}

export async function change(url: string, line: string): Promise<void> {
  await settled(url, (await call(url, line)).json.version);
}

/** A node's etcd port is this much above its HTTP port. */
export const etcdPortOffset = 1_000;

/** A request to etcd's JSON gateway, and where to send it. */
export async function etcdRequest(url: string, body: unknown): Promise<[string, RequestInit]> {
  const at = `http://127.0.0.1:${Number(new URL(url).port) + etcdPortOffset}`;
  const login = { method: "POST", body: JSON.stringify({ name: "root", password: rootToken }) };
  const { token } = await (await fetch(`${at}/v3/auth/authenticate`, login)).json();
  return [at, { method: "POST", body: JSON.stringify(body), headers: token ? { authorization: token } : {} }];
}

export async function etcd(url: string, path: string, body: unknown): Promise<Json> {
  const [at, request] = await etcdRequest(url, body);
  return await (await fetch(`${at}/v3/${path}`, request)).json();
}

/** A JWT of the archives' issuer. */
export function jwt(privateKey: string, claims: object): string {
  const iat = Math.floor(Date.now() / 1_000);
  const text = [{ alg: "ES256", typ: "JWT" }, {
    iss: "fixture",
    aud: "carillon",
    iat,
    exp: iat + 600,
    ...claims,
  }]
    .map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
  const signature = sign("sha256", Buffer.from(text), { key: privateKey, dsaEncoding: "ieee-p1363" });
  return `${text}.${signature.toString("base64url")}`;
}

/** The length and a hash, which is how the archives record a value. */
export function contentOf(value: string | Buffer): string {
  return `${Buffer.byteLength(value)} ${createHash("sha256").update(value).digest("hex").slice(0, 24)}`;
}
