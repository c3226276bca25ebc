/**
 * Parses and validates URLs and headers: keys, names, offsets, positions, durations, flags. Unknown query parameters
 * are refused, because a misspelt `limt=` would otherwise give a wrong result.
 */
import { tryDecodeURIComponent } from "hono/utils/url";
import { CarillonError } from "../../../core/errors.ts";
import { formatPosition, parsePosition, start } from "../../../core/position.ts";
import { reasonOf, reworded } from "../../../core/reasons.ts";
import type {
  CallOptions,
  Consistency,
  From,
  IdempotentOptions,
  ReadOptions,
} from "../../../services/api.ts";
import { durationMsMax, readDuration } from "../../../services/call/arguments/duration.ts";
import { carrying } from "../../../services/call/effects.ts";
import { withBegan } from "../../../services/call/idempotency/first_attempt.ts";
import { parseMoment } from "../../../services/call/arguments/moment.ts";
import { givenResends, withResends } from "../../../services/call/idempotency/resends.ts";
import { whyNoPosition } from "../../../services/call/arguments/parse.ts";
import { pathOf } from "../../formats/path.ts";
import { badRequest, quote } from "../../formats/problems.ts";
import { didYouMean } from "../../util/suggest.ts";
import type { HttpLimits } from "./limits.ts";
import { admittedOf, timed, traced } from "./sessions.ts";

export type Query = ReadonlyMap<string, string>;
export type Mutable<T> = { -readonly [K in keyof T]: T[K] };

/** The query of a URL without one. */
export const none: Query = new Map();

/**
 * The query of a URL. Throws `bad-request` for an unknown, repeated or undecodable parameter. `headers`: those that the
 * route supports, in lower case. `flags`: the parameters that are on if they have no `=`.
 */
export function queryOf(
  url: string,
  known: readonly string[],
  headers: readonly string[] = [],
  flags: readonly string[] = [],
): Query {
  const from = url.indexOf("?");
  if (from === -1) return none;
  const hash = url.indexOf("#");
  if (hash !== -1 && hash < from) return none;
  const query = new Map<string, string>();
  for (const pair of url.slice(from + 1, hash === -1 ? undefined : hash).split("&")) {
    if (pair === "") continue;
    const equals = pair.indexOf("=");
    const name = decodeQuery(equals === -1 ? pair : pair.slice(0, equals));
    if (!known.includes(name)) {
      throw badRequest(
        `Cannot use query parameter ${quote(name)}: this route accepts ${
          known.length === 0 ? "none" : known.join(", ")
        }${adviceFor(name.slice(0, 64), known, headers)}`,
        { parameter: name },
      );
    }
    if (query.has(name)) {
      throw badRequest(`Cannot use query parameter "${name}": it is given twice`, { parameter: name });
    }
    query.set(name, equals !== -1 ? decodeQuery(pair.slice(equals + 1)) : flags.includes(name) ? "1" : "");
  }
  return query;
}

/** For an unknown query parameter, which may be meant as a header. */
function adviceFor(name: string, known: readonly string[], headers: readonly string[]): string {
  const bare = (text: string): string => text.toLowerCase().replace(/^carillon|[-_]/g, "");
  if (/^(ttl(ms|s|seconds)?|ex|expires?(in)?|expiry)$/.test(bare(name))) {
    return headers.includes("carillon-ttl")
      ? "; set a TTL in seconds with a header, such as Carillon-TTL: 60"
      : '; a TTL is the header Carillon-TTL of a write to one key, or the field "ttl" of an operation, and logs have a retention instead';
  }
  if (["from", "since"].includes(name) && known.includes("after")) return '; did you mean "after"?';
  const header = headers.find((one) => bare(one) === bare(name));
  if (header === undefined) return didYouMean(name, known);
  return `; send it as the header ${header.replace(/\b[a-z]/g, (letter) => letter.toUpperCase())}`;
}

