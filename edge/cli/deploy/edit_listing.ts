/** Shows an operator's edits. The output may end up in the log of a CI job, so the values of likely secrets are hidden. */
import { printable } from "../../util/escape.ts";
import type { Hunk } from "./line_edits.ts";
import { indentOf, linesOf } from "./yaml_blocks.ts";

/** `value` is that of a variable in Kubernetes, whose name may be on another line. */
const secretKey =
  /(?:token|secret|password|passphrase|credentials|(?:access|api|private|_)key|\bvalue)["']?\s*[=:]\s*/i;

/** `text`: the operator's file. Deletions come last, under a heading of their own. */
export function listed(hunks: readonly Hunk[], text: string, generatedMax: number = Infinity): string {
  const nested = nestedSecretsIn(text);
  const own = (line: string): string => `- ${nested.has(line.trim()) ? "***" : masked(line)}`;
  const theirs = (lines: readonly string[]): string[] => [
    ...lines.slice(0, generatedMax).map((line) => `+ ${masked(line)}`),
    ...lines.length > generatedMax ? ["+ …"] : [],
  ];
  const removed = hunks.filter(({ present, change }) => present.length === 0 && change !== "generator");
  return [
    ...hunks.filter((hunk) => !removed.includes(hunk))
      .flatMap((
        { present, edited, generated },
      ) => [...(edited?.length ? edited : present).map(own), ...theirs(generated)]),
    ...removed.length > 0 ? ["you had removed:"] : [],
    ...removed.flatMap(({ generated }) => {
      const settings = generated.filter((line) => !/^\s*#/.test(line));
      return theirs(settings.length > 0 ? settings : generated);
    }),
  ].map((line) => `\n    ${printable(line)}`).join("");
}

function masked(line: string): string {
  const key = secretKey.exec(line) ?? /\b(?:stringData|data): *(?=\{)/.exec(line);
  const end = key === null ? line.length : key.index + key[0].length;
  return `${line.slice(0, end)}${line.slice(end).trim() && "***"}`.trim().replace(
    /(?<=:\/\/)[^\s/]+@/g,
    "***@",
  );
}

/** The lines of a Secret's data, and those that continue the value of a likely secret. */
function nestedSecretsIn(text: string): Set<string> {
  const opens = new RegExp(`(?:^(?:stringData|data):|${secretKey.source}(?:[|>]\\S*)?)\\s*$`, "i");
  const nested = new Set<string>();
  let depth = Infinity;
  for (const line of linesOf(text).filter((one) => one.trim() !== "")) {
    if (indentOf(line) > depth) nested.add(line.trim());
    else depth = opens.test(line) ? indentOf(line) : Infinity;
  }
  return nested;
}
