/** MD5, which S3 uses as a checksum and Web Crypto lacks. */
import { createHash } from "node:crypto";

/** About a millisecond of work. */
const sliceBytes = 512 << 10;

/** In base64. Null if the runtime forbids MD5, as in FIPS mode. `pause` lets other work run between slices. */
export async function md5Of(bytes: Uint8Array, pause: () => Promise<void>): Promise<string | null> {
  let hash: ReturnType<typeof createHash>;
  try {
    hash = createHash("md5");
  } catch {
    return null;
  }
  for (let at = 0; at < bytes.byteLength; at += sliceBytes) {
    if (at > 0) await pause();
    hash.update(bytes.subarray(at, at + sliceBytes));
  }
  return hash.digest("base64");
}