/** `+` is a space, as browsers and URLSearchParams write it. */
function decodeQuery(text: string): string {
  if (!text.includes("%") && !text.includes("+")) return text;
  try {
    return decodeURIComponent(text.replaceAll("+", " "));
  } catch {
    throw badRequest(`Cannot decode ${quote(text)}: not percent-encoded UTF-8`);
  }
}

/** The rest of the path after /v1/kv/, decoded, so `a/b` and `a%2Fb` are the same key. */
export function keyOfPath(url: string): string {
  const raw = pathOf(url).slice("/v1/kv/".length);
  if (!raw.includes("%")) return raw;
  try {
    return decodeURIComponent(raw);
  } catch {
    throw new CarillonError(
      "bad-key",
      `Cannot use key ${quote(raw)}: not percent-encoded UTF-8; send other bytes as ?key64= on /v1/kv`,
    );
  }
}

/**
 * The log's name in /v1/logs/{log}…, decoded. The services have stricter rules for names; here only what
 * could never be a name is refused.
 */
export function nameOfPath(url: string): string {
  const raw = /^[^/]*/.exec(pathOf(url).slice("/v1/logs/".length))![0];
  let name: string;
  try {
    name = decodeURIComponent(raw);
  } catch {
    throw badRequest(`Cannot use log name ${quote(raw)}: not percent-encoded UTF-8`);
  }
  return checkedName(name, "log");
}

function checkedName(name: string, what: string): string {
  // deno-lint-ignore no-control-regex
  if (name === "" || name.length > 255 || /[\u0000-\u001f\u007f,]/.test(name)) {
    throw badRequest(
      `Cannot use ${what} name ${quote(name)}: 1 to 255 characters, no commas or control characters`,
    );
  }
  return name;
}

/** The maximum number of logs or groups in one request. */
export const namesMax = 1_024;

/** Throws `bad-request` if there is no name, if there are too many, or if one is repeated. */
export function checkedNames(names: readonly string[], what: string): string[] {
  if (names.length === 0) throw badRequest(`Cannot tell which ${what}s are meant: none is named`);
  if (names.length > namesMax) throw badRequest(`Cannot use more than ${namesMax} ${what}s at once`);
  const checked = names.map((name) => checkedName(name, what));
  if (new Set(checked).size !== checked.length) throw badRequest(`Cannot use the same ${what} twice`);
  return checked;
}

/** A whole number; `least` and `most` inclusive. */
export function wholeNumber(text: string, name: string, least: number, most: number): number {
  const value = /^\d{1,16}$/.test(text) ? Number(text) : NaN;
  if (!Number.isSafeInteger(value) || value < least || value > most) {
    throw badRequest(
      `Cannot use ${name} ${quote(text)}: it must be a whole number from ${least} to ${most}`,
      { parameter: name },
    );
  }
  return value;
}

/** On for `1` and `true`; off for `0` and `false`. An empty value, as from an unset variable, is neither. */
export function isOn(text: string, name: string): boolean {
  if (text === "0" || text === "false") return false;
  if (text === "1" || text === "true") return true;
  throw badRequest(`Cannot use ${name} ${quote(text)}: it must be 1 or 0`, { parameter: name });
}

export function fromOf(text: string): From {
  const back = /^tail-(.*)$/s.exec(text);
  if (back !== null) return `tail-${wholeNumber(back[1]!, "from", 0, Number.MAX_SAFE_INTEGER)}`;
  if (!/^\d+$/.test(text)) {
    throw badRequest(
      `Cannot use from ${quote(text)}: it must be an offset, or tail-N for the last N records`,
      {
        parameter: "from",
      },
    );
  }
  return wholeNumber(text, "from", 0, Number.MAX_SAFE_INTEGER);
}

/** `advice`: what else the parameter accepts. */
export function checkedPosition(text: string, name: string, advice = ""): string {
  if (parsePosition(text) === null) {
    throw new CarillonError(
      "bad-position",
      `Cannot use ${name} ${quote(text)} as a position: ${whyNoPosition(text)}${advice}`,
      {
        facts: { parameter: name },
      },
    );
  }
  return text;
}

