/** Parses TOML, and locates a mistake without showing secrets. */
import { parse, TomlError } from "smol-toml";
import { refuse, type Table } from "./read.ts";

/** Throws CarillonError `config` with the line and column. */
export function parseToml({ path, text }: { readonly path: string; readonly text: string }): Table {
  try {
    return parse(text);
  } catch (error) {
    if (!(error instanceof TomlError)) throw error;
    const { line, column, message, codeblock } = error;
    const why = lookalike(text.split(/\r?\n/)[line - 1]?.[column - 1] ?? "") ?? message.split("\n")[0];
    refuse(`${path}, line ${line}, column ${column}: ${why}\n${withoutTokens(codeblock)}`, error);
  }
}

/** Names a character that looks correct in the excerpt, as in text copied from a web page. */
function lookalike(found: string): string | null {
  if (/[\p{Pi}\p{Pf}\u201e]/u.test(found)) {
    return `${found} is a typographic quotation mark; enclose strings in "`;
  }
  if (found === "\r") return "lines end with CR alone; end them with LF";
  if (!/(?! )[\p{Z}\p{Cf}]/u.test(found)) return null;
  const code = found.charCodeAt(0).toString(16).toUpperCase().padStart(4, "0");
  return `U+${code} is a no-break space or another invisible character; replace it with an ordinary space`;
}

/** The lines around a mistake, which an error message shows, may contain secrets. */
function withoutTokens(lines: string): string {
  return lines.trimEnd().replace(/(\btoken\b[^\w=\n]*=).*/g, "$1 ***");
}
