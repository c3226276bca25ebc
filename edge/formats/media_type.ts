/** Normalizes content types. Pages download this file, so it imports nothing. */

/** The type without parameters, in lower case: `text/html` for `Text/HTML; charset=utf-8`. */
export function mediaType(type: string): string {
  const end = type.indexOf(";");
  return (end === -1 ? type : type.slice(0, end)).trim().toLowerCase();
}
