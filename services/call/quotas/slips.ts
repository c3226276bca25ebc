/** Finds the pattern that an operator has probably meant. A name may contain any character, so the given one is still valid. */

/** Of grants, routers, shells and other brokers. */
const placeholder =
  /\{.*\}|<.*>|\[.*\]|^[:$][a-z_]\w*$|^%\w+%$|^(%[sd]?|%2a|[+#?\uff0a\u2217\u2026]|\.\.\.|\.?\*+|\\\*)$/i;
const padding = /^[\s\p{Cf}"'`]+|[\s\p{Cf}"'`]+$/gu;
/** etcd's keys often begin with a slash. */
const etcdRoot = "etcd/keys/";

/** Returns the pattern itself if it shows no slip. */
export function meantPattern(pattern: string): string {
  const segments = pattern.replace(padding, "").split("/").map((one) => one.replace(padding, ""))
    .filter((one, at) => one !== "." && (one !== "" || at === 2 && pattern.startsWith(`${etcdRoot}/`)))
    .map((one) => placeholder.test(one) ? "*" : one);
  return segments.length === 0 ? pattern : `${segments.join("/")}/`;
}

/** Why the pattern probably limits nobody; null if it shows no slip. */
export function slipIn(pattern: string): string | null {
  const meant = meantPattern(pattern);
  if (meant === pattern) return null;
  const shown = JSON.stringify(pattern).replace(
    /\p{Cf}|[^\S ]/gu,
    (one) => `\\u{${one.codePointAt(0)!.toString(16)}}`,
  );
  return `${shown} limits only names that have these exact characters, since "*" is the only wildcard; ` +
    `use the pattern ${JSON.stringify(meant)}`;
}
