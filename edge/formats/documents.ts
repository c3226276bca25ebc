/** Entries, records, changes and messages as the plain objects that are encoded as JSON or CBOR. */
import type {
  Change,
  DeliveryEvent,
  Entry,
  Job,
  JobInfo,
  LogRecord,
  Renewal,
  Reverted,
  RevertedKey,
  TxnOutcome,
} from "../../services/api.ts";
import { toBase64, toBase64Url, utf8OrNull } from "../../services/memory/text.ts";

/** A single object is `json` or `cbor`; a stream is `ndjson`, `cbor-seq` or `sse` (server-sent events). */
export type Format = "json" | "cbor" | "ndjson" | "cbor-seq" | "sse";

const isCbor = (format: Format): boolean => format === "cbor" || format === "cbor-seq";

/** Adds a value: `bytes` in CBOR; in JSON `text` if it is UTF-8, else `base64`. */
function withPayload(
  format: Format,
  bytes: Uint8Array,
  data: Record<string, unknown>,
): Record<string, unknown> {
  if (isCbor(format)) data["bytes"] = bytes;
  else {
    const text = utf8OrNull(bytes);
    if (text === null) data["base64"] = toBase64(bytes);
    else data["text"] = text;
  }
  return data;
}

export function entryData(
  format: Format,
  entry: Entry,
  keysOnly: boolean,
  into?: Record<string, unknown>,
): Record<string, unknown> {
  // Filled in place: a scan does this for each entry, and copies of objects cost more than their fields.
  const data = keyData(entry, into);
  data["version"] = entry.version;
  if (entry.expiresAtMs !== undefined) data["expiresAtMs"] = entry.expiresAtMs;
  if (keysOnly) return data;
  data["type"] = entry.type;
  return withPayload(format, entry.bytes(), data);
}

/** A key that is not UTF-8 has replacement characters in `key`, so its exact bytes are added as `key64`. */
export function keyData(
  named: Pick<Entry, "key" | "keyBytes">,
  into: Record<string, unknown> = {},
): Record<string, unknown> {
  const key = into["key"] = named.key;
  if (key.includes("\ufffd")) into["key64"] = toBase64Url(named.keyBytes);
  return into;
}

export function revertedData(reverted: Reverted): Record<string, unknown> {
  return { ...reverted, changes: reverted.changes.map(revertedKeyData) };
}

export function revertedKeyData({ key, keyBytes, ...change }: RevertedKey): Record<string, unknown> {
  return { ...keyData({ key, keyBytes }), ...change };
}

export function changeData(format: Format, change: Change | Renewal): Record<string, unknown> {
  const { kind } = change;
  if (kind === "renew") {
    return { kind, ...keyData(change), version: change.version, expiresAtMs: change.expiresAtMs };
  }
  if (kind === "caught-up") return { kind, position: change.position };
  const data = kind === "put"
    ? entryData(format, change.entry, false, { kind })
    : { kind, ...keyData(change), position: change.position };
  if (change.skipped) data["skipped"] = true;
  return change.more === undefined ? data : { ...data, more: true };
}

/** Omits `kind`, since the client knows which operations it sent. */
export function outcomeData(format: Format, outcome: TxnOutcome): Record<string, unknown> {
  switch (outcome.kind) {
    case "get":
      return { entry: outcome.entry === null ? null : entryData(format, outcome.entry, false) };
    case "list":
      return { entries: outcome.entries.map((entry) => entryData(format, entry, false)) };
    case "add":
      return keyData(outcome);
    default: {
      const { kind: _, ...data } = outcome;
      return data;
    }
  }
}

export function recordData(format: Format, record: LogRecord): Record<string, unknown> {
  const { offset, position, appendedAtMs, type } = record;
  const data = appendedAtMs === undefined
    ? { offset, position, type }
    : { offset, position, appendedAtMs, type };
  return withPayload(format, record.bytes(), data);
}

export function jobData(format: Format, job: Job): Record<string, unknown> {
  const { id, tries, key, appendedId, schedule, crashes, offset, position, appendedAtMs, type } = job;
  const data: Record<string, unknown> = { id, tries };
  if (key !== undefined) data["key"] = key;
  if (appendedId !== undefined) data["appendedId"] = appendedId;
  if (schedule !== undefined) data["schedule"] = schedule;
  if (crashes !== undefined) data["crashes"] = crashes;
  data["offset"] = offset;
  data["position"] = position;
  if (appendedAtMs !== undefined) data["appendedAtMs"] = appendedAtMs;
  data["type"] = type;
  return withPayload(format, job.bytes(), data);
}

export function jobInfoData(format: Format, job: JobInfo): Record<string, unknown> {
  const { key, consumer, state, tries, dueAtMs, startedAtMs, failedAtMs, appendedId, schedule, lastError } =
    job;
  const facts = {
    key,
    consumer,
    state,
    tries,
    dueAtMs,
    startedAtMs,
    failedAtMs,
    appendedId,
    schedule,
    lastError,
  };
  return {
    ...Object.fromEntries(Object.entries(facts).filter(([, value]) => value !== undefined)),
    ...recordData(format, job),
  };
}

export function eventData(format: Format, event: DeliveryEvent): Record<string, unknown> {
  if (event.kind !== "message") return { ...event };
  const { kind, position, groups, type } = event;
  return withPayload(format, event.bytes(), { kind, position, groups, type });
}
