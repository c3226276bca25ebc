/**
 * Sends a data call. The record of its operation lists its options, and one table tells where each goes in a request. A
 * response is turned into the result that a batch would have, so that one function reads both.
 */
import type { CallOptions, IdempotentOptions, Key } from "../../services/api.ts";
import { checkDuration } from "../../services/call/arguments/duration.ts";
import { carrying, effectsOf } from "../../services/call/effects.ts";
import { parseIdempotencyKey } from "../../services/call/idempotency/idempotency.ts";
import { resendsOf, withResends } from "../../services/call/idempotency/resends.ts";
import { checkTtl } from "../../services/kv/ttl.ts";
import { defaultServiceLimits } from "../../services/limits.ts";
import { type KeyRange, parseBound } from "../../services/machines/keys.ts";
import { binaryBytes } from "../../services/memory/bytes.ts";
import { toBase64Url } from "../../services/memory/text.ts";
import type { Operation } from "../../services/operations/operation.ts";
import { globalPlatform, inBrowser } from "../requests/platform.ts";
import { randomId } from "../util/timer.ts";
import type { Batched } from "./batch_item.ts";
import type { Call, CallSettings, Subject } from "./call.ts";
import { type Document, resultIn } from "./items.ts";
import type { Transport } from "./transport.ts";

export interface DataRequest<T>
  extends Pick<Call, "method" | "path" | "expected" | "waitMs" | "onlyReads">, Subject {
  readonly lane: string;
  /** Absent if it cannot be part of a batch. */
  readonly batched?: Batched | undefined;
  /** The options as they are sent, if that differs from what the caller has given. */
  readonly fields?: object;
  /** The body and further headers. It is called only if the call becomes a request of its own. */
  readonly content?: () => Body;
  readonly result: (document: Document) => T;
}

export type Body = Pick<Call, "body" | "headers">;
export type Recorded = Pick<Operation, "options" | "effect" | "verb" | "isRenewal">;

export function send<T>(
  transport: Transport,
  operation: Recorded,
  options: object,
  call: DataRequest<T>,
): Promise<T> {
  const {
    method,
    expected = [],
    waitMs,
    onlyReads = false,
    lane,
    key,
    end,
    log,
    others,
    batched,
    fields = options,
    content,
    result,
  } = call;
  const path = withQuery(call.path, fields, operation.options);
  const headers = headersOf(fields, operation.options);
  const settings = "idempotencyKey" in operation.options ? writeOf(options) : callOf(options);
  const request = (): Call => {
    const own = content?.();
    return { method, path, expected, ...own, headers: { ...headers, ...own?.headers } };
  };
  // A long poll does no work at the node while it waits.
  if (waitMs) {
    return transport.callNow({ ...request(), ...settings, waitMs, onlyReads, subject: { key, log } }).then(
      resultIn,
    )
      .then(result);
  }
  const writes = operation.effect !== "read";
  return transport.run({
    item: null,
    bytes: 0,
    ...batched,
    lane,
    key,
    end,
    log,
    others,
    writes,
    mayDetour: log !== undefined && others !== undefined,
    isUrgent: operation.isRenewal === true,
    settings,
    request,
    fromResult: result,
  });
}

export function jsonBody(document: object, type: string = "application/json"): Body {
  return { body: JSON.stringify(document), headers: { "content-type": type } };
}

/** The name of an option in a request, and its text there. Without a text, it is left out. */
type Place = readonly [name: string, textOf: (value: never) => string | undefined];

const nonEmpty = (value: unknown): string | undefined => String(value ?? "") || undefined;
const flag = (value: unknown): string | undefined => value ? "1" : undefined;
const duration = (ms: number): string => `${Math.ceil(ms)}ms`;
const sameName = (textOf: Place[1], ...names: string[]): Record<string, Place> =>
  Object.fromEntries(names.map((name) => [name, [name, textOf]]));

const inQuery: Readonly<Record<string, Place>> = {
  ...sameName(bound, "key", "prefix", "start", "end"),
  ...sameName(String, "consistency", "at", "to", "cursor", "from", "bytes", "first", "by"),
  ...sameName(
    nonEmpty,
    "limit",
    "consumers",
    "failures",
    "reason",
    "done",
    "retry",
    "postpone",
    "release",
    "extend",
    "fail",
  ),
  ...sameName(flag, "reverse", "clamp", "paged", "discard", "everything"),
  dryRun: ["dry-run", flag],
  keysOnly: ["keys-only", flag],
  rawTimes: ["raw-times", flag],
  maxTries: ["max-tries", nonEmpty],
  waitMs: ["wait", duration],
  leaseMs: ["lease", duration],
  delayMs: ["delay", duration],
  dueAt: ["due-at", String],
  id: ["id", String],
  afterMs: ["delay", duration],
};

