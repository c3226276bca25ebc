/** Reads back what was stored, with the requests of a restore. It needs no private key. */
import { CarillonError } from "../../../core/errors.ts";
import { newSha256 } from "../../runtime/digest.ts";
import type { Destination } from "../destinations/destination.ts";
import { type Manifest, type NewPart, storePart } from "./layout.ts";

/** Damaged data gets no manifest. Data that this writer merely cannot read does, since a restore may be able to. */
export async function storeAndRead(
  destination: Destination,
  about: NewPart,
  chunks: AsyncIterable<Uint8Array>,
): Promise<{ readonly manifest: Manifest; readonly unreadable: Error | undefined }> {
  let manifest!: Manifest;
  let unreadable: Error | undefined;
  await storePart(destination, about, chunks, async (own) => {
    manifest = own;
    await verifyFile(destination, `${about.backup}/${about.part}/${own.file}`, own).catch((error: Error) => {
      if (isDamage(error)) throw error;
      unreadable = error;
    });
  });
  return { manifest, unreadable };
}

/** Throws `corrupt` unless the file has this size and checksum. Manifests of 0.2.0 have only a size. */
export async function verifyFile(
  destination: Destination,
  file: string,
  expected: { readonly bytes: number; readonly sha256?: string },
): Promise<void> {
  const hash = newSha256();
  let bytes = 0;
  try {
    for await (const chunk of destination.read(file)) {
      bytes += chunk.byteLength;
      hash.update(chunk);
    }
  } catch (error) {
    if (!(error instanceof CarillonError) || error.code !== "not-found") throw error;
    throw damaged(destination, file, "it was written, but does not exist");
  }
  if (bytes !== expected.bytes) {
    throw damaged(destination, file, `it has ${bytes} bytes instead of ${expected.bytes}`);
  }
  if (expected.sha256 !== undefined && hash.digest("hex") !== expected.sha256) {
    throw damaged(destination, file, "its checksum differs from that of what was written");
  }
}

/** Throws unless listings lead from the top to this file. */
export async function verifyListed(destination: Destination, file: string): Promise<void> {
  const names = file.split("/");
  for (const [depth, name] of names.entries()) {
    if ((await destination.list(names.slice(0, depth).join("/"))).includes(name)) continue;
    throw new CarillonError(
      "config",
      `Cannot verify ${destination.name}/${file}: the listing omits "${name}", so a restore would not find it; ` +
        "check the location and the endpoint",
      { facts: { atDestination: true } },
    );
  }
}

export function damaged({ name }: Destination, file: string, why: string): CarillonError {
  return new CarillonError("corrupt", `Cannot verify ${name}/${file}: ${why}; check the storage`, {
    facts: { atDestination: true },
  });
}

export function isDamage(error: unknown): boolean {
  return error instanceof CarillonError && error.code === "corrupt";
}
