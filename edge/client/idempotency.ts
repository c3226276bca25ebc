/** Idempotency keys of writes, and results that a node has replayed. */
import type { Entry, IdempotentOptions } from "../../services/api.ts";
import { carrying, effectsOf } from "../../services/call/effects.ts";
import { parseIdempotencyKey, replayed } from "../../services/call/idempotency.ts";
import { OverwrittenEntry } from "../../services/kv/overwritten.ts";
import { randomId } from "../timer.ts";
import { type Document, entryOfDocument } from "./items.ts";
import { globalPlatform, inBrowser } from "./platform.ts";
import type { CallSettings, FullAnswer } from "./call.ts";

/**
 * Returns the request options of a write. Browsers may resend any request, so there a write always gets an
 * idempotency key. Throws `bad-request` for a malformed key.
 */
export function writeOf(
  options: IdempotentOptions,
): CallSettings {
  const { signal, timeoutMs, strict, idempotencyKey } = options;
  const given = idempotencyKey ?? (inBrowser ? randomId(globalPlatform) : undefined);
  const key = given === undefined ? undefined : parseIdempotencyKey(given);
  return carrying({ signal, timeoutMs, strict, idempotencyKey: key }, effectsOf(options));
}

/** `replayed: true` for the result of a write, if the node had applied it before. */
export function replayedIn(reply: FullAnswer): { readonly replayed?: true } {
  return replayed(reply.header("idempotent-replayed") === "true" ? { replayed: true } : {});
}

/** The same for a result in a batch. */
export function replayedOf(result: Document): { readonly replayed?: true } {
  return result.replayed === true ? { replayed: true } : {};
}

/** Returns the entry that a failed condition found. A replayed result may have only its version, not its value. */
export function foundEntry(document: Document): Entry {
  const entry = entryOfDocument(document);
  return document.type === undefined ? new OverwrittenEntry(entry.key, entry.keyBytes, entry.version) : entry;
}
