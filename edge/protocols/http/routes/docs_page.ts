/**
 * The page at /docs. It renders the node's /openapi.json, with a `curl` command for every route. It is
 * self-contained, so it works without internet access.
 */
import { toBase64 } from "../../../../services/memory/text.ts";

const style = `
:root {
  --text: #1a2023; --dim: #5f6b71; --back: #f6f7f6; --panel: #fff; --line: #e1e5e4; --accent: #0b7d71;
  color-scheme: light dark; color: var(--text); background: var(--back);
  font: 15px/1.5 system-ui, sans-serif;
}
@media (prefers-color-scheme: dark) {
  :root {
    --text: #e3e8e9; --dim: #93a0a6; --back: #0f1315; --panel: #161b1e; --line: #293135; --accent: #45c9b8;
  }
}
body { max-width: 60rem; margin: 0 auto; padding: 1rem; }
header { display: flex; flex-wrap: wrap; gap: .5rem 1rem; align-items: baseline; }
h1 { font-size: 1.4rem; margin: 0; }
h2 { font-size: 1.1rem; margin: 1.5rem 0 .5rem; }
h3 { font-size: .9rem; margin: 1rem 0 .25rem; color: var(--dim); }
a { color: var(--accent); }
input { flex: 1 1 12rem; font: inherit; padding: .3rem .6rem; border: 1px solid var(--line); border-radius: 6px; }
details { background: var(--panel); border: 1px solid var(--line); border-radius: 6px; margin: .3rem 0; }
summary { display: flex; flex-wrap: wrap; gap: 0 .8rem; padding: .4rem .7rem; cursor: pointer; }
summary b { flex: 0 0 4rem; color: var(--accent); }
summary span { color: var(--dim); }
details > div { padding: 0 .7rem .7rem; border-top: 1px solid var(--line); }
dd code { white-space: pre-wrap; }
code, pre, summary b { font: 13px/1.5 ui-monospace, Menlo, Consolas, monospace; }
pre { margin: .5rem 0; padding: .5rem; background: var(--back); border-radius: 6px; white-space: pre-wrap; overflow-wrap: anywhere; }
.line { display: flex; gap: .5rem; align-items: center; }
.line pre { flex: 1; }
button { font: inherit; padding: .2rem .7rem; }
dl { margin: 0; display: grid; grid-template-columns: minmax(5rem, auto) 1fr; gap: .2rem 1rem; }
dt, dd { margin: 0; overflow-wrap: anywhere; }
dd p { margin: 0; }
:focus-visible { outline: 2px solid var(--accent); outline-offset: 1px; }
@media (max-width: 40rem) { dl { grid-template-columns: 1fr; } dd { margin-bottom: .5rem; } }
`;

