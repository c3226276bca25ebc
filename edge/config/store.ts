/** The settings of the store: the largest value, and the length of the history. */
import { defaultServiceLimits, type ServiceLimits, valueBytesCeiling } from "../../services/limits.ts";
import { refuse } from "./read.ts";

export interface StoreSettings {
  /** The largest value, record or message that this node accepts, in KiB: 1 024 (the default) to 1 792. */
  readonly valueKb?: number;
  /** MiB of recent changes that each partition keeps for watches, and again for snapshot reads. Default 8, less in a small budget. */
  readonly historyMb?: number;
}

const historyMbMax = 4_096;

/** Throws `config`. `place` names a setting in messages. */
export function storeLimits(
  settings: StoreSettings = {},
  place: (key: string) => string = (key) => `the option ${key}`,
): Partial<ServiceLimits> {
  const { valueBytesMax, historyBytes, historiesBytes } = defaultServiceLimits;
  const bytesOf = (name: keyof StoreSettings, unit: number, least: number, most: number): number | null => {
    const given = settings[name];
    if (given === undefined) return null;
    if (Number.isInteger(given) && given >= least && given <= most) return given * unit;
    refuse(`${place(`store.${name}`)}: it must be a whole number from ${least} to ${most}, not ${given}`);
  };
  const value = bytesOf("valueKb", 2 ** 10, valueBytesMax >> 10, valueBytesCeiling >> 10) ?? valueBytesMax;
  const history = bytesOf("historyMb", 2 ** 20, 1, historyMbMax);
  return {
    valueBytesMax: value,
    batchBytesMax: value,
    ...history !== null &&
      { historyBytes: history, historiesBytes: history * (historiesBytes / historyBytes) },
  };
}
