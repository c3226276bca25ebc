/** What becomes of an operator's edits when a directory's files are generated again: each is carried over, or listed. */
import { joinPath, readTextIfThere, writeText } from "../../runtime/system.ts";
import { newSetNotes, withClaims } from "./claims.ts";
import { listed } from "./edit_listing.ts";
import {
  composeOverrides,
  configFile,
  dockerOptionsFile,
  dropInDirectory,
  generatedFile,
  kustomizationFile,
} from "./files.ts";
import { isKustomizationOf, keptKustomization } from "./kustomization.ts";
import { fingerprintsOf, type Hunk, hunksOf } from "./line_edits.ts";
import type { Plan } from "./platform.ts";
import { scrapesName } from "./prometheus.ts";
import { unitFile } from "./systemd.ts";
import { blockAt, blocksIn, indentOf, linesOf, withBlockOf } from "./yaml_blocks.ts";

/** Contents by name. */
type Files = Readonly<Record<string, string>>;

/** By generated file, where an operator's choices are safe. */
const homes: Files = {
  "compose.yaml": composeOverrides[0]!,
  "nodes.yaml": `patches in ${kustomizationFile}`,
  [unitFile]: `a file NAME.conf in ${dropInDirectory}`,
  Dockerfile: `an image of your own (--image), or for Docker in ${dockerOptionsFile}`,
};

/** By generated file, the function that carries over the edits on which the nodes' data depends. */
const carriers: Readonly<Record<string, (present: string, generated: string) => string>> = {
  "nodes.yaml": withClaims,
  "compose.yaml": withStorage,
};

/** Of the lines that replace an edit, only the first are shown. */
const generatedLinesMax = 4;

export class Regeneration {
  readonly #directory: string;
  /** By file, the fingerprints of its last generated text. Releases before 0.5.0 recorded none. */
  readonly #record: Map<string, readonly string[]>;