const inHeaders: Readonly<Record<string, Place>> = {
  after: ["carillon-position", String],
  maxStalenessMs: ["carillon-max-staleness", stalenessText],
  session: ["carillon-session", String],
  generation: ["carillon-generation", String],
  waitOnly: ["carillon-wait-only", flag],
  mustExist: ["carillon-must-exist", flag],
  countCrashes: ["carillon-count-crashes", flag],
  expect: ["carillon-expect-offset", String],
  ttlMs: ["carillon-ttl", ttlText],
};

/** Adds those `values` that `names` has and that belong in the query. */
export function withQuery(path: string, values: object, names: object = values): string {
  const query = placed(inQuery, values, names);
  return query.length === 0 ? path : `${path}${path.includes("?") ? "&" : "?"}${new URLSearchParams(query)}`;
}

/** The parameters that name a key, a range or everything. */
export function rangeQuery({ from, to }: KeyRange): Record<string, Uint8Array | boolean> {
  // The end of one key's range may be longer than a key can be.
  return to === `${from}\0` && from !== "" ? { key: binaryBytes(from) } : {
    ...from !== "" && { start: binaryBytes(from) },
    ...to !== null && { end: binaryBytes(to) },
    everything: from === "" && to === null,
  };
}

export function headersOf(values: object, names: object = values): Record<string, string> {
  return Object.fromEntries(placed(inHeaders, values, names));
}

function placed(places: Readonly<Record<string, Place>>, values: object, names: object): [string, string][] {
  const pairs: [string, string][] = [];
  for (const option in names) {
    const [place, value] = [places[option], (values as Record<string, unknown>)[option]];
    const text = value === undefined ? undefined : place?.[1](value as never);
    if (text !== undefined) pairs.push([value instanceof Uint8Array ? `${place![0]}64` : place![0], text]);
  }
  return pairs;
}

/** Bytes are sent as base64url. Throws `bad-key`. */
function bound(key: Key): string {
  const binary = parseBound(key, defaultServiceLimits.keyBytesMax);
  return typeof key === "string" ? key : toBase64Url(binaryBytes(binary));
}

/** In seconds. Throws `bad-request`, as a node in this process does. */
export function ttlText(ttlMs: number): string {
  return (checkTtl(ttlMs) / 1_000_000).toFixed(6);
}

/** Throws `bad-request`. */
export function stalenessText(ms: number): string {
  return duration(checkDuration(ms, "maxStalenessMs"));
}

/** Returns the request options that all calls share. */
export function callOf(options: CallOptions): CallOptions {
  const { signal, timeoutMs, strict } = options;
  const shared: { -readonly [Name in keyof CallOptions]: CallOptions[Name] } = {};
  if (signal !== undefined) shared.signal = signal;
  if (timeoutMs !== undefined) shared.timeoutMs = timeoutMs;
  if (strict !== undefined) shared.strict = strict;
  return carrying(shared, effectsOf(options));
}

/**
 * Returns the request options of a write. Browsers may resend any request, so there a write always gets an
 * idempotency key. Throws `bad-request` for a malformed key.
 */
export function writeOf(options: IdempotentOptions): CallSettings {
  const { signal, timeoutMs, strict, idempotencyKey } = options;
  const given = idempotencyKey ?? (inBrowser ? randomId(globalPlatform) : undefined);
  const key = given === undefined ? undefined : parseIdempotencyKey(given);
  const settings = { signal, timeoutMs, strict, idempotencyKey: key };
  return withResends(carrying(settings, effectsOf(options)), resendsOf(options));
}

/** The longest time that a node waits in one request. */
const waitMsMax = 60_000;

/** Repeats a long poll until it finds something or its time is over. All requests are for one generation of the log. */
export async function polled<T extends { readonly generation?: number }>(
  { clock }: Transport,
  options: { readonly waitMs?: number | undefined; readonly generation?: number | undefined },
  ask: (waitMs: number, generation: number | undefined) => Promise<T>,
  isEmpty: (result: T) => boolean,
): Promise<T> {
  const until = clock.mono() + (options.waitMs ?? 0);
  for (let { generation } = options;;) {
    const left = Math.max(0, Math.round(until - clock.mono()));
    const result = await ask(Math.min(left, waitMsMax), generation);
    if (left <= waitMsMax || !isEmpty(result)) return result;
    generation ??= result.generation;
  }
}
