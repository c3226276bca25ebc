/** The settings of the store: the largest value, and the length of the history. */
import { defaultServiceLimits, type ServiceLimits, valueBytesCeiling } from "../../services/limits.ts";
import { between, read } from "./read.ts";

export interface StoreSettings {
  /** The largest value, record or message that this node accepts, in KiB: 1 024 (the default) to 1 792. */
  readonly valueKb?: number;
  /** MiB of recent changes that each partition keeps for watches, and again for snapshot reads. Default 8, less in a small budget. */
  readonly historyMb?: number;
}

const { valueBytesMax, historyBytes, historiesBytes } = defaultServiceLimits;

export const valueKb = between(valueBytesMax >> 10, valueBytesCeiling >> 10);
export const historyMb = between(1, 4_096);

/** Throws `config`. */
export function storeLimits(given: StoreSettings = {}): Partial<ServiceLimits> {
  const value = given.valueKb === undefined
    ? valueBytesMax
    : read(valueKb, given.valueKb, "the option store.valueKb") * 2 ** 10;
  const history = given.historyMb === undefined
    ? null
    : read(historyMb, given.historyMb, "the option store.historyMb") * 2 ** 20;
  return {
    valueBytesMax: value,
    batchBytesMax: value,
    ...history !== null &&
      { historyBytes: history, historiesBytes: history * (historiesBytes / historyBytes) },
  };
}
