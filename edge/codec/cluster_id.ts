/** A cluster's id: 16 random bytes, written as hexadecimal digits. The empty text stands for none, and is sent as zeroes. */
import { toHex } from "../../services/memory/text.ts";

export const clusterIdBytes = 16;

/** Every heartbeat has an id, and nearly always the same. */
let last: { readonly id: string; readonly bytes: Uint8Array } = {
  id: "",
  bytes: new Uint8Array(clusterIdBytes),
};

export function isClusterId(text: string): boolean {
  return /^(?!0+$)[\da-f]{32}$/.test(text);
}

/** False if either has no id. */
export function areDifferentClusters(one: string = "", other: string = ""): boolean {
  return one !== "" && other !== "" && one !== other;
}

export function newClusterId(entropy: () => number): string {
  return Array.from({ length: clusterIdBytes / 4 }, () => (entropy() || 1).toString(16).padStart(8, "0"))
    .join("");
}

/** The caller must not change the bytes. */
export function encodeClusterId(id: string = ""): Uint8Array {
  if (id === last.id) return last.bytes;
  const bytes = new Uint8Array(clusterIdBytes).map((_, at) =>
    parseInt(id.slice(2 * at, 2 * at + 2) || "0", 16)
  );
  return (last = { id, bytes }).bytes;
}

/** Reads the first bytes. A refused release may send none. */
export function decodeClusterId(bytes: Uint8Array): string {
  if (bytes.byteLength < clusterIdBytes) return "";
  if (last.bytes.every((byte, at) => byte === bytes[at])) return last.id;
  const id = toHex(bytes.subarray(0, clusterIdBytes));
  return isClusterId(id) ? id : "";
}
