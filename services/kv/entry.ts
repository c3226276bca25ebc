/** The implementation of `Entry`. */
import type { Micros } from "../../core/ids.ts";
import { formatPosition } from "../../core/position.ts";
import type { Entry } from "../api.ts";
import { binaryBytes } from "../memory/bytes.ts";
import { binaryText } from "../memory/text.ts";
import type { Context } from "../call/context.ts";
import { Reading } from "../call/arguments/values.ts";
import type { Stored } from "../machines/kv/outcome.ts";
import { unixMs } from "../call/time.ts";

export class KvEntry extends Reading implements Entry {
  readonly version: string;
  readonly expiresAtMs?: number;
  /** `expiresAtMs` as an exact timestamp; null if the entry has no TTL. */
  readonly deadline: Micros | null;
  readonly #key: string;

  constructor(stored: Stored, { cbor, times }: Pick<Context, "cbor" | "times">) {
    super(stored, cbor);
    this.version = formatPosition(stored.version);
    this.#key = stored.key;
    this.deadline = stored.deadline ?? null;
    if (this.deadline !== null) this.expiresAtMs = unixMs(this.deadline, times());
  }

  get key(): string {
    return binaryText(this.#key);
  }

  get keyBytes(): Uint8Array {
    return binaryBytes(this.#key);
  }
}
