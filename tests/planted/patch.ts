/**
 * Applies unified diffs by the content of the lines, not by line numbers, so that a patch still fits after
 * its file has changed elsewhere. `git apply` and `patch -p1` read the same files; neither is needed here,
 * nor is a git checkout.
 */
interface Hunk {
  /** The lines before and after the change, context included. */
  readonly before: readonly string[];
  readonly after: readonly string[];
}

/** What a patch does to one file. */
export interface Change {
  readonly path: string;
  readonly hunks: readonly Hunk[];
}

/** Reads the output of `git diff`, with any of its one-letter prefixes or none. Text before the first `---` is ignored. */
export function parseChanges(patch: string): Change[] {
  const text = patch.replaceAll("\r\n", "\n").replace(/^(diff |index |\\ ).*\n?/gm, "");
  const files = text.split(/^--- .*\n\+\+\+ (?:[a-z]\/)?/m).slice(1);
  if (files.length === 0) throw new Error("it has no diff. Append the output of git diff");
  return files.map((file) => {
    const [header, ...hunks] = file.split(/^(?=@@ )/m);
    if (hunks.length === 0 || header!.trim().includes("\n")) {
      throw new Error("a line with @@ must follow the one with +++");
    }
    return { path: header!.split("\t")[0]!.trim(), hunks: hunks.map(parseHunk) };
  });
}

function parseHunk(text: string): Hunk {
  const [header, ...lines] = text.replace(/\n$/, "").split("\n");
  const stray = lines.find((line) => !/^([-+ ]|$)/.test(line));
  if (stray !== undefined) {
    throw new Error(`this line must begin with +, - or a space: ${JSON.stringify(stray)}`);
  }
  const without = (sign: string): string[] =>
    lines.filter((line) => !line.startsWith(sign)).map((line) => line.slice(1).trimEnd());
  // Blank lines at the end are context only if the header counts them.
  const length = Number(/^@@ -\d+,(\d+)/.exec(header!)?.[1] ?? 1);
  while (lines.at(-1)?.trim() === "" && without("+").length > length) lines.pop();
  return { before: without("+"), after: without("-") };
}

/** The file's new text. Throws unless each hunk fits in exactly one place. */
export function change(text: string, { path, hunks }: Change): string {
  let lines: readonly string[] = text.split("\n");
  for (const { before, after } of hunks) {
    const places = lines.flatMap((_, at) =>
      before.every((line, index) => lines[at + index]?.trimEnd() === line) ? [at] : []
    );
    const [place] = places;
    if (place === undefined || places.length > 1) {
      const trouble = place === undefined
        ? "these lines are not there"
        : `these lines are there ${places.length} times`;
      throw new Error(`Cannot patch ${path}: ${trouble}:\n${before.join("\n")}`);
    }
    lines = [...lines.slice(0, place), ...after, ...lines.slice(place + before.length)];
  }
  return lines.join("\n");
}
