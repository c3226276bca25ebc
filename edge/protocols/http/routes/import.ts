/** POST /v1/kv imports entries in the format that a streaming scan returns. */
import { CarillonError } from "../../../../core/errors.ts";
import { formatPosition, start } from "../../../../core/position.ts";
import { errorFrom, extended } from "../../../../core/reasons.ts";
import type { Kv, WriteResult } from "../../../../services/api.ts";
import { counterKey, keysPrefix } from "../../../../services/machines/kv/etcd_layout.ts";
import { binaryString } from "../../../../services/memory/bytes.ts";
import { kvOperations } from "../../../../services/operations/kv.ts";
import { cborItems } from "../../../formats/cbor_items.ts";
import {
  causedBy,
  checkItem,
  entryOfItem,
  entryOfLine,
  type NewEntry,
  remainingTtl,
} from "../../../formats/entries.ts";
import { hasPrefix, sourceMetadata, withCreation } from "../../../formats/etcd_entries.ts";
import { jsonOf } from "../../../formats/json_object.ts";
import { asCarillonError, badRequest } from "../../../formats/problems.ts";
import { linesOf } from "../../../formats/records.ts";
import { unixMillis } from "../../../runtime.ts";
import * as parameter from "../api/parameters.ts";
import { bodyType, readBody } from "../body.ts";
import type { HttpLimits } from "../limits.ts";
import type { Reply } from "../reply.ts";
import { route, type RouteCall, type Routes } from "../route.ts";
import { sessionOf } from "../sessions.ts";
import { writeCondition } from "./conditions.ts";
import { behindHolders, countAbove } from "./import_etcd.ts";

export const importRoutes: Routes = {
  "POST /v1/kv": route({
    id: "putEntries",
    summary: "Import entries",
    runs: kvOperations.put,
    details: "The body has the format of a streamed scan. Entries get new versions, " +
      "and entries whose `expiresAtMs` has passed are skipped. " +
      "The import is not atomic: after a failure, `written` in the error is the number of entries written. " +
      "If a key occurs more than once, the last entry wins." +
      " If a line is invalid, nothing is written. `If-None-Match: *` skips existing keys.",
    query: {
      insist: parameter.flag(
        "Overwrites newer values too. Without it, the import is refused if a key has another value, with a later version than its line.",
      ),
    },
    headers: parameter.createHeaders,
    refuses: {
      "if-match":
        'entries get new versions; only "If-None-Match: *" is possible, which leaves keys that exist as they are',
      "idempotency-key": "writing these entries is already idempotent",
    },
    needsBody: true,
    body: {
      "application/x-ndjson": {
        schema: { type: "string", description: "One entry in each line." },
        example: '{"key":"user/ada","type":"","text":"hello"}\n',
      },
      "application/cbor-seq": {
        schema: { description: "One entry in each CBOR item: `key` as text or bytes, `type` and `bytes`." },
      },
    },
    answers: {
      200: {
        description:
          "`written` counts the entries written; `existing` those skipped because of `If-None-Match: *`.",
        body: { json: "WrittenEntries" },
      },
    },
    errors: ["no-partition", "exists-differently"],
    curl:
      `curl localhost:4100/v1/kv -H 'Content-Type: application/x-ndjson' -d '{"key":"user/ada","type":"","text":"hello"}'`,
    serve: (call) => writeEntries(call, call.given.insist),
  }),
};

async function writeEntries(call: RouteCall, insist?: boolean): Promise<Reply> {
  const { server: { access }, limits, request, service: { kv } } = call;
  const condition = writeCondition(request.headers);
  const body = await readBody(request, limits.batchBodyBytesMax);
  const type = bodyType(request, ["application/x-ndjson", "application/cbor-seq"]);
  const entries = entriesIn(body, type, limits, unixMillis(access.time().time));
  for (const { key } of entries) call.authorize(key);
  // Where an import or a restore enters says nothing about where its keys belong, but `doctor` would advise a move.
  sessionOf(request)!.stopSampling();
  if (condition.kind !== "absent" && !insist) await refuseNewer(call, entries);
  const left = call.remaining();
  const nowMs = unixMillis(access.time().time);
  const write = (entry: NewEntry) => {
    const ending = remainingTtl(entry, nowMs);
    if (ending === null) return null;
    const options = { ...left, ...ending };
    return condition.kind === "absent"
      ? kv.insert(entry.key, entry, options)
      : kv.put(entry.key, entry, options);
  };
  const hasEtcd = entries.some(({ key }) => hasPrefix(key, keysPrefix));
  return call.answer(await written(entries, hasEtcd ? await afterCounter(call, entries, write) : write));
}

/** Bounds the values in memory. */
const comparedMax = 100;

