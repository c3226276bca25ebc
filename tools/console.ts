/**
 * `npm run console`: makes one HTML document of edge/console, and writes it into edge/protocols/http/routes/console_page.ts. That
 * file is committed, so that the executable, Deno and a bundle for Node carry the page alike.
 */
import { createHash } from "node:crypto";
import { withoutMarks } from "./compiler.ts";

const root: string = decodeURIComponent(new URL("..", import.meta.url).pathname);
const target = `${root}edge/protocols/http/routes/console_page.ts`;

export interface ConsolePage {
  readonly html: string;
  /** Allows the script and the styles of this document by their hashes, and nothing else. */
  readonly policy: string;
}

export async function bundleConsole(): Promise<ConsolePage> {
  const script = await bundle("edge/console/main.tsx");
  const style = await bundle("edge/console/style.css");
  const html = `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<meta name="color-scheme" content="light dark">
<title>Carillon</title>
<link rel="icon" href="data:image/svg+xml,${encodeURIComponent(icon)}">
<style>${style}</style>
<body>
<noscript>This page needs JavaScript. Without it, fetch this address with curl: it says how to go on.</noscript>
<script type="module">${script}</script>
`;
  const policy = [
    "default-src 'none'",
    `script-src '${hashOf(script)}'`,
    `style-src '${hashOf(style)}'`,
    "img-src data:",
    "connect-src 'self'",
    "base-uri 'none'",
    "form-action 'none'",
    "frame-ancestors 'none'",
    // No string can become markup, whatever a library does with it.
    "require-trusted-types-for 'script'",
  ].join("; ");
  return { html, policy };
}

/** Three bars of a chime, in the accent colour of style.css. */
const icon = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 16 16" fill="#0d8a7d">` +
  `<rect x="1" y="2" width="3" height="12" rx="1"/><rect x="6.5" y="2" width="3" height="9" rx="1"/>` +
  `<rect x="12" y="2" width="3" height="6" rx="1"/></svg>`;

/** The map is a few hundred pixels wide. This divisor of the atlas's grid leaves a seventh of a degree. */
const gridDivisor = 41;

/** Rounds the coastlines, whose digits would be the largest part of the compressed page. */
const coarseMap: Bun.BunPlugin = {
  name: "coarse map",
  setup: (build) =>
    void build.onLoad({ filter: /land-110m\.json$/ }, async ({ path }) => {
      const atlas = await Bun.file(path).json();
      atlas.transform.scale = atlas.transform.scale.map((step: number) => step * gridDivisor);
      // The points of an arc are differences, so their sums are rounded.
      atlas.arcs = atlas.arcs.map((arc: number[][]) => {
        const sums = [0, 0];
        const rounded = (axis: number): number => Math.round(sums[axis]! / gridDivisor);
        return arc.flatMap((point) =>
          point.map((step, axis) => {
            const before = rounded(axis);
            sums[axis]! += step;
            return rounded(axis) - before;
          })
        );
      });
      // The page pairs the numbers again: the brackets of 5 000 points would take 10 kB.
      const contents = `const atlas = ${JSON.stringify(atlas)};
        atlas.arcs = atlas.arcs.map((arc) => arc.flatMap((x, at) => at % 2 === 0 ? [[x, arc[at + 1]]] : []));
        export default atlas;`;
      return { contents, loader: "js" };
    }),
};

async function bundle(entry: string): Promise<string> {
  const { outputs } = await Bun.build({
    entrypoints: [root + entry],
    target: "browser",
    minify: true,
    ...withoutMarks,
    plugins: [coarseMap],
    define: { "process.env.NODE_ENV": '"production"' },
  });
  const text = await outputs[0]!.text();
  // The parser of HTML ends a script at this text, even inside a string.
  return text.trim().replaceAll("</script", "<\\/script");
}

function hashOf(text: string): string {
  return `sha256-${createHash("sha256").update(text).digest("base64")}`;
}

function sourceOf({ html, policy }: ConsolePage): string {
  const tag = createHash("sha256").update(html).digest("hex").slice(0, 16);
  const gzip = Buffer.from(Bun.gzipSync(html, { level: 9 })).toString("base64");
  return `/** The console as one compressed document. Written by \`npm run console\`: change edge/console instead. */
export const policy: string = ${JSON.stringify(policy)};
export const tag: string = "${tag}";
export const gzipBase64: string =
  "${gzip}";
`;
}

if (import.meta.main) {
  const page = await bundleConsole();
  const source = sourceOf(page);
  await Bun.write(target, source);
  const kilobytes = (bytes: number): string => `${(bytes / 1_000).toFixed(0)} kB`;
  console.log(
    `${kilobytes(page.html.length)}, ${
      kilobytes(source.length)
    } in edge/protocols/http/routes/console_page.ts`,
  );
}
