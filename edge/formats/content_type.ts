/** Validates content types. */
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
