/** Finds the `--image` of an earlier run. It is the only flag that carillon.toml does not record. */
import { joinPath, readTextIfThere } from "../../runtime/system.ts";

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
  const kustomization = await readTextIfThere(joinPath(directory, "kustomization.yaml")) ?? "";
  // `kustomize edit set image` sorts the fields, and other images may be listed.
  const entries = /^images:.*\n((?:[ #-].*\n?|\n)*)/m.exec(kustomization.replaceAll("\r", ""))?.[1] ?? "";
  const entry = entries.split(/^ *-/m).find((one) => fieldOf(one, "name") === "carillon") ?? "";
  const [name = "carillon", tag, digest] = ["newName", "newTag", "digest"].map((key) => fieldOf(entry, key));
  if (entry === "") return null;
  return `${name}${digest !== undefined ? `@${digest}` : tag !== undefined ? `:${tag}` : ""}`;
}

function fieldOf(entry: string, key: string): string | undefined {
  return new RegExp(`(?:^|[{,]) *${key}: *["']?([^\\s"',}]+)`, "m").exec(entry)?.[1];
}
