/** Splits SQL into tokens and statements. */

const token = /--.*|\/\*[^]*?(?:\*\/|$)|'[^']*'|"[^"]*"|`[^`]*`|\[[^\]]*\]|[\w$\x80-\uffff]+|\S/g;

/** Without comments. */
export function* tokensOf(sql: string): Generator<RegExpExecArray> {
  for (const match of sql.matchAll(token)) if (!/^(--|\/\*)/.test(match[0])) yield match;
}

/** Without their semicolons, and without the comments and white space around them. */
export function splitStatements(sql: string): string[] {
  const statements: string[] = [];
  let [words, start, end] = [[] as string[], 0, 0];
  for (const { 0: word, index } of tokensOf(sql)) {
    if (word === ";" && !isInTrigger(words)) {
      if (words.length > 0) statements.push(sql.slice(start, end));
      words = [];
      continue;
    }
    if (words.push(word) === 1) start = index;
    end = index + word.length;
  }
  return words.length > 0 ? [...statements, sql.slice(start, end)] : statements;
}

function isInTrigger(words: readonly string[]): boolean {
  return /^CREATE (TEMP\w* )?TRIGGER\b/i.test(words.slice(0, 3).join(" ")) &&
    words.slice(-2).join("").toUpperCase() !== ";END";
}
