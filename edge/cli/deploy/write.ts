/** Writes files that users may edit. A file that differs is replaced only with `--force`. */
import { errorFrom } from "../../../core/reasons.ts";
import { joinPath, makeDirectory, readBytes, readTextIfThere, writeText } from "../../runtime/system.ts";
import { replacedFolder, saveState } from "./state.ts";

export interface Written {
  readonly path: string;
  readonly state: "written" | "unchanged" | "replaced";
  readonly isSecret: boolean;
  /** What a secret is for. */
  readonly purpose?: string;
}

interface Compared {
  readonly name: string;
  readonly path: string;
  readonly text: string;
  readonly state: Written["state"];
  /** It may have edits, so it is replaced only with `--force`. */
  readonly isEdited: boolean;
}

/**
 * Compares `files` (contents by name) with those on disk. Throws CarillonError `exists-differently` if a file would
 * be replaced, unless `force` is set. `again` is the command that was run, without that flag. A file that
 * still has its text in `earlier` has not been edited, and needs no `force`.
 */
export async function compareFiles(
  directory: string,
  files: Readonly<Record<string, string>>,
  { force, again, earlier = {} }: {
    readonly force: boolean;
    readonly again: string;
    readonly earlier?: Readonly<Record<string, string>>;
  },
): Promise<readonly Compared[]> {
  const found = await Promise.all(
    Object.entries(files).map(async ([name, text]): Promise<Compared> => {
      const path = joinPath(directory, name);
      const before = await readTextIfThere(path);
      const state = before === null ? "written" : before === text ? "unchanged" : "replaced";
      return { name, path, text, state, isEdited: state === "replaced" && before !== earlier[name] };
    }),
  );
  const differing = found.filter(({ isEdited }) => isEdited).map(({ path }) => path);
  if (differing.length === 0 || force) return found;
  throw errorFrom("exists-differently", {
    action: `write ${differing.join(", ")}`,
    text: `${differing.length === 1 ? "the file differs" : "the files differ"} from what would be written`,
    remark:
      ". Nothing was written; --print shows the new text and the edits that it drops, --force replaces yours, " +
      "and --out writes into another directory. " +
      "Files of an earlier release differ even if you have not edited them",
    next: `${again} --force`,
    note: "keeps all keys and tokens",
  });
}

/** Copies the files that `--force` is about to replace. Returns the folder of the copies; null if there are none. */
export async function keepReplaced(
  directory: string,
  files: readonly Pick<Compared, "name" | "isEdited">[],
): Promise<string | null> {
  const [aside, edited] = [replacedFolder(), files.filter(({ isEdited }) => isEdited)];
  for (const { name } of edited) {
    await saveState(directory, `${aside}/${name}`, await readBytes(joinPath(directory, name)));
  }
  return edited.length === 0 ? null : joinPath(directory, aside);
}

export async function writeFiles(directory: string, files: readonly Compared[]): Promise<readonly Written[]> {
  await makeDirectory(directory);
  for (const { path, text, state } of files) {
    if (state !== "unchanged") await writeText(path, text, path.endsWith(".sh") ? 0o755 : 0o644);
  }
  return files.map(({ path, state }) => ({ path, state, isSecret: false }));
}
