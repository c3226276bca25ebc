/**
 * Gives the memory of a large array back at once. Bun's collector does so only after tens of megabytes, so each new array
 * lies in memory that the processor's caches have long forgotten.
 */
import process from "node:process";

/** Below this, freeing costs as much as it saves. */
const largeBytes = 16 << 10;
/** In V8, the first array that loses its memory makes all others slower. */
const pays = process.versions.bun !== undefined;

/** Nobody may use the bytes afterwards: they may be empty then. A part of a larger array is left alone. */
export function free(bytes: Uint8Array): void {
  if (pays && bytes.byteLength >= largeBytes && bytes.byteLength === bytes.buffer.byteLength) {
    (bytes.buffer as ArrayBuffer).transfer(0);
  }
}
