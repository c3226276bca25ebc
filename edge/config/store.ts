/** The settings of the store: the largest value, and the length of the history. */
import { monthsTrouble, readDuration } from "../../services/call/arguments/duration.ts";
import { defaultServiceLimits, type ServiceLimits, valueBytesCeiling } from "../../services/limits.ts";
import { refined, reject } from "../util/schema.ts";
import { between, name, read } from "./read.ts";

export interface StoreSettings {
  /** The largest value, record or message that this node accepts, in KiB: 1 024 (the default) to 1 792. */
  readonly valueKb?: number;
  /** MiB of history that each partition retains on disk, for watches, reads at a position and reverts. Default 64. */
  readonly historyMb?: number;
  /** Also retains all changes of this time, such as "24h", as far as memory and disk allow. */
  readonly history?: string;
}

const { valueBytesMax, historyBytes, historiesBytes } = defaultServiceLimits;

export const valueKb = between(valueBytesMax >> 10, valueBytesCeiling >> 10);
export const historyMb = between(1, 4_096);
/** A number without a unit would be seconds here, but megabytes in the setting beside it. */
export const history = refined(name, (value) => {
  const ms = /[a-z]/i.test(value) ? readDuration(value, { minMs: 1_000 }) : null;
  return typeof ms === "number"
    ? value
    : reject(monthsTrouble(value) ?? 'must be a duration such as "30m", "24h" or "7d"');
});

/** `store.history` in milliseconds; null if it is not set. Throws `config`. */
export function historyMsOf(given: StoreSettings = {}): number | null {
  if (given.history === undefined) return null;
  return readDuration(read(history, given.history, "the option store.history")) as number;
}

/** Throws `config`. */
export function storeLimits(given: StoreSettings = {}): Partial<ServiceLimits> {
  const value = given.valueKb === undefined
    ? valueBytesMax
    : read(valueKb, given.valueKb, "the option store.valueKb") * 2 ** 10;
  const bytes = given.historyMb === undefined
    ? null
    : read(historyMb, given.historyMb, "the option store.historyMb") * 2 ** 20;
  return {
    valueBytesMax: value,
    batchBytesMax: value,
    ...bytes !== null && { historyBytes: bytes, historiesBytes: bytes * (historiesBytes / historyBytes) },
  };
}
