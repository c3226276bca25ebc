/** As much of XML as the responses of S3 need. */

const entities: Readonly<Record<string, string>> = { amp: "&", lt: "<", gt: ">", quot: '"', apos: "'" };

/** The markup inside each element with this name. They must not be nested. */
export function blocks(xml: Uint8Array | string, name: string): string[] {
  const text = typeof xml === "string" ? xml : new TextDecoder().decode(xml);
  const pattern = new RegExp(`<${name}(?:\\s[^>]*)?(?<!/)>(.*?)</${name}>`, "gs");
  return Array.from(text.matchAll(pattern), ([, inside]) => inside!);
}

/** The text of each element with this name. */
export function elements(xml: Uint8Array | string, name: string): string[] {
  return blocks(xml, name).map((text) =>
    text.replace(
      /&(?:#(x[\da-f]{1,4}|\d{1,5})|(\w+));/gi,
      (all, code?: string, word?: string) =>
        code ? String.fromCodePoint(Number(`0${code}`)) : entities[word!] ?? all,
    )
  );
}
