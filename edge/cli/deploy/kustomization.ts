/** The file from which `kubectl` builds a deployment's objects. */
import { configFile } from "./files.ts";
import { ownImage, type Plan } from "./platform.ts";

export function kustomization({ label, image }: Plan): string {
  const [, name, mark, version] = /^(.+?)(?:([:@])([^/]+))?$/.exec(image ?? ownImage)!;
  const which = `${mark === "@" ? "digest" : "newTag"}: ${JSON.stringify(version ?? "latest")}`;
  return `# Apply it with: sh up.sh
resources: [nodes.yaml]
# The node image. up.sh restarts the pods after a change of its name or tag, so give each build a new tag.
images:
  - { name: carillon, newName: ${name}, ${which} }
# The ConfigMap's name includes a hash of the file, so up.sh notices a configuration change too.
configMapGenerator:
  - name: ${label}-config
    files: [${configFile}]
`;
}
