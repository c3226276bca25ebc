/** Finds the `--image` of an earlier run. It is the only flag that carillon.toml does not record. */
import { joinPath, readTextIfThere } from "../../runtime/system.ts";
import { kustomizationFile } from "./files.ts";
import { imageOf } from "./kustomization.ts";

/** Null if the directory builds its image from the executable. */
export async function imageIn(directory: string): Promise<string | null> {
  const image = await kustomizedImage(directory);
  const dockerfile = await readTextIfThere(joinPath(directory, "Dockerfile"));
  if (image === null) {
    if (dockerfile === null || /^COPY .*\bcarillon /m.test(dockerfile)) return null;
    return /^FROM +(?:--\S+ +)*(\S+)/m.exec(dockerfile)?.[1] ?? null;
  }
  return image.startsWith("carillon:") && dockerfile !== null ? null : image;
}

/** The image of the pods; null on other platforms. */
export async function kustomizedImage(directory: string): Promise<string | null> {
  return imageOf(await readTextIfThere(joinPath(directory, kustomizationFile)) ?? "");
}
