/** What a browser lets pages of other origins load from a node without a token. */
import { expect } from "bun:test";
import { open } from "../../../../mod.ts";
import { chromium, Page } from "../../../proxy/browser.ts";
import { needs } from "../../../harness/prerequisite.ts";
import { until } from "../../../harness/until.ts";

/** Loads the same script in both ways, and reports which of them ran. */
const html = (urls: readonly string[]): string => {
  const scripts = urls.flatMap((url) =>
    ["", "crossorigin"].map((attribute) =>
      `<script ${attribute} src="${url}/v1/kv/config.js" onload="seen.push(secret ?? 'nothing'); secret = null"
        onerror="seen.push('refused')"></script>`
    )
  );
  return `<!doctype html><script>var seen = [], secret = null;</script>${scripts.join("")}`;
};

needs("Chromium", chromium !== null)(
  "a script that is a value runs only in pages that may read it",
  async () => {
    let urls: string[] = [];
    using site = Bun.serve({
      port: 0,
      hostname: "127.0.0.1",
      fetch: () => new Response(html(urls), { headers: { "content-type": "text/html" } }),
    });
    const http = { host: "127.0.0.1", port: 0 };
    await using closed = await open({ http });
    await using listing = await open({ http, origins: [site.url.origin] });
    for (const { kv } of [closed, listing]) {
      await kv.put("config.js", {
        bytes: new TextEncoder().encode("secret = 'known'"),
        type: "text/javascript",
      });
    }
    urls = [closed, listing].map(({ url }) => url!);
    await using page = await Page.open(site.url.href);
    const seen = await until("the page has tried every value", async () => {
      const seen = await page.value<string[]>("globalThis.seen ?? []");
      return seen.length === 4 && seen;
    });
    expect(seen).toEqual(["refused", "refused", "refused", "known"]);
  },
  30_000,
);
