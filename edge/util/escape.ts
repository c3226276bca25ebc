/** Keeps users' text from acting on the terminal, log or shell that it is written to. */

/** Control characters, line separators, and those that reverse the direction of the text around them. */
const active = /[\p{Cc}\u2028-\u202e\u2066-\u2069]/gu;

/** Returns one line. The escapes are valid in the strings of JSON, TOML and YAML, so those keep their meaning. */
export function printable(text: string): string {
  return text.replace(
    active,
    (character) => character === "\n" ? "\\n" : `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`,
  );
}

/** Like `printable`, but keeps tabs and line ends. */
export function printableLines(text: string): string {
  return text.replace(
    active,
    (character, at: number) =>
      character === "\n" || character === "\t" || text.startsWith("\r\n", at)
        ? character
        : printable(character),
  );
}

/** A string in double quotes for TOML or YAML, which forbid some characters that JSON leaves as they are. */
export function stringLiteral(text: string): string {
  return printable(JSON.stringify(text));
}

/** Quotes the text, if necessary, so that a shell reads it as one word. */
export function shellWord(text: string = ""): string {
  if (/^[\w./:@%+-]+$/.test(text)) return text;
  if (printable(text) === text) return `'${text.replaceAll("'", "'\\''")}'`;
  // Control characters can be neither shown nor pasted. This form is in POSIX 2024, bash and zsh.
  const octal = (character: string): string =>
    Array.from(new TextEncoder().encode(character), (byte) => `\\${byte.toString(8).padStart(3, "0")}`).join(
      "",
    );
  return `$'${text.replace(/['\\!]/g, octal).replace(active, octal)}'`;
}

/** User text for an error message. */
export function shown(text: string): string {
  return JSON.stringify(text.length > 64 ? `${text.slice(0, 64)}…` : text);
}