/** A position or a time. */
export function checkedMoment(text: string, name: string): string {
  try {
    parseMoment(text);
    return text;
  } catch (error) {
    const action = `use ${name} ${JSON.stringify(reasonOf(error)?.subject)} as a position or time`;
    throw reworded(error as CarillonError, { action }, {
      facts: { parameter: name },
    });
  }
}

/** Whole milliseconds; a number without a unit is in seconds. */
export function duration(text: string, name: string, minMs: number, maxMs: number): number {
  const ms = readDuration(text, { minMs, maxMs });
  if (typeof ms === "number") return ms;
  throw badRequest(`Cannot use ${name} ${quote(text)}: it ${ms.trouble}`, { parameter: name });
}

/** The timeout of the request, from `?timeout=` or else the header `Carillon-Timeout`, and `Carillon-Strict`. */
export function callOptions(request: Request, query: Query, limits: HttpLimits): Mutable<CallOptions> {
  const fromUrl = query.get("timeout");
  const text = fromUrl ?? request.headers.get("carillon-timeout");
  const options = timed(request, traced(request, strictOptions(request.headers.get("carillon-strict"))));
  if (text === null) return options;
  const timeoutMs = duration(
    text,
    fromUrl === undefined ? "Carillon-Timeout" : "timeout",
    1,
    limits.timeoutMsMax,
  );
  // The body has to arrive within this time too.
  admittedOf(request)?.setDeadline(timeoutMs);
  return { ...options, timeoutMs };
}

function strictOptions(text: string | null): { readonly strict?: true } {
  if (text === null || text === "false") return {};
  if (text === "true") return { strict: true };
  throw badRequest(`Cannot use the header "carillon-strict" ${quote(text)}: it is true or false`, {
    header: "carillon-strict",
  });
}

/** A string of RFC 9651. Its parameters, as in `"abc";v=1`, are ignored. */
const structuredString =
  /^"((?:[^"\\]|\\["\\])*)"(?:; *[a-z*][a-z\d_.*-]*(?:=(?:%?"(?:[^"\\]|\\.)*"|[^\s",;]+))?)*$/;

/**
 * The timeout and the `Idempotency-Key`. The draft of that header requires double quotes, but many clients omit them,
 * so both forms are accepted. `isBatch`: the calls in the body have the keys.
 */
