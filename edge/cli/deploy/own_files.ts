/** The files in which an operator overrides the generated ones. `carillon deploy` never writes them, and rollouts apply them. */
import { refuse } from "../../config/read.ts";
import { namesIn } from "../../runtime/subprocess.ts";
import { joinPath } from "../../runtime/system.ts";
import { composeOverrides, dockerOptionsFile, dropInDirectory } from "./files.ts";
import { volume } from "./image.ts";
import { blockAt, blocksIn, linesOf } from "./yaml_blocks.ts";

const dropInName = /^\w[\w.-]*\.conf$/;

export function isOwnFile(path: string): boolean {
  return [...composeOverrides, dockerOptionsFile].includes(path) ||
    path.startsWith(`${dropInDirectory}/`) && dropInName.test(path.slice(dropInDirectory.length + 1));
}

/** Their paths, in the order in which systemd reads them. */
export async function dropInsIn(directory: string): Promise<string[]> {
  const names = (await namesIn(joinPath(directory, dropInDirectory))).filter((name) =>
    /^[^.].*\.conf$/.test(name)
  );
  const odd = names.find((name) => !dropInName.test(name));
  if (odd !== undefined) refuse(`${dropInDirectory}/${odd}: name it with letters, digits, "_", "." and "-"`);
  return names.map((name) => `${dropInDirectory}/${name}`);
}

/** The arguments for `docker run`. Each line has one option, as `--name=value` or `--name value`. */
export function dockerOptionsIn(text: string): string[] {
  return linesOf(text).flatMap((raw, index) => {
    const line = raw.replace(/("[^"]*"|'[^']*')|(^|\s)#.*/g, "$1").trim();
    if (line === "") return [];
    const where = `${dockerOptionsFile}, line ${index + 1}`;
    const [, name, value] = /^(--?\w[\w-]*)(?:(?:=|\s+)(.*))?$/.exec(line) ??
      refuse(`${where}: write one option of "docker run" in each line, such as --cpus=2`);
    if (["--name", "--rm"].includes(name!) || new RegExp(`[:=]${volume}(/data)?/?($|[:,"'])`).test(line)) {
      refuse(
        `${where}: rollouts manage the container and its volume. For another disk, create the volume there`,
      );
    }
    return value === undefined ? [name!] : [`${name}=${value.replace(/^(["'])(.*)\1$/, "$2")}`];
  });
}

/** Comments out these services of an override file. Compose refuses one that `compose.yaml` does not define. */
export function withoutServices(text: string, names: readonly string[]): string {
  const lines = linesOf(text);
  const services = blockAt(lines, "services");
  const all = services === undefined ? [] : blocksIn(lines, services);
  const leaving = all.filter(({ key }) => names.includes(key));
  if (leaving.length === 0) return text;
  const edited = lines.map((line, at) =>
    leaving.some(({ start, end }) => at >= start && at < end) ? `# ${line}` : line
  );
  if (leaving.length === all.length) edited[services!.start] = "services: {}";
  return edited.join(text.includes("\r\n") ? "\r\n" : "\n");
}