/** Runs in the browser. All text goes into the page as text, never as HTML. */
const script = String.raw`
const make = (name, ...children) => {
  const element = document.createElement(name);
  element.append(...children);
  return element;
};
// Text with code between backticks, in paragraphs.
const prose = (text) => text.split("\n\n").map((part) =>
  make("p", ...part.split("\x60").map((piece, index) => index % 2 ? make("code", piece) : piece)));
const list = (title, rows) => rows.length === 0 ? [] : [
  make("h3", title),
  make("dl", ...rows.flatMap(([name, text]) => [make("dt", make("code", name)), make("dd", ...prose(text))])),
];

async function show() {
  const api = await (await fetch("openapi.json")).json();
  const follow = (part) => part.$ref ? part.$ref.slice(2).split("/").reduce((at, name) => at[name], api) : part;
  const here = new URL("..", location.href);
  const node = (here.protocol === "http:" ? here.host + here.pathname : here.href).replace(/\/$/, "");
  const needsToken = !api.security.some((way) => !way.token);

  // A schema in the form of a TypeScript type.
  const shape = (given) => {
    const schema = follow(given);
    if (schema.oneOf) return schema.oneOf.map(shape).join("\n| ");
    if (schema.enum) return schema.enum.map((value) => JSON.stringify(value)).join(" | ");
    const types = [schema.type ?? "any"].flat();
    return types.map((type) => type === "array" ? shape(schema.items) + "[]" : type !== "object" || !schema.properties
      ? type
      : "{ " + Object.entries(schema.properties).map(([name, field]) =>
        name + (schema.required?.includes(name) ? ": " : "?: ") + shape(field)).join(", ") + " }").join(" | ");
  };

  const command = ({ "x-codeSamples": [sample], security }) => {
    const token = needsToken && !security ? 'curl -H "Authorization: Bearer $CARILLON_TOKEN"' : "curl";
    const line = make("pre", sample.source.replace("curl", token).replace("localhost:4100", node));
    const copy = make("button", "Copy");
    copy.onclick = async () => {
      getSelection().selectAllChildren(line);
      // Only pages from this machine or over HTTPS may write to the clipboard.
      copy.textContent = await navigator.clipboard?.writeText(line.textContent).then(() => "Copied", () => "Selected") ?? "Selected";
    };
    const row = make("div", line, copy);
    row.className = "line";
    return row;
  };

  const details = (operation, method, path, shared) => {
    const parameters = [...shared, ...operation.parameters ?? []];
    const place = { path: "Path parameters", query: "Query parameters", header: "Headers" };
    const rows = (kind) => parameters.filter((parameter) => parameter.in === kind).map(({ name, description }) => [name, description]);
    const bodies = Object.entries({ ...operation.requestBody?.content, ...operation.requestBody?.["x-otherContent"] }).map(([type, { schema }]) =>
      [type, schema.description ?? (Object.keys(schema).length ? shape(schema) : "Any bytes.")]);
    const answers = Object.entries(operation.responses).map(([status, answer]) => [status, follow(answer).description]);
    const media = Object.values(operation.responses).flatMap(({ content = {} }) => Object.entries(content));
    const forms = media.filter(([, { schema }]) => schema).map(([type, body]) =>
      [type, shape(body["x-itemSchema"] ?? body.schema)]);
    const examples = media.filter(([, { example }]) => example).map(([type, { example }]) =>
      [type, "\x60" + (example.trim?.() ?? JSON.stringify(example)) + "\x60"]);
    const element = make("details",
      make("summary", make("b", method.toUpperCase()), make("code", path), make("span", operation.summary)),
      make("div", command(operation), ...prose(operation.description ?? ""),
        ...Object.entries(place).flatMap(([kind, title]) => list(title, rows(kind))),
        ...list("Request body", bodies), ...list("Responses", answers), ...list("Response schema", forms), ...list("Examples", examples)));
    element.id = operation.operationId;
    return element;
  };

  const main = document.querySelector("main");
  main.replaceChildren(...prose(api.info.description));
  if (needsToken) main.append(...prose("This node requires an access token. Set it in your shell first: \x60export CARILLON_TOKEN=…\x60"));
  main.append(...prose("The commands can be pasted into a shell. Run them in order: some depend on earlier ones."));
  for (const { name } of api.tags) {
    main.append(make("section", make("h2", name), ...Object.entries(api.paths).flatMap(([path, { parameters = [], ...methods }]) =>
      Object.entries(methods).filter(([, { tags }]) => tags.includes(name)).map(([method, operation]) =>
        details(operation, method, path, parameters)))));
  }
  document.querySelector("#version").textContent = api.info.version;
  const open = () => {
    const wanted = document.getElementById(location.hash.slice(1));
    if (wanted) wanted.open = true;
    wanted?.scrollIntoView();
  };
  addEventListener("hashchange", open);
  open();
}

const filter = document.querySelector("input");
filter.oninput = () => {
  const words = filter.value.toLowerCase().split(" ");
  for (const section of document.querySelectorAll("section")) {
    for (const item of section.querySelectorAll("details")) {
      const text = item.textContent.toLowerCase();
      item.hidden = !words.every((word) => text.includes(word));
    }
    section.hidden = !section.querySelector("details:not([hidden])");
  }
};
addEventListener("keydown", (event) => {
  if (event.key === "/" && event.target !== filter) {
    event.preventDefault();
    filter.select();
  }
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  if (!step || event.altKey || event.ctrlKey || event.metaKey) return;
  const stops = [filter, ...document.querySelectorAll("details:not([hidden]) > summary")];
  const at = stops.indexOf(document.activeElement);
  if (at < 0) return;
  event.preventDefault();
  stops[at + step]?.focus();
});
show().catch((error) => document.querySelector("main").replaceChildren(
  ...prose("Cannot show the API: " + error.message + ". Reload the page, or read \x60openapi.json\x60.")));
`;

export const page: string = `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<title>Carillon: HTTP API</title>
<link rel="icon" href="data:,">
<style>${style}</style>
<header>
<h1>Carillon HTTP API <small id="version"></small></h1>
<input type="search" placeholder="Filter (press /)" aria-label="Filter the routes">
<a href="openapi.json">openapi.json</a>
</header>
<main aria-live="polite"></main>
<script type="module">${script}</script>
</html>
`;

/** Allows only this style, this script and requests to this node. */
export async function contentSecurityPolicy(): Promise<string> {
  return [
    "default-src 'none'",
    `style-src '${await hashOf(style)}'`,
    `script-src '${await hashOf(script)}'`,
    "connect-src 'self'",
    "img-src data:",
    "base-uri 'none'",
    "form-action 'none'",
    "frame-ancestors 'none'",
  ].join("; ");
}

async function hashOf(text: string): Promise<string> {
  const digest = await crypto.subtle.digest("SHA-256", new TextEncoder().encode(text));
  return `sha256-${toBase64(new Uint8Array(digest))}`;
}
