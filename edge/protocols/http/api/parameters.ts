/** The kinds of parameters with their parsers, and the parameters and headers that several routes have. */
import { CarillonError } from "../../../../core/errors.ts";
import type { From, Key } from "../../../../services/api.ts";
import { durationMsMax, parseDuration, refuseMonths } from "../../../../services/call/arguments/duration.ts";
import { fromBase64 } from "../../../../services/memory/text.ts";
import { msMax } from "../../../../services/queue/times.ts";
import { everyMsMax } from "../../../../services/queue/schedule/timing.ts";
import { badRequest, quote } from "../../../formats/problems.ts";
import { positionPattern } from "../../../util/schema.ts";
import { defaultHttpLimits as limits, type HttpLimits } from "../limits.ts";
import { checkedMoment, checkedNames, duration as durationOf, fromOf, isOn, wholeNumber } from "../params.ts";
import type { Parameter, Parameters, Parse, Parsed, Schema } from "./operation.ts";

/** A parameter that is only described here. */
export function plain(description: string, example: string, schema: Schema = {}): Parameter {
  return { description, schema: { type: "string", ...schema }, example };
}

export function parsed<T>({ parse: _, ...parameter }: Parameter, parse: Parse<T>): Parsed<T> {
  return { ...parameter, parse };
}

export function filling<const Name extends string, P extends Parameter>(
  fills: Name,
  parameter: P,
): P & { readonly fills: Name } {
  return { ...parameter, fills };
}

export function text(description: string, example: string): Parsed<string> {
  return parsed(plain(description, example), (text) => text);
}

/** A list that /openapi.json describes as text. */
export function commaSeparated(description: string, example: string): Parsed<string[]> {
  return parsed(plain(description, example), (text) => text.split(","));
}

/** A number, or the name of a limit that a node may have changed. */
type Bound = number | keyof HttpLimits;
const valueOf = (bound: Bound, limits: HttpLimits): number =>
  typeof bound === "number" ? bound : limits[bound];

export function number(
  description: string,
  example: number,
  minimum: number,
  maximum: Bound = Number.MAX_SAFE_INTEGER,
): Parsed<number> {
  return {
    description,
    schema: { type: "integer", minimum, maximum: valueOf(maximum, limits) },
    example: String(example),
    parse: (text, name, { limits }) => wholeNumber(text, name, minimum, valueOf(maximum, limits)),
  };
}

export function flag(description: string): Parsed<true> {
  const parse: Parse<true> = (text, name) => isOn(text, name) || undefined;
  return { description, schema: { type: "boolean" }, example: "true", parse };
}

const durationPattern = "^[0-9]+(\\.[0-9]+)?((ms|[smhdw])([0-9]+(\\.[0-9]+)?(ms|[smhdw]))*)?$";

/** The upper bounds of durations, by their text. */
const longest = {
  "60s": "waitMsMax",
  "10m": "timeoutMsMax",
  "7 days": msMax,
  "366 days": everyMsMax,
  "100 years": durationMsMax,
} as const;

/** In whole milliseconds. */
export function duration(
  description: string,
  example: string,
  minMs: number,
  most: keyof typeof longest,
): Parsed<number> {
  const units = "A number with `ms`, `s`, `m`, `h`, `d` or `w`; without a unit it is in seconds.";
  return parsed(
    plain(`${description} ${units} At most ${most}.`, example, { pattern: durationPattern }),
    (text, name, { limits }) => durationOf(text, name, minMs, valueOf(longest[most], limits)),
  );
}

/** Names separated by commas. */
export function list(description: string, example: string): Parameter {
  return plain(description, example, {
    type: "array",
    items: { type: "string" },
    minItems: 1,
    uniqueItems: true,
  });
}

/** The names of logs or of groups. */
export function names(
  what: "log" | "group",
  description: string,
  example: string,
): Parsed<string[]> {
  return parsed(list(description, example), (text, parameter) => {
    if (text === "") throw badRequest(unnamed(what), { parameter });
    return checkedNames(text.split(","), what);
  });
}

const unnamed = (what: string): string => `Cannot tell which ${what}s are meant: give ?${what}s=a,b`;

function position(description: string): Parameter {
  return plain(description, "00000000000000010000", { pattern: positionPattern });
}

/** A key or a bound as text. `base64Of` is the same for bytes. */
function keyText(description: string, example = "user/ada"): Parsed<Key> {
  return text(description, example);
}

function base64Of(fills: string, example = "dXNlci9hZGE"): Parameter {
  const description = `\`${fills}\` in base64url, for bytes that are not UTF-8.`;
  const described = plain(description, example, { contentEncoding: "base64url" });
  return filling(fills, parsed(described, parseBase64));
}

