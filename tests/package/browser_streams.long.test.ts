/** A browser has six HTTP/1.1 connections to a node, however many watches and mirrors a page starts. */
import { expect } from "bun:test";
import { join } from "node:path";
import { open } from "../../mod.ts";
import { until } from "../harness/until.ts";
import { inChromium, Page } from "../proxy/browser.ts";

const program = (url: string): string => `
  import { open } from "/client.js";
  import { mirror } from "/mirror.js";
  const warnings = [];
  console.warn = (text) => warnings.push(text);
  try {
    const carillon = await open("${url}");
    const maps = Array.from({ length: 8 }, () => new Map());
    const mirrors = maps.map((map, at) => mirror(carillon, { prefix: at + "/" }, map));
    await Promise.all(mirrors.map(({ ready }) => ready));
    const watched = Promise.all(maps.map(async (_, at) => {
      const texts = [];
      for await (const { entry } of carillon.kv.watch({ key: at + "/k" }, { after: mirrors[at].position })) {
        if (entry && texts.push(entry.text()) === 2) return texts.join("");
      }
    }));
    for (const text of "ab") {
      for (const at of maps.keys()) await carillon.kv.put(at + "/k", text);
      await Promise.all(mirrors.map((one) => one.sync({ timeoutMs: 30000 })));
    }
    const result = { mirrored: maps.map((map, at) => map.get(at + "/k").text()).join(), watched: (await watched).join() };
    await Promise.all(mirrors.map((one) => one.close()));

    await carillon.log("log").create();
    await carillon.log("log").append("record");
    await Promise.all(Array.from({ length: 6 }, () => carillon.log("log").tail({ from: 0 })[Symbol.asyncIterator]().next()));
    const blocked = await carillon.kv.get("k", { timeoutMs: 300 }).catch(({ message }) => message);
    globalThis.answer = { ...result, warnings, blocked };
  } catch (error) {
    globalThis.answer = String(error.stack);
  }`;

inChromium(
  "sixteen watches take turns beside a page's calls, and six tails are named as the cause",
  async () => {
    const entrypoints = ["client.ts", "mirror.ts"].map((file) => join(import.meta.dir, "../..", file));
    const { outputs } = await Bun.build({ entrypoints, splitting: true });
    let html = "";
    await using server = Bun.serve({
      hostname: "127.0.0.1",
      port: 0,
      fetch: ({ url }) =>
        new Response(
          outputs.find(({ path }) => url.endsWith(path.slice(1))) ?? new Blob([html], { type: "text/html" }),
        ),
    });
    await using node = await open({ http: { host: "127.0.0.1", port: 0 }, origins: [server.url.origin] });
    html = `<!doctype html><script type="module">${program(node.url!)}</script>`;
    await using page = await Page.open(server.url.href);
    expect(await until("the page has a result", () => page.value<unknown>("globalThis.answer"), 90_000))
      .toEqual({
        mirrored: "b,b,b,b,b,b,b,b",
        watched: "ab,ab,ab,ab,ab,ab,ab,ab",
        warnings: [
          expect.stringMatching(/only 6 HTTP\/1.1 connections .* take turns.* use https:/),
          expect.stringMatching(/only 6 HTTP\/1.1 connections .* other calls wait/),
        ],
        blocked: expect.stringContaining("a browser has only six connections"),
      });
  },
  120_000,
);
