/** Finds and replaces entries of a YAML file by their indentation, so that the rest keeps its comments and layout. */

/** A key with its value, or an item of a list. `end` is exclusive. */
export interface Block {
  readonly key: string;
  readonly start: number;
  readonly end: number;
}

export function linesOf(text: string): string[] {
  return text.split(/\r?\n/);
}

export function indentOf(line: string): number {
  return line.search(/\S/);
}

/** The entries directly below `parent`, or those of the file. An item of a list has the key "-". */
export function blocksIn(lines: readonly string[], parent?: Block): Block[] {
  const blocks: Block[] = [];
  for (let at = parent === undefined ? 0 : parent.start + 1; at < (parent?.end ?? lines.length); at++) {
    const line = lines[at]!;
    if (/^\s*(#|$)/.test(line)) continue;
    const key = /^\s*-(\s|$)/.test(line) ? "-" : /^\s*["']?(.*?)["']?\s*(:(\s|$)|$)/.exec(line)![1]!;
    const last = blocks.at(-1);
    // A list and a closing bracket may be indented like their key.
    const continues = last !== undefined && (indentOf(line) > indentOf(lines[last.start]!) ||
      /^[\]}]/.test(key) || key === "-" && last.key !== "-");
    if (continues) blocks[blocks.length - 1] = { ...last, end: at + 1 };
    else blocks.push({ key, start: at, end: at + 1 });
  }
  return blocks;
}

export function blockAt(lines: readonly string[], ...path: readonly string[]): Block | undefined {
  let block: Block | undefined;
  for (const key of path) {
    block = blocksIn(lines, block).find((one) => one.key === key);
    if (block === undefined) return undefined;
  }
  return block;
}

/** Its lines, moved to this indentation. */
export function linesIn(lines: readonly string[], { start, end }: Block, indent: number = 0): string[] {
  const from = indentOf(lines[start]!);
  return lines.slice(start, end).map((line) =>
    line.trim() === "" ? "" : " ".repeat(indent) + line.slice(Math.min(from, indentOf(line)))
  );
}

/** The first plain value of this key, in block or flow style. */
export function fieldOf(lines: readonly string[], key: string): string | undefined {
  const text = lines.map((line) => line.replace(/(^|\s)#.*/, "")).join("\n");
  return new RegExp(`(?:^|[\\s{,])["']?${key}["']? *: *["']?([^\\s"',}]+)`).exec(text)?.[1];
}

/** `target` with the entry that `source` has at this path. The parent must be in `target`. */
export function withBlockOf(
  target: readonly string[],
  source: readonly string[],
  ...path: readonly string[]
): readonly string[] {
  const [own, theirs] = [blockAt(target, ...path), blockAt(source, ...path)];
  // The anchor of an alias would be missing.
  if (theirs === undefined || linesIn(source, theirs).some((line) => /^[^#]*[\s[,]\*\w/.test(line))) {
    return target;
  }
  if (own !== undefined) {
    const lines = linesIn(source, theirs, indentOf(target[own.start]!));
    const isSame = lines.join("").replace(/\s/g, "") === linesIn(target, own).join("").replace(/\s/g, "");
    return isSame ? target : target.toSpliced(own.start, own.end - own.start, ...lines);
  }
  const last = blocksIn(target, blockAt(target, ...path.slice(0, -1))).at(-1)!;
  return target.toSpliced(last.end, 0, ...linesIn(source, theirs, indentOf(target[last.start]!)));
}
