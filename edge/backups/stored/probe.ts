/** Tries a destination with a small file, so that a mistake shows before the first backup is due. */
import { newSha256 } from "../../runtime/digest.ts";
import type { Destination } from "../destinations/destination.ts";
import { verifyFile, verifyListed } from "./verify.ts";

/**
 * Throws if a backup could not be stored or restored, and returns warnings. `id` must be new each time, because a locked
 * bucket may refuse to replace a file.
 */
export async function probe(destination: Destination, id: string): Promise<string[]> {
  const folder = `check-${id}`;
  // Without the name, nodes that have the same problem report the same text.
  const general = (text: string): string => text.replaceAll(folder, "check-*");
  try {
    return [...(await tryFolder(destination, folder)).map(general), ...await destination.warnings()];
  } catch (cause) {
    throw new Error(general((cause as Error).message), { cause });
  }
}

async function tryFolder(destination: Destination, folder: string): Promise<string[]> {
  const file = `${folder}/probe`;
  const content = new TextEncoder().encode(
    `Carillon has tried this destination (${folder}). You can delete this file.\n`,
  );
  const hash = newSha256();
  hash.update(content);
  const warnings: string[] = [];
  await destination.write(file, [content]);
  try {
    await verifyListed(destination, file);
    await verifyFile(destination, file, { bytes: content.byteLength, sha256: hash.digest("hex") });
  } finally {
    await destination.remove(file).then(() => destination.remove(folder)).catch((error: Error) =>
      warnings.push(`old backups may never be deleted: ${error.message}`)
    );
  }
  return warnings;
}