export function writeOptions(
  request: Request,
  query: Query,
  limits: HttpLimits,
  isBatch: boolean = false,
): Mutable<IdempotentOptions> {
  const options: Mutable<IdempotentOptions> = carrying(
    callOptions(request, query, limits),
    admittedOf(request)?.effects,
  );
  const text = request.headers.get("idempotency-key");
  if (text === null) {
    if (isBatch || (request.headers.get("carillon-resend") ?? "no") === "no") return options;
    throw badRequest(
      'Cannot use the header "carillon-resend" without "idempotency-key": nothing would identify the earlier attempts. ' +
        "This request wrote nothing. Send the same Idempotency-Key with every attempt",
      { header: "carillon-resend" },
    );
  }
  const quoted = structuredString.exec(text);
  if (quoted === null && text.startsWith('"')) {
    throw badRequest(
      `Cannot use the header "idempotency-key" ${
        quote(text)
      }: it begins with a double quote and must end with one`,
      { header: "idempotency-key" },
    );
  }
  options.idempotencyKey = quoted === null ? text : quoted[1]!.replace(/\\(["\\])/g, "$1");
  return withAttempt(options, attemptOf(request));
}

/** The `Resends.token` of a resend, or the major after which the client has sent its first attempt. Null if it does not tell. */
export type Attempt = string | number | null;

export function withAttempt<T extends object>(options: T, attempt: Attempt): T {
  if (attempt === null) return options;
  if (typeof attempt === "string") return withResends(options, givenResends(attempt));
  return withResends(withBegan(options, attempt), givenResends());
}

/** From the header `Carillon-Resend`. */
export function attemptOf({ headers }: Request): Attempt {
  const text = headers.get("carillon-resend");
  if (text === null) return null;
  if (text === "no") return parsePosition(headers.get("carillon-after") ?? "")?.major ?? null;
  const items = text.split(",").map((item) => item.trim());
  if (items.every((item) => /^(0|[\da-f]{20}|[\da-f]{36})$/.test(item))) return items.join();
  throw badRequest(
    `Cannot use the header "carillon-resend" ${
      quote(text)
    }: it is no, 0, a position, or the member "checked" of a refusal`,
    { header: "carillon-resend" },
  );
}

const levels: readonly string[] = ["linearizable", "session", "local"];

/** The timeout, `?consistency=`, `?max-staleness=`, and the headers `Carillon-Position` and `Carillon-Session`. */
export function readOptions(request: Request, query: Query, limits: HttpLimits): Mutable<ReadOptions> {
  const options: Mutable<ReadOptions> = callOptions(request, query, limits);
  const staleness = query.get("max-staleness") ?? request.headers.get("carillon-max-staleness");
  if (staleness !== null) options.maxStalenessMs = duration(staleness, "max-staleness", 0, durationMsMax);
  const level = query.get("consistency");
  const session = request.headers.get("carillon-session");
  // A client sends the header with every request, also with those that choose their state in another way.
  const isInSession = session !== null && !query.has("at") &&
    (level === undefined || level === "session" && !request.headers.has("carillon-position"));
  if (isInSession) {
    options.session = session === "new"
      ? formatPosition(start)
      : checkedPosition(session, "Carillon-Session");
    const after = request.headers.get("carillon-position");
    if (after !== null && parsePosition(after) !== null) options.after = after;
  }
  if (level === undefined || isInSession) return options;
  if (!levels.includes(level)) {
    throw badRequest(
      `Cannot use consistency ${quote(level)}: it must be one of ${levels.join(", ")}${
        didYouMean(level.slice(0, 64), levels)
      }`,
      { parameter: "consistency" },
    );
  }
  options.consistency = level as Consistency;
  const after = request.headers.get("carillon-position");
  if (level === "session" && after !== null) options.after = checkedPosition(after, "Carillon-Position");
  return options;
}

/**
 * Refuses headers of a write that this version or this route does not support. Ignoring them would store something
 * else. `supported`: those that the route supports.
 */
export function refuseUnsupportedHeaders(headers: Headers, supported: readonly string[]): void {
  for (const name of ["carillon-ttl", "producer-id"]) {
    if (headers.has(name) && !supported.includes(name)) {
      const who = name === "producer-id" ? "this version" : "this route";
      throw badRequest(`Cannot use the header "${name}": ${who} does not support it`, { header: name });
    }
  }
  if (headers.has("content-range")) {
    throw badRequest(
      'Cannot use the header "content-range": a body is stored as the whole value, so send all of it',
      { header: "content-range" },
    );
  }
  // Ignoring the coding would store compressed bytes under the uncompressed type. Storing it would need new formats, and
  // decompressing needs its own size limits and codings that all runtimes have.
  const coding = headers.get("content-encoding");
  if (coding !== null && !/^(identity)?$/i.test(coding)) {
    throw new CarillonError(
      "unsupported-type",
      `Cannot store a body with the content coding ${
        quote(coding)
      }: send it without, or give it a content type of its own, such as application/gzip`,
      { facts: { header: "content-encoding" } },
    );
  }
}

/** A segment of the path, counted from 0, and decoded as far as possible. */
export function partOf(url: string, index: number): string {
  return tryDecodeURIComponent(pathOf(url).split("/")[index + 1] ?? "");
}

/** The URL or path without this query parameter. The rest stays exactly as it was sent. */
export function without(parameter: string, url: string): string {
  const from = url.indexOf("?");
  if (from === -1) return url;
  const kept = url.slice(from + 1).split("&").filter((pair) =>
    pair !== parameter && !pair.startsWith(`${parameter}=`)
  );
  return kept.length === 0 ? url.slice(0, from) : `${url.slice(0, from)}?${kept.join("&")}`;
}