  private constructor(directory: string, record: string) {
    this.#directory = directory;
    const entries = linesOf(record).filter((line) => /^[^#].* /.test(line)).map((line) => line.split(" "));
    this.#record = new Map(entries.map(([name, ...fingerprints]) => [name!, fingerprints]));
  }

  static async of(directory: string): Promise<Regeneration> {
    return new Regeneration(directory, await readTextIfThere(joinPath(directory, generatedFile)) ?? "");
  }

  /** The generated files, with the edits that can be carried over. */
  async carried(generated: Files, plan: Plan): Promise<Files> {
    const files: Record<string, string> = {};
    for (const [name, text] of Object.entries(generated)) {
      const present = await this.#read(name) ?? text;
      if (name === kustomizationFile) {
        files[name] = keptKustomization(present, plan, await this.#read("nodes.yaml") ?? "");
      } else if (present === text || present.trim() === "") files[name] = text;
      else if (isMerged(name)) files[name] = merged(name, present, this.#hunks(name, present, text));
      else files[name] = carriers[name]?.(present, text) ?? text;
    }
    return files;
  }

  /** A note for each file that loses edits if it gets its text in `files`, or that lacks changes of `generated`. */
  async notes(files: Files, generated: Files, plan: Plan): Promise<string[]> {
    const notes: string[] = [];
    for (const [name, text] of Object.entries(files)) {
      const [present, path] = [await this.#read(name), joinPath(this.#directory, name)];
      if (present === null || generated[name] === undefined) continue;
      if (isMerged(name)) {
        const hunks = this.#hunks(name, present, generated[name]).filter(({ change, generated }) =>
          ["both", "generator"].includes(change) &&
          generated.some((line) => !/^\s*#/.test(line) && !text.includes(line.trim()))
        );
        if (hunks.length > 0) {
          notes.push(
            `${path} keeps your edits (-), so check whether it needs these lines (+):${
              listed(hunks, present)
            }`,
          );
        }
        continue;
      }
      if (present === text || name === kustomizationFile && isKustomizationOf(present, plan)) continue;
      if (name === "nodes.yaml") notes.push(...newSetNotes(path, present, text));
      const hunks = this.#hunks(name, present, text).filter(isEdit);
      if (hunks.length === 0) continue;
      const doubt = this.#record.has(name) ? "" : ", or an earlier release's";
      const home = homes[name] === undefined ? "" : `; to keep them, put them into ${homes[name]}`;
      notes.push(
        `${path} loses these edits (- yours${doubt}; + generated)${home}:${
          listed(hunks, present, generatedLinesMax)
        }`,
      );
    }
    return notes;
  }

  /** `generated`: the texts without the operator's edits. */
  async save(generated: Files): Promise<void> {
    for (const [name, text] of Object.entries(generated)) {
      this.#record.set(name, [...new Set(fingerprintsOf(text))]);
    }
    const lines = [...this.#record].map(([name, fingerprints]) => `${name} ${fingerprints.join(" ")}\n`);
    const text = `# Lets "carillon deploy" recognize your edits. Commit it.\n${lines.sort().join("")}`;
    if (text !== await this.#read(generatedFile)) {
      await writeText(joinPath(this.#directory, generatedFile), text);
    }
  }

  #read(name: string): Promise<string | null> {
    return readTextIfThere(joinPath(this.#directory, name));
  }

  /** Without a record, any difference may be an edit. */
  #hunks(name: string, present: string, generated: string): Hunk[] {
    const known = new Set(this.#record.get(name));
    return hunksOf(present, generated, (text) => fingerprintsOf(text).map((one) => known.has(one)))
      .map((hunk) => known.size > 0 || hunk.change === "none" ? hunk : { ...hunk, change: "both" });
  }
}

function isEdit({ change }: Hunk): boolean {
  return change !== "none" && change !== "generator";
}

/** Neither Fly nor Prometheus can override one file with another, so these files keep all their edits. */
function isMerged(name: string): boolean {
  return name === scrapesName || name.endsWith(".toml") && name !== configFile;
}

function merged(name: string, present: string, hunks: readonly Hunk[]): string {
  if (!hunks.some(isEdit)) return hunks.flatMap(({ generated }) => generated).join("");
  const depthOf = ([line = ""]: readonly string[]): number => indentOf(line.replace(/^\s*\n/, ""));
  // In YAML, generated lines would not fit between lines with another indentation.
  const isReindented = name === scrapesName &&
    hunks.some((hunk) => hunk.change === "none" && depthOf(hunk.present) !== depthOf(hunk.generated));
  if (isReindented || hunks.every(({ change }) => change !== "generator")) return present;
  return hunks.flatMap((hunk) => hunk.change === "generator" ? hunk.generated : hunk.present)
    .map((line) => line.endsWith("\n") ? line : `${line}\n`).join("");
}

/** With other mounts, volumes or another project name, the nodes would start empty. */
function withStorage(present: string, generated: string): string {
  const [old, next] = [linesOf(present), linesOf(generated)];
  const keysIn = (lines: readonly string[], key: string): string[] => {
    const parent = blockAt(lines, key);
    return parent === undefined ? [] : blocksIn(lines, parent).map((block) => block.key);
  };
  const dropped = keysIn(old, "services").filter((name) => !keysIn(next, "services").includes(name));
  const paths = [
    ["name"],
    ...keysIn(next, "services").map((name) => ["services", name, "volumes"]),
    ...keysIn(old, "volumes").filter((name) => !dropped.includes(name)).map((name) => ["volumes", name]),
  ];
  // Without a name, the project is called after its directory.
  const isUnnamed = blockAt(old, "services") !== undefined && blockAt(old, "name") === undefined;
  return paths.reduce<readonly string[]>((lines, path) => withBlockOf(lines, old, ...path), next)
    .filter((line) => !(isUnnamed && line.startsWith("name:"))).join("\n");
}
