/** A `Map` as a sink. It changes synchronously, so its readers see whole transactions and whole loads. */
import type { Entry } from "../../services/api.ts";
import type { MirrorChange, MirrorSink } from "./api.ts";
import { hex } from "./cursor.ts";

export function mapSink(map: Map<string, Entry>): MirrorSink {
  return {
    apply: (changes) => applyTo(map, changes),
    beginLoad() {
      const loaded = new Map<string, Entry>();
      return {
        write: (changes) => applyTo(loaded, changes),
        commit() {
          map.clear();
          for (const [key, entry] of loaded) map.set(key, entry);
        },
      };
    },
  };
}

function applyTo(map: Map<string, Entry>, changes: readonly MirrorChange[]): void {
  for (const change of changes) {
    const key = nameOf(change.kind === "put" ? change.entry : change);
    if (change.kind === "put") map.set(key, change.entry);
    else if (change.kind === "delete") map.delete(key);
    else if (map.has(key)) map.set(key, new RenewedEntry(map.get(key)!, change.expiresAtMs));
  }
}

/** Keys that are not UTF-8 may have the same text. They get a lone surrogate, which no text of a key has, and their bytes. */
function nameOf(named: Pick<Entry, "key" | "keyBytes">): string {
  const { key } = named;
  if (!key.includes("\ufffd")) return key;
  const bytes = hex(named.keyBytes);
  return bytes === hex(new TextEncoder().encode(key)) ? key : `\udc00${bytes}`;
}

class RenewedEntry implements Entry {
  readonly key: string;
  readonly keyBytes: Uint8Array;
  readonly version: string;
  readonly type: string;
  readonly expiresAtMs: number;
  readonly #original: Entry;

  constructor(entry: Entry, expiresAtMs: number) {
    this.key = entry.key;
    this.keyBytes = entry.keyBytes;
    this.version = entry.version;
    this.type = entry.type;
    this.expiresAtMs = expiresAtMs;
    this.#original = #original in entry ? entry.#original : entry;
  }

  bytes(): Uint8Array {
    return this.#original.bytes();
  }

  text(): string {
    return this.#original.text();
  }

  json<T = unknown>(): T {
    return this.#original.json();
  }

  cbor<T = unknown>(): T {
    return this.#original.cbor();
  }
}
