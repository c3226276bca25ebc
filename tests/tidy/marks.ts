/** Builds drop marks by their label, and searches read their names from the source. Both rely on one form. */
import { eachSource, lineAt, type Tree, type Violation } from "./sources.ts";

const form = /^ *MARK: mark\?\.\(\s*"([a-z][a-z -]*: [^"\\\]]+)"[,)]/;

export function marks({ sources }: Tree): Violation[] {
  const names = new Set<string>();
  return eachSource(sources, ({ path, text, code }, complain) => {
    if (!/^(core|services|edge)\//.test(path)) return;
    for (const { index } of code.matchAll(/\bMARK:.*|(?<![\w.#])mark(\?\.|!)\(/g)) {
      const name = form.exec(text.slice(text.lastIndexOf("\n", index) + 1))?.[1];
      const line = lineAt(text, index);
      if (name === undefined) {
        complain(line, 'Cannot read this mark: begin its line with MARK: mark?.("SUBJECT: STATE"');
      } else if (names.has(name)) {
        complain(line, `Cannot name two marks "${name}": either would hide that the other is never reached`);
      } else names.add(name);
    }
  });
}