const parseBase64: Parse<Key> = (text, name, { query }) => {
  const other = name.slice(0, -"64".length);
  if (query.has(other)) throw badRequest(`Cannot use "${other}" and "${name}" together: give one of them`);
  const bytes = fromBase64(text);
  if (bytes !== null) return bytes;
  throw new CarillonError("bad-key", `Cannot decode "${name}": not base64url`, {
    facts: { parameter: name },
  });
};

// ── Parts of paths ─────────────────────────────────────────────────────────────────────────────────────────

export const paths: Parameters = {
  key: plain(
    `1 to ${limits.keyBytesMax} bytes of UTF-8. It may contain slashes, encoded or not: \`a/b\` and \`a%2Fb\` are the same key. ` +
      "Write a backslash as `%5C`. Send binary keys, and keys with a segment `.` or `..`, as `key64` to `/v1/kv`.",
    "user/ada",
  ),
  log: plain(
    "1 to 128 letters, digits, `_`, `.`, `-` and `/`, which is written `%2F` in the path.",
    "audit",
    {
      pattern: "^[A-Za-z0-9_./-]{1,128}$",
    },
  ),
  consumer: plain("The consumer's name. Workers that use the same name share the records.", "mailer", {
    pattern: "^[A-Za-z0-9_.-]{1,128}$",
  }),
  job: plain("The key of a job.", "0-5d2c90ab41f07c3e88b1a6d4"),
  schedule: plain(
    "1 to 128 letters, digits, `_`, `.`, `-`, `:` and `/`, which is written `%2F` in the path.",
    "report",
    { pattern: "^[A-Za-z0-9_.:/-]{1,128}$" },
  ),
  offset: number("Offsets count the records of a log from 0.", 0, 0),
  code: plain("The `code` of an error.", "no-quorum"),
  node: plain("The name of a node.", "n1"),
  credential: plain("The name of a credential.", "shop"),
  group: plain("The name of a group.", "main"),
  region: plain("The name of a region.", "local"),
};

// ── Query parameters ───────────────────────────────────────────────────────────────────────────────────────

/** Every route under /v1 has it, and /metrics. */
export const node: Parameter = plain(
  "Forwards the request to the node with this name. `Carillon-Timeout` limits the wait for its response.",
  "n1",
);

/** `readOptions` and `writeOptions` in ../params.ts read it, from the URL or from its header. */
export function timeout(description: string): Parameter {
  const { parse: _, ...described } = duration(description, "5s", 1, "10m");
  return described;
}

export const writing = { timeout: timeout("How long the request may take; 10 s by default.") };

const maxStaleness = plain(
  "The read may miss writes that were acknowledged at most this long before it. It is local if the replica is that recent. A number with `ms`, `s`, `m`, `h`, `d` or `w`; without a unit it is in seconds.",
  "5s",
  { pattern: durationPattern },
);

export const reading = {
  consistency: plain(
    "`linearizable`: the read reflects every write acknowledged before it began. `session`: it reflects everything up to the position in the header `Carillon-Position`. `local`: the node's current state, which may be stale.",
    "local",
    { enum: ["linearizable", "session", "local"], default: "linearizable" },
  ),
  "max-staleness": maxStaleness,
  ...writing,
};

/** A position or a time. */
export function moment(description: string): Parsed<string> {
  const forms =
    "A time is in RFC 3339, in Unix milliseconds or seconds, the name of a backup, or an age such as `10m ago`.";
  return parsed(plain(`${description} ${forms}`, "00000000000000010000"), checkedMoment);
}

export const at = moment(
  "Read the snapshot at this time or position, such as the `position` of a page. The node waits for a position that it has not reached. Cannot be combined with `consistency` or `wait`.",
);

export const wait = filling(
  "waitMs",
  duration("Long poll: how long to wait for new data.", "50ms", 0, "60s"),
);

export const key = { key: keyText("A single key."), key64: base64Of("key") };
export const key64 = filling(
  "key",
  parsed({ ...key.key64, description: "The key in base64url." }, parseBase64),
);
export const prefix = {
  prefix: keyText("The prefix of the keys.", "user/"),
  prefix64: base64Of("prefix", "dXNlci8"),
};
export const range = {
  ...prefix,
  start: keyText("The start of the key range (inclusive)."),
  start64: base64Of("start"),
  end: keyText("The end of the key range (exclusive)."),
  end64: base64Of("end"),
};

export const groups = {
  ...names("group", "Names of groups, separated by commas.", "main"),
  required: true,
  missing: unnamed("group"),
} as const;

export const after: Parameter = position("Begin after this position.");

/** A position, or the beginning. */
export const afterOrStart: Parameter = plain(
  "Begin after this position, or with the oldest (`start`). Without it, begin now.",
  "start",
  { pattern: "^([0-9a-f]{20}|start)$" },
);

export function from(description: string): Parsed<From> {
  return parsed(plain(description, "0", { pattern: "^(tail-)?[0-9]+$" }), fromOf);
}

/** For streams, which may have any length. */
export function limitOf(what: string): Parsed<number> {
  return number(`End the stream after this many ${what}.`, 1, 1);
}

