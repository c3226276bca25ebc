/** Allowed CORS origins: the setting `listen.origins` and the option `origins`. */
import { refuse } from "./read.ts";

/** A host name has at most 253 characters. */
const originLengthMax = 300;

/** Pages on this machine, at any port. A development server picks the next free one. */
export const localOrigins: readonly string[] = ["http", "https"].flatMap((scheme) =>
  ["localhost", "*.localhost", "127.0.0.1", "[::1]"].map((host) => `${scheme}://${host}:*`)
);

/** Normalizes an origin as browsers send it: lower case, without a path or the default port. Throws `config`. */
export function asOrigin(text: string, place: string): string {
  if (localOrigins.includes(text)) return text;
  if (text === "*" || text === "null") {
    refuse(
      `${place}: "${text}" would allow requests from any website; list each origin, such as "https://app.example"`,
    );
  }
  const url = URL.canParse(text) ? new URL(text) : null;
  if (url === null || url.host === "") {
    refuse(`${place}: it must be an origin such as "https://app.example", not ${JSON.stringify(text)}`);
  }
  const { protocol, host, pathname, search, hash, username } = url;
  // `url.origin` would be "null" for the custom schemes of applications.
  const origin = `${protocol}//${host}`.toLowerCase();
  if (pathname.length > 1 || `${search}${hash}${username}` !== "") {
    refuse(`${place}: an origin has no path; write "${origin}", not ${JSON.stringify(text)}`);
  }
  if (origin.includes("*") && !isPattern(origin)) {
    refuse(`${place}: in "${origin}", a domain must follow the wildcard, as in "https://*.app.example"`);
  }
  return origin;
}

/**
 * Whether an origin has wildcards that match. They must be below a fixed domain, because `https://*.com` would admit
 * anyone's pages.
 */
export function isPattern(origin: string): boolean {
  return localOrigins.includes(origin) ||
    /^[^*]+:\/\/.*\*[^*]*\.([^*.:]+\.[a-z][^*.:]*|localhost)(:\d+)?\/?$/i.test(origin);
}

/** `allowed`: results of `asOrigin`. A leading `*.` stands for any subdomain, and another `*` for part of one label. */
export function allowsOrigin(allowed: readonly string[], origin: string): boolean {
  return allowed.includes(origin) ||
    origin.length <= originLengthMax &&
      allowed.some((one) => isPattern(one) && expressionOf(one).test(origin));
}

function expressionOf(pattern: string): RegExp {
  const source = pattern.replace(/:\*$/, "").replace(
    /(?<=\/\/)\*\.|\*+|[^\w]/g,
    (part) => part === "*." ? "(?:[\\w-]+\\.)+" : part.startsWith("*") ? "[\\w-]{1,63}" : `\\${part}`,
  );
  return new RegExp(`^${source}${pattern.endsWith(":*") ? "(?::\\d+)?" : ""}$`);
}