/** An export may be edited and imported again, but must not undo later writes. The check precedes the writes. */
async function refuseNewer(call: RouteCall, entries: readonly Listed[]): Promise<void> {
  const dated = entries.filter(({ exported }) => exported !== undefined);
  for (let from = 0; from < dated.length; from += comparedMax) {
    const some = dated.slice(from, from + comparedMax);
    const found = await call.service.kv.getMany(some.map(({ key }) => key), {
      ...call.remaining(),
      live: true,
    });
    const older = some.find(({ exported, bytes }, index) => {
      const entry = found[index];
      return entry && entry.version > exported! && binaryString(entry.bytes()) !== binaryString(bytes);
    });
    if (older === undefined) continue;
    throw errorFrom("exists-differently", {
      action: `import ${older.line}`,
      text: "its key has a newer value",
      remark:
        ". Nothing was written. To keep existing keys, send If-None-Match: *. To overwrite them, add ?insist=1",
    });
  }
}

/** Null for an entry that has expired. */
type Write = (entry: NewEntry) => ReturnType<Kv["put"]> | null;

/** Writes etcd's counter ahead of its keys. If that fails, the writes of all other entries fail. */
async function afterCounter(call: RouteCall, entries: readonly Listed[], write: Write): Promise<Write> {
  const counter = entries.findLast(({ key }) => binaryString(key) === counterKey);
  const result = counter === undefined ? null : write(counter);
  const created = entries.map((entry) => sourceMetadata(entry)?.create ?? 0).filter(Number.isSafeInteger);
  let types: ReadonlyMap<NewEntry, string> = new Map();
  try {
    await result;
    types = await behindHolders(call.service, entries, () => call.remaining());
    await countAbove(call.service, Math.max(0, ...created), () => call.remaining());
  } catch (error) {
    write = () => Promise.reject(error);
  }
  return (entry) => entry === counter ? result : write({ ...entry, type: types.get(entry) ?? entry.type });
}

interface Listed extends NewEntry {
  /** Its line, for errors. Null for a CBOR item: the CLI sends those, and tracks the lines itself. */
  readonly line: string | null;
}

/** Throws `bad-request` or `too-large` with the line or item, before anything is written. */
function entriesIn(body: Uint8Array, type: string, limits: HttpLimits, nowMs: number): readonly Listed[] {
  const entries: Listed[] = [];
  const add = (read: typeof entryOfLine, bytes: Uint8Array, line: string | null): void => {
    const what = line ?? `item ${entries.length}`;
    const entry = read(bytes, what);
    checkItem(entry, what, limits, nowMs);
    entries.push({ ...withCreation(entry), line });
    if (entries.length <= limits.pageItemsMax) return;
    throw new CarillonError(
      "too-large",
      `Cannot accept more than ${limits.pageItemsMax} entries at once: nothing was written; send them in parts`,
      { facts: { limit: limits.pageItemsMax } },
    );
  };
  if (type === "application/cbor-seq") { for (const item of cborItems(body)) add(entryOfItem, item, null); }
  else for (const { number, bytes } of linesOf(jsonOf(body))) add(entryOfLine, bytes, `line ${number}`);
  if (entries.length === 0) throw badRequest("Cannot write entries: the body has none");
  return entries;
}

/** Writes all entries concurrently, in their order. Of several entries with one key, only the last is written. */
async function written(
  entries: readonly Listed[],
  write: Write,
): Promise<Record<string, unknown>> {
  const latest = new Map(entries.map((entry) => [binaryString(entry.key), entry]));
  const writes = [...latest.values()].flatMap((entry) => {
    const result = write(entry);
    return result === null ? [] : [{ line: entry.line, result }];
  });
  const ended = latest.size - writes.length;
  const results = await Promise.allSettled(writes.map(({ result }) => result));
  const done = results.flatMap((result) => result.status === "fulfilled" ? [result.value] : []);
  const failed = results.findIndex(({ status }) => status === "rejected");
  const changed = done.filter(({ ok }) => ok).length;
  if (failed === -1) {
    const left = ended === 0 ? {} : { ended };
    return { written: changed, existing: done.length - changed, ...left, position: newest(done) };
  }
  const { reason } = results[failed] as PromiseRejectedResult;
  const { line } = writes[failed]!;
  const cause = asCarillonError(reason, true);
  const error = line === null ? cause : causedBy(line, cause);
  const isUntouched = changed === 0 &&
    results.every((result) =>
      result.status === "fulfilled" || asCarillonError(result.reason, true).outcome === "none"
    );
  const remedy = isUntouched
    ? "nothing was written"
    : `${changed} of ${latest.size} entries were written; it is safe to send all of them again`;
  throw extended(error, { remark: `; ${remedy}` }, {
    outcome: isUntouched ? "none" : "unknown",
    facts: { written: changed },
    cause: reason,
  });
}

function newest(results: readonly WriteResult[]): string {
  let newest = formatPosition(start);
  for (const result of results) {
    const position = result.ok ? result.version : result.position;
    if (position > newest) newest = position;
  }
  return newest;
}
