/** Validates and normalizes content types. */
import { badRequest, quote } from "./problems.ts";

const typeCharsMax = 255;

export function checkedType(type: string): string {
  if (type.length > typeCharsMax || !/^[\x20-\x7e]*$/.test(type)) {
    throw badRequest(
      `Cannot use content type ${quote(type)}: it must be at most ${typeCharsMax} printable ASCII characters`,
    );
  }
  return type;
}

/** The type without parameters, in lower case: `text/html` for `Text/HTML; charset=utf-8`. */
export function mediaType(type: string): string {
  const end = type.indexOf(";");
  return (end === -1 ? type : type.slice(0, end)).trim().toLowerCase();
}