/** For routes that respond with a page or with a stream. `items` begins a sentence. */
export function pageLimit(items: string): Parsed<number> {
  const description = `${items} in a page: ${limits.pageItems} by default, at most ${limits.pageItemsMax}. ` +
    `For a stream, the total number of ${items.toLowerCase()}.`;
  return parsed(
    number(description, 2, 1),
    (text, name, { streams, limits }) =>
      wholeNumber(text, name, 1, streams ? Number.MAX_SAFE_INTEGER : limits.pageItemsMax),
  );
}

// ── Request headers ────────────────────────────────────────────────────────────────────────────────────────

export const timeoutHeader = {
  "carillon-timeout": timeout("The same as the parameter `timeout`."),
};

export const rangesHeader = {
  "carillon-ranges-max": number(
    "Lists at most this many key ranges for each group or region, and adds `rangeCount` to a shortened list. " +
      "Send it when you poll a cluster with many tenants. With 0, a configuration also omits its moves.",
    200,
    0,
  ),
};

export const strictHeader = {
  "carillon-strict": plain(
    "With `true`, the response waits until every group has passed its position, so any later request is ordered after it.",
    "true",
    { pattern: "^(true|false)$" },
  ),
};

const hintsHeader = {
  "carillon-hints": plain(
    "Asks where the data is, if this node has no replica of it: the `names` of the replicas, or also their `urls`. `loop=ID` also asks for the coordinator.",
    "names",
  ),
};

/** For every write of data. */
export const orderHeaders = {
  "carillon-after": position(
    "The greatest position that the client has seen. The write is ordered after it.",
  ),
  "carillon-session": plain(
    "The token from the last response, or `new`. The write is ordered after it.",
    "new",
  ),
  ...hintsHeader,
};

export const readHeaders = {
  ...strictHeader,
  ...hintsHeader,
  "carillon-position": position("With `consistency=session`: the position of an earlier response."),
  "carillon-max-staleness": maxStaleness,
  "carillon-session": plain(
    "The token from the last response, or `new`. The read need only reflect what the session has written and read.",
    "new",
  ),
  ...timeoutHeader,
};

export const writeHeaders = {
  ...strictHeader,
  "idempotency-key": plain(
    "1 to 255 printable ASCII characters of your choice. A write that is retried with the same idempotency key is applied only once.",
    '"order-42 paid"',
  ),
  "carillon-resend": plain(
    "Marks the retry of a write with an idempotency key, which is then refused with `compacted` if the record of an earlier attempt may have been evicted. `0`, the `Carillon-After` of the first attempt, or `checked` of such a refusal. `no` marks a first attempt, which is refused likewise if it may have arrived after the record of its retry was evicted.",
    "0",
  ),
  ...timeoutHeader,
};

export const createHeaders = {
  "if-none-match": plain("`*`: only if it does not exist yet.", "*", { const: "*" }),
};

export const matchHeaders = {
  "if-match": plain("Only if the entry has one of these versions; `*`: if there is an entry.", "*"),
};

/** For responses with an `ETag`. */
export const cacheHeaders = {
  ...matchHeaders,
  "if-none-match": plain("The response is 304 if the version is one of these.", '"00000000000000010000"'),
};

/** `example`: an id as this route's events have it. */
export function lastEventId(example: string = "00000000000000010000"): { "last-event-id": Parameter } {
  const description = "For an event stream: the `id` of the last event received. It overrides the query.";
  return { "last-event-id": plain(description, example) };
}

/** To the microsecond; the store checks the range. */
export function ttl(description: string): Parsed<number> & { readonly fills: "ttlMs" } {
  const described = plain(description, "30", { pattern: durationPattern });
  return filling(
    "ttlMs",
    parsed(described, (text, header) => {
      const ttlMs = parseDuration(text);
      if (ttlMs !== null) return ttlMs;
      refuseMonths(text, "Carillon-TTL");
      const forms = "a number of seconds such as 30 or 0.5, or a duration such as 10m";
      throw badRequest(`Cannot use Carillon-TTL ${quote(text)}: it must be ${forms}`, { header });
    }),
  );
}

/** The generation of a log distinguishes it from a deleted one of the same name. */
export function generation(description: string): Parsed<number> & { readonly fills: "generation" } {
  return filling(
    "generation",
    parsed(number(description, 0, 0), (text, _, { query }) => {
      const generation = wholeNumber(text, "Carillon-Generation", 0, Number.MAX_SAFE_INTEGER);
      if (Number(query.get("generation") ?? text) === generation) return generation;
      throw badRequest('Cannot use "generation" and Carillon-Generation with different values: give one', {
        parameter: "generation",
      });
    }),
  );
}

/** `refuses` of a route that cannot check a version. */
export function noConditions(why: string): Record<string, string> {
  return { "if-match": why, "if-none-match": why };
}
