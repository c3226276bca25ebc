/** Splits SQL into statements, for a driver whose `exec` continues after one has failed. */

const token = /--.*|\/\*[^]*?(?:\*\/|$)|'[^']*'|"[^"]*"|`[^`]*`|\[[^\]]*\]|[\w$\x80-\uffff]+|\S/g;

/** Without their semicolons, and without the comments and white space around them. */
export function splitStatements(sql: string): string[] {
  const statements: string[] = [];
  let [words, start, end] = [[] as string[], 0, 0];
  for (const { 0: word, index } of sql.matchAll(token)) {
    if (word.startsWith("--") || word.startsWith("/*")) continue;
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
