/** The package in a real Next.js application, as docs/building/browsers.md describes it. It installs Next.js from the npm registry. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { mkdirSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { dirname, join } from "node:path";
import { type LocalCarillon, open } from "../../mod.ts";
import { freePorts } from "../harness/ports.ts";
import { until } from "../harness/until.ts";
import { Folder, root } from "./kit.ts";

const withinMs = 900_000;
const next = [
  "env",
  "-u",
  "NODE_ENV",
  "NEXT_TELEMETRY_DISABLED=1",
  "node",
  "node_modules/next/dist/bin/next",
];
const folder = new Folder({ "package.json": '{ "type": "module" }' });
let node: LocalCarillon;

beforeAll(async () => {
  node = await open({ http: { host: "127.0.0.1", port: 0 } });
  const tarball = (await folder.must("npm", "pack", "--silent", root)).trim().split("\n").at(-1)!;
  const packages = [`./${tarball}`, "next@16.5.3", "react@19.3.1", "react-dom@19.3.1"];
  await folder.must("npm", "install", "--no-audit", "--no-fund", ...packages);
}, withinMs);

afterAll(async () => {
  await node.close();
  folder[Symbol.dispose]();
});

const page = (body: string, more = ""): string =>
  `import { connection } from "next/server";
import { kv, price } from "../db.js";
${more}
export default async function Page() { ${body} }`;

const embedded = (label: string): string =>
  `import { CarillonError, open } from "@carillon/carillon";
export async function visit() {
  const carillon = await open({ data: "./data" });
  const error = await carillon.log("missing").append("x").catch((error) => error);
  return ["${label}", (await carillon.kv.increment("visits")).value, error instanceof CarillonError].join();
}`;

/** A page and a route are separate bundles, each with its copy of the library. */
const embedding = {
  "app/embedded.js": embedded("first"),
  "app/visit/page.js": page(
    "await connection(); return <p>{await visit()}</p>;",
    'import { visit } from "../embedded.js";',
  ),
  "app/api/route.js": `import { visit } from "../embedded.js";
export const GET = async () => new Response("<p>" + await visit() + "</p>");`,
};

const live = page(`await connection();
  const before = await price();
  await kv.put("price", before + "0");
  return <p>{before + " " + await price()}</p>;`);

test(
  "a rebuilt static page has the new value, a dynamic one reads its write, and bundles share a node",
  async () => {
    const staticPage = (label: string): string =>
      page(`return <p>{"${label} " + await price()}</p>;`, 'export const dynamic = "error";');
    newApp({ ...embedding, "app/static/page.js": staticPage("costs"), "app/live/page.js": live });
    expect(await buildAt("10")).toBe("costs 10");
    folder.write("app/static/page.js", staticPage("now costs"));
    expect(await buildAt("20")).toBe("now costs 20");
    expect(readdirSync(join(folder.path, ".next/cache"))).not.toContain("fetch-cache");
    await using server = await serve("start");
    const shown = [];
    for (const path of ["live", "static", "visit", "api"]) shown.push(await server.show(path));
    expect(shown).toEqual(["20 200", "now costs 20", "first,1,true", "first,2,true"]);
  },
  withinMs,
);

test("an embedded node survives an edit under the development server", async () => {
  newApp(embedding);
  await using server = await serve("dev");
  expect(await server.show("api")).toBe("first,1,true");
  folder.write("app/embedded.js", embedded("edited"));
  let visits = 1;
  await until("the edit is served", async () => await server.show("api") === `edited,${++visits},true`);
}, withinMs);

test("pages build with cacheComponents", async () => {
  newApp({
    "next.config.js": "export default { cacheComponents: true };",
    "app/static/page.js": page('"use cache"; return <p>{await price()}</p>;'),
    "app/live/page.js": live,
    "app/live/loading.js": "export default () => null;",
    "app/suspended/page.js": page("return <p>{await price()}</p>;"),
    "app/suspended/loading.js": "export default () => null;",
  });
  expect(await buildAt("30")).toBe("30");
  await using server = await serve("start");
  expect([await server.show("live"), await server.show("suspended")]).toEqual(["30 300", "300"]);
}, withinMs);

function newApp(files: Readonly<Record<string, string>>): void {
  for (const name of ["app", "data", ".next", "next.config.js"]) {
    rmSync(join(folder.path, name), { recursive: true, force: true });
  }
  const common = {
    "app/layout.js": "export default ({ children }) => <html><body>{children}</body></html>;",
    "app/db.js": `import { open } from "@carillon/carillon/browser";
export const { kv } = await open("${node.url}");
export const price = async () => (await kv.get("price")).text();`,
  };
  for (const [name, text] of Object.entries({ ...common, ...files })) {
    mkdirSync(join(folder.path, dirname(name)), { recursive: true });
    folder.write(name, text);
  }
}

/** Returns what the static page shows. */
async function buildAt(price: string): Promise<string> {
  await node.kv.put("price", price);
  await folder.must(...next, "build");
  return paragraphOf(readFileSync(join(folder.path, ".next/server/app/static.html"), "utf8"));
}

async function serve(command: string): Promise<AsyncDisposable & { show(path: string): Promise<string> }> {
  const [port] = await freePorts(1);
  const server = Bun.spawn([...next, command, "-H", "127.0.0.1", "-p", String(port)], {
    cwd: folder.path,
    stdout: "ignore",
    stderr: "inherit",
  });
  return {
    async show(path) {
      const response = await until(
        "Next.js responds",
        () => fetch(`http://127.0.0.1:${port}/${path}`).catch(() => null),
        withinMs / 3,
      );
      return paragraphOf(await response.text());
    },
    async [Symbol.asyncDispose]() {
      server.kill();
      await server.exited;
    },
  };
}

function paragraphOf(html: string): string {
  return /<p>(.*?)<\/p>/.exec(html)?.[1] ?? html;
}
