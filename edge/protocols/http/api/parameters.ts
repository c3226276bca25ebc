/** Parts of paths, query parameters and request headers that several routes have. */
import { positionPattern } from "../../../schema.ts";
import { defaultHttpLimits as limits } from "../limits.ts";
import type { Parameter, Parameters, Schema } from "./operation.ts";

export function text(description: string, example: string, schema: Schema = {}): Parameter {
  return { description, schema: { type: "string", ...schema }, example };
}

export function number(description: string, example: number, minimum: number, maximum?: number): Parameter {
  const schema = { type: "integer", minimum, maximum: maximum ?? Number.MAX_SAFE_INTEGER };
  return { description, schema, example: String(example) };
}

export function flag(description: string): Parameter {
  return { description, schema: { type: "boolean" }, example: "true" };
}

export const durationPattern = "^[0-9]+(\\.[0-9]+)?((ms|[smhdw])([0-9]+(\\.[0-9]+)?(ms|[smhdw]))*)?$";

/** `most`: the longest duration, as text. */
export function duration(description: string, example: string, most: string): Parameter {
  return text(
    `${description} A number with \`ms\`, \`s\`, \`m\`, \`h\`, \`d\` or \`w\`; without a unit it is in seconds. At most ${most}.`,
    example,
    { pattern: durationPattern },
  );
}

/** Names separated by commas. */
export function names(description: string, example: string): Parameter {
  const schema = { type: "array", items: { type: "string" }, minItems: 1, uniqueItems: true };
  return { description, schema, example };
}

function position(description: string): Parameter {
  return text(description, "00000000000000010000", { pattern: positionPattern });
}

/** A parameter with text, and the same one for bytes in base64url. */
function textOrBytes(name: string, description: string): Parameters {
  return {
    [name]: text(description, "user/ada"),
    [`${name}64`]: text(`\`${name}\` in base64url, for bytes that are not UTF-8.`, "dXNlci9hZGE", {
      contentEncoding: "base64url",
    }),
  };
}

// ── Parts of paths ─────────────────────────────────────────────────────────────────────────────────────────

export const paths: Parameters = {
  key: text(
    `1 to ${limits.keyBytesMax} bytes of UTF-8. It may contain slashes, encoded or not: \`a/b\` and \`a%2Fb\` are the same key.`,
    "user/ada",
  ),
  log: text("1 to 128 letters, digits, `_`, `.`, `-` and `/`, which is written `%2F` in the path.", "audit", {
    pattern: "^[A-Za-z0-9_./-]{1,128}$",
  }),
  consumer: text("The consumer's name. Workers that use the same name share the records.", "mailer", {
    pattern: "^[A-Za-z0-9_.-]{1,128}$",
  }),
  offset: number("Offsets count the records of a log from 0.", 0, 0),
  code: text("The `code` of an error.", "no-quorum"),
  node: text("The name of a node.", "n1"),
  credential: text("The name of a credential.", "shop"),
  group: text("The name of a group.", "main"),
  region: text("The name of a region.", "local"),
};

// ── Query parameters ───────────────────────────────────────────────────────────────────────────────────────

/** Every route under /v1 has it, and /metrics. */
export const node: Parameter = text(
  "Forwards the request to the node with this name. `Carillon-Timeout` limits the wait for its response.",
  "n1",
);

const timeout = duration("How long the request may take; 10 s by default.", "5s", "10m");

export const writing: Parameters = { timeout };

export const reading: Parameters = {
  consistency: text(
    "`linearizable`: the read reflects every write acknowledged before it began. `session`: it reflects everything up to the position in the header `Carillon-Position`. `local`: the node's current state, which may be stale.",
    "local",
    { enum: ["linearizable", "session", "local"], default: "linearizable" },
  ),
  timeout,
};

export const at: Parameter = position(
  "Read the snapshot at this position, such as the `position` of a page. Cannot be combined with `consistency`.",
);

export const retention: Parameters = {
  "max-age": text("Delete records older than this: a number with `ms`, `s`, `m`, `h`, `d` or `w`.", "7d"),
  "max-bytes": text(
    "Keep this many bytes of the newest records: a number, optionally with a unit such as `GB`.",
    "10GB",
  ),
  "max-records": number("Keep this many of the newest records.", 1_000_000, 1),
};

export const wait: Parameter = duration("Long poll: how long to wait for new data.", "50ms", "60s");

export const key64: Parameters = {
  key64: { ...textOrBytes("key", "")["key64"]!, description: "The key in base64url." },
};

export const range: Parameters = {
  ...textOrBytes("prefix", "Only keys with this prefix."),
  ...textOrBytes("start", "The start of the key range (inclusive)."),
  ...textOrBytes("end", "The end of the key range (exclusive)."),
};

export const watched: Parameters = { ...textOrBytes("key", "Only this key."), ...range };

export const groups: Parameter = names("Names of groups, separated by commas.", "main");

export const after: Parameter = position("Begin after this position.");

/** A position, or the beginning. */
export const afterOrStart: Parameter = text(
  "Begin after this position, or with the oldest (`start`). Without it, begin now.",
  "start",
  { pattern: "^([0-9a-f]{20}|start)$" },
);

/** For streams, which may have any length. */
export function limitOf(what: string): Parameter {
  return number(`End the stream after this many ${what}.`, 1, 1);
}

// ── Request headers ────────────────────────────────────────────────────────────────────────────────────────

export const timeoutHeader: Parameters = {
  "carillon-timeout": duration("The same as the parameter `timeout`.", "5s", "10m"),
};

const strictHeader: Parameters = {
  "carillon-strict": text(
    "With `true`, the response waits until every group has passed its position, so any later request is ordered after it.",
    "true",
    { pattern: "^(true|false)$" },
  ),
};

export const readHeaders: Parameters = {
  ...strictHeader,
  "carillon-position": position("With `consistency=session`: the position of an earlier response."),
  ...timeoutHeader,
};

export const writeHeaders: Parameters = {
  ...strictHeader,
  "idempotency-key": text(
    "1 to 255 printable ASCII characters of your choice. A write that is retried with the same idempotency key is applied only once.",
    '"order-42 paid"',
  ),
  ...timeoutHeader,
};

export const createHeaders: Parameters = {
  "if-none-match": text("`*`: only if it does not exist yet.", "*", { const: "*" }),
};

export const matchHeaders: Parameters = {
  "if-match": text("Only if the entry has one of these versions; `*`: if there is an entry.", "*"),
};

/** For responses with an `ETag`. */
export const cacheHeaders: Parameters = {
  ...matchHeaders,
  "if-none-match": text("The response is 304 if the version is one of these.", '"00000000000000010000"'),
};

/** `example`: an id as this route's events have it. */
export function lastEventId(example: string): Parameter {
  return text(
    "For an event stream: the `id` of the last event received. It overrides the query.",
    example,
  );
}
