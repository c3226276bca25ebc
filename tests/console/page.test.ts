/** The document at `/`: what a browser gets, and that it matches its sources. */
import { afterAll, expect, test } from "bun:test";
import { policy, tag } from "../../edge/protocols/http/routes/console_page.ts";
import { open } from "../../mod.ts";
import { bundleConsole } from "../../tools/console.ts";

const node = await open({ http: { host: "127.0.0.1", port: 0 }, token: "secret" });
afterAll(() => node.close());

const asBrowser = { accept: "text/html,application/xhtml+xml,*/*;q=0.8" };

test("the page is not older than its sources; otherwise run: npm run console", async () => {
  const served = await (await fetch(node.url!, { headers: asBrowser })).text();
  const made = await bundleConsole();
  expect([served === made.html, policy]).toEqual([true, made.policy]);
});

test("the page is below 250 kB, and needs no other address", async () => {
  const html = await (await fetch(node.url!, { headers: asBrowser })).text();
  expect(html.length).toBeLessThan(250_000);
  const elements = html.slice(0, html.indexOf("<script")).match(/<(script|link|img)[^>]*/g) ?? [];
  expect(elements.map((element) => /(src|href)="data:/.test(element))).toEqual([true]);
});

test("a browser gets it without a token, once: then it is 304", async () => {
  const first = await fetch(node.url!, { headers: asBrowser });
  expect(first.status).toBe(200);
  expect(first.headers.get("content-type")).toBe("text/html; charset=utf-8");
  expect(first.headers.get("content-security-policy")).toStartWith("default-src 'none'; script-src 'sha256-");
  expect(first.headers.get("etag")).toBe(`"${tag}"`);
  for (const sent of [`"${tag}"`, `W/"${tag}"`]) {
    const again = await fetch(node.url!, { headers: { ...asBrowser, "if-none-match": sent } });
    expect([again.status, await again.text()]).toEqual([304, ""]);
  }
});

test("it is sent compressed, and as it is to those who cannot read that", async () => {
  const sizes = await Promise.all(["gzip", "identity"].map(async (encoding) => {
    const answer = await fetch(node.url!, {
      headers: { ...asBrowser, "accept-encoding": encoding },
      decompress: false,
    });
    return [answer.headers.get("content-encoding"), (await answer.arrayBuffer()).byteLength] as const;
  }));
  expect(sizes.map(([encoding]) => encoding)).toEqual(["gzip", null]);
  expect(sizes[0]![1] * 2).toBeLessThan(sizes[1]![1]);
});

test("HEAD returns the headers of GET, without the page", async () => {
  const head = await fetch(node.url!, { method: "HEAD", headers: asBrowser });
  expect([head.status, head.headers.get("etag"), await head.text()]).toEqual([200, `"${tag}"`, ""]);
});
