/** The file from which `kubectl` builds a deployment's objects. It is written once, and is then the operator's. */
import { refuse } from "../../config/read.ts";
import { configFile, kustomizationFile } from "./files.ts";
import { ownImage, type Plan } from "./platform.ts";
import { type Block, blockAt, blocksIn, fieldOf, indentOf, linesIn, linesOf } from "./yaml_blocks.ts";

export function kustomization({ label, image }: Plan): string {
  return `# This file is yours: put a namespace and patches of nodes.yaml here. "carillon deploy" changes only the image.
# Apply it with: sh up.sh
resources: [nodes.yaml]
# The node image. up.sh restarts the pods after a change of its name or tag, so give each build a new tag.
images:
  - ${entryOf(image ?? ownImage)}
# The ConfigMap's name includes a hash of the file, so up.sh notices a configuration change too.
configMapGenerator:
  - name: ${label}-config
    files: [${configFile}]
`;
}

/** The image of the pods; null if the text names none. `kustomize edit set image` sorts the fields, and other images may be listed. */
export function imageOf(text: string): string | null {
  const lines = linesOf(text);
  const [images, item] = [blockAt(lines, "images"), itemIn(lines)];
  const entry = item ? linesIn(lines, item) : flowEntry.exec(images ? linesIn(lines, images).join("\n") : "");
  if (entry === null) return null;
  const [name = "carillon", tag, digest] = ["newName", "newTag", "digest"].map((key) => fieldOf(entry, key));
  return `${name}${digest !== undefined ? `@${digest}` : tag !== undefined ? `:${tag}` : ""}`;
}

/** Changes nothing else. Throws CarillonError `config` if the list of images has a form that it cannot edit. */
export function withImage(text: string, image: string): string {
  const entry = entryOf(image);
  if (imageOf(text) !== null && entryOf(imageOf(text)!) === entry) return text;
  const lines = linesOf(text);
  const [images, item] = [blockAt(lines, "images"), itemIn(lines)];
  const [first] = images ? blocksIn(lines, images) : [];
  if (images === undefined) {
    lines.splice(blocksIn(lines).at(-1)?.end ?? 0, 0, "images:", `  - ${entry}`);
  } else if (first?.key === "-") {
    const line = `${" ".repeat(indentOf(lines[first.start]!))}- ${entry}`;
    lines.splice((item ?? first).start, item ? item.end - item.start : 0, line);
  } else {
    const edited = linesIn(lines, images).join("\n").replace(flowEntry, () => entry);
    lines.splice(images.start, images.end - images.start, ...linesOf(edited));
  }
  const result = lines.join(text.includes("\r\n") ? "\r\n" : "\n");
  if (imageOf(result) !== null && entryOf(imageOf(result)!) === entry) return result;
  refuse(`${kustomizationFile}: add ${entry} to its images`);
}

/**
 * The operator's file with the plan's image, and with a namespace that was set in `manifests`, the text of `nodes.yaml`.
 * A file for another cluster name is generated again, and keeps only its namespace.
 */
export function keptKustomization(present: string, plan: Plan, manifests: string): string {
  const text = isKustomizationOf(present, plan)
    ? withImage(present, plan.image ?? ownImage)
    : kustomization(plan);
  const namespace = namespaceAt(present) ??
    manifests.split(/^---/m).map((one) => namespaceAt(one, "metadata")).find(Boolean);
  if (namespace === undefined || namespaceAt(text) !== undefined) return text;
  const end = text.includes("\r\n") ? "\r\n" : "\n";
  return `${text.trimEnd()}${end}namespace: ${
    /^[a-z].{3}/.test(namespace) ? namespace : `"${namespace}"`
  }${end}`;
}

/** False if it generates the ConfigMap of a cluster with another name. */
export function isKustomizationOf(text: string, { label }: Plan): boolean {
  return text.includes(`${label}-config`) || !text.includes(configFile);
}

const flowEntry = /\{[^{}]*\bname["']? *: *["']?carillon["']?\s*(?:,[^{}]*)?\}/;

/** Only a direct field counts, because a label or an annotation may have the same key. */
function namespaceAt(text: string, ...path: readonly string[]): string | undefined {
  const lines = linesOf(text);
  const [parent, field] = [blockAt(lines, ...path), blockAt(lines, ...path, "namespace")];
  const flow = parent && /^[^:]*:\s*\{([^]*)/.exec(linesIn(lines, parent).join("\n"))?.[1];
  if (flow) return fieldOf(linesOf(flow.replace(/\{[^{}]*\}/g, "")), "namespace");
  return field && fieldOf(linesIn(lines, field), "namespace");
}

function itemIn(lines: readonly string[]): Block | undefined {
  const images = blockAt(lines, "images");
  return images &&
    blocksIn(lines, images).find((one) =>
      one.key === "-" && fieldOf(linesIn(lines, one), "name") === "carillon"
    );
}

function entryOf(image: string): string {
  const [, name, mark, version] = /^(.+?)(?:([:@])([^/]+))?$/.exec(image)!;
  const which = `${mark === "@" ? "digest" : "newTag"}: ${JSON.stringify(version ?? "latest")}`;
  return `{ name: carillon, newName: ${name}, ${which} }`;
}
