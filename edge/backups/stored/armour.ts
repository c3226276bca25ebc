/** Reads the text form of an age file, as `age --armor` writes it. The library's decoder needs the whole file as one string. */
import { CarillonError } from "../../../core/errors.ts";
import { fromBase64 } from "../../../services/memory/text.ts";

const [first, last] = ["BEGIN", "END"].map((word) => `-----${word}AGEENCRYPTEDFILE-----`) as [string, string];

/** Enough for the first line in UTF-16, after some blank ones. */
export const armourHeadBytes = 128;

export function isArmoured(head: Uint8Array): boolean {
  return lettersOf(head.subarray(0, armourHeadBytes)).startsWith(first);
}

/** The first chunk must have passed `isArmoured`. Decryption detects missing and changed letters. */
export async function* withoutArmour(
  chunks: AsyncIterable<Uint8Array>,
  name: string,
): AsyncGenerator<Uint8Array> {
  const damaged = (): never => {
    throw new CarillonError(
      "corrupt",
      `Cannot read ${name}: its age armour is damaged or incomplete; use another backup`,
    );
  };
  let rest: string | undefined;
  for await (const chunk of chunks) {
    const text: string = rest === undefined ? lettersOf(chunk).slice(first.length) : rest + lettersOf(chunk);
    const end = text.includes("-") ? text.indexOf("-") : text.length - text.length % 4;
    rest = text.slice(end);
    if (rest.length > last.length) damaged();
    if (end > 0) yield fromBase64(text.slice(0, end)) ?? damaged();
  }
  if (rest !== last) damaged();
}

/** Omits white space, byte order marks and the zeros of UTF-16, which PowerShell writes. */
function lettersOf(bytes: Uint8Array): string {
  return new TextDecoder().decode(bytes).replace(/[^!-~]+/g, "");
}
