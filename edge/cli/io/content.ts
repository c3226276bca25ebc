/** Formats values and records, which may be arbitrary bytes, for terminals. */
import { utf8OrNull } from "../../../services/memory/text.ts";

/** Formats a table cell: text unchanged, binary data as its size. */
export function preview(bytes: Uint8Array): string {
  const text = utf8OrNull(bytes);
  // deno-lint-ignore no-control-regex
  return text === null || /[\x00-\x08\x0e-\x1f]/.test(text) ? `(${size(bytes.byteLength)})` : text;
}

export function size(bytes: number): string {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  let value = bytes;
  let unit = 0;
  while (value >= 1_024 && unit < units.length - 1) {
    value /= 1_024;
    unit++;
  }
  return `${unit === 0 || value >= 100 ? Math.round(value) : value.toFixed(1)} ${units[unit]}`;
}

export function timeText(ms: number): string {
  return new Date(ms).toISOString().replace(/\.\d+/, "");
}
