/** The response headers. All of them are exposed to allowed CORS origins. */
import type { ErrorCode } from "../../../../core/errors.ts";
import { positionPattern } from "../../../util/schema.ts";
import { replayedHeaders } from "../reply.ts";
import type { Schema } from "./operation.ts";

interface Header {
  readonly description: string;
  readonly schema: Schema;
}

const text = (description: string, schema: Schema = {}): Header => ({
  description,
  schema: { type: "string", ...schema },
});
const offset = (description: string): Header => ({ description, schema: { type: "integer", minimum: 0 } });

/** The headers of every response. */
export const commonHeaders = {
  "Carillon-Position": text("The position in the total order that the response reflects.", {
    pattern: positionPattern,
  }),
  "Carillon-Session": text("If the request has this header: the token for the session's next request.", {
    pattern: positionPattern,
  }),
  "Carillon-Served-By": text(
    "The node that served the request. For several groups, the one that gathered the results.",
  ),
  "Carillon-Via": text("The nodes that forwarded the request, in order. Absent if none did."),
  "Carillon-Hints": text(
    "If the request has this header, and the node has no replica of its keys or logs: the nodes of its region that have one. For a group's main writer: its coordinator.",
  ),
  "Carillon-Draining": text("`true` while the node is stopping. Send writes to another one."),
  "Server-Timing": text(
    "Milliseconds at this node: `total`, and of that `admission`, `forwarding`, `consensus`, `conflict` and `storage`.",
  ),
} as const satisfies Record<string, Header>;

export const responseHeaders = {
  ETag: text("The version of the entry, or the position of the record, in double quotes."),
  "Carillon-Expires-At": text("When the entry expires, such as 2026-01-31T12:00:00.000Z.", {
    format: "date-time",
  }),
  Location: text("The path of what was created."),
  "Carillon-First": offset("The offset of the oldest record that is kept."),
  "Carillon-Tail": offset("The offset that the next new record will get."),
  "Carillon-Next": offset("The offset at which the stream begins."),
  "Carillon-Partial": text("`true` if the backup is partial. Its first block lists what is missing."),
  "Carillon-Generation": offset("The number of times that a log with this name has been deleted."),
  "Carillon-Appended-At": text("When the record was appended, such as 2026-01-31T12:00:00.000Z.", {
    format: "date-time",
  }),
  "Carillon-Record-Position": text("The position of the record.", { pattern: positionPattern }),
  "Carillon-Batch-Calls": text(
    "The calls that this node accepts in a batch, separated by commas, and `session` if reads have the fields `session` and `maxStaleness`.",
  ),
  "Carillon-Cluster": text(
    "A hash of the cluster's members, unless there is only one. It changes with them.",
  ),
  "Carillon-Identity": text("A hash of the cluster's id, once the node knows it."),
  "Carillon-Region": text("The region of the node, unless it is the only node of its cluster."),
  "Idempotent-Replayed": text("`true` if the write was already applied under the same `Idempotency-Key`."),
  "Preference-Applied": text("`return=representation` if `Prefer` asked for the current entry."),
  "Retry-After": offset("Seconds to wait before retrying."),
} as const satisfies Record<string, Header>;

export type ResponseHeader = keyof typeof responseHeaders;

/** The fields of a result that headers repeat. */
export interface Repeated {
  readonly version?: unknown;
  readonly first?: number;
  readonly next?: number;
  readonly replayed?: true;
}

const ofResults: Readonly<Partial<Record<ResponseHeader, (result: Repeated) => Record<string, string>>>> = {
  ETag: ({ version }) => ({ etag: `"${version}"` }),
  "Carillon-First": ({ first }) => ({ "carillon-first": String(first) }),
  "Carillon-Tail": ({ next }) => ({ "carillon-tail": String(next) }),
  "Idempotent-Replayed": replayedHeaders,
};

/** Those of these headers that follow from the result. */
export function resultHeaders(names: readonly ResponseHeader[], result: Repeated): Record<string, string> {
  const headers: Record<string, string> = {};
  for (const name of names) Object.assign(headers, ofResults[name]?.(result));
  return headers;
}

const ofFailures: Readonly<Partial<Record<ErrorCode, readonly ResponseHeader[]>>> = {
  "check-failed": ["ETag", "Preference-Applied", "Idempotent-Replayed"],
  "unexpected-offset": ["Carillon-Tail", "Idempotent-Replayed"],
  "past-tail": ["Idempotent-Replayed"],
};

/** The headers that an error may have, in addition to those of all responses. */
export function failureHeaders(status: number, code: ErrorCode): readonly ResponseHeader[] {
  return [...ofFailures[code] ?? [], ...status === 429 || status === 503 ? ["Retry-After" as const] : []];
}
