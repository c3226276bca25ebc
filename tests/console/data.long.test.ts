/** Keys and logs in the page, in a real browser against a real node. */
import { afterAll, beforeAll, expect } from "bun:test";
import { type LocalCarillon, open } from "../../mod.ts";
import { elapse } from "../harness/until.ts";
import { chromium, inChromium } from "../proxy/browser.ts";
import { Browser, eventually } from "./browser.ts";

const view = { width: 1280, height: 800 };
let node: LocalCarillon;
let page: Browser;

beforeAll(async () => {
  node = await open({
    http: { host: "127.0.0.1", port: 0 },
    topology: { nodes: [{ name: "n1", region: "<i>here</i>" }] },
  });
  if (chromium !== null) page = await Browser.open(node.url!, view);
}, 120_000);

afterAll(async () => {
  await page?.[Symbol.asyncDispose]();
  await node.close();
}, 120_000);

const show = (hash: string): Promise<unknown> => page.value(`location.hash = ${JSON.stringify(hash)}`);

inChromium("what users have written is shown as text, and never run", async () => {
  const attack = `<img src=x onerror="window.ran=1"><script>window.ran=1</script>`;
  await node.kv.put(attack, { bytes: new TextEncoder().encode(attack), type: `text/html;x="${attack}"` });
  await node.log("attack").create();
  await node.log("attack").append({ bytes: new TextEncoder().encode(attack), type: attack });

  await page.shows(".column h2", "<i>here</i>");
  await page.shows(".column", attack.slice(0, 20));
  await show(`#/keys?key=${encodeURIComponent(attack)}`);
  await page.shows(".rows", attack.slice(0, 40));
  expect(await eventually(() => page.value<string | undefined>("document.querySelector('textarea')?.value")))
    .toBe(
      attack,
    );
  expect(await page.value<string>("document.querySelectorAll('.entry input')[1].value")).toContain(attack);
  await show("#/logs?log=attack");
  await page.shows(".tail", attack);
  await show(`#/keys?prefix=${encodeURIComponent(`${attack}x`)}`);
  await page.shows(".list .empty", attack);

  expect(
    await page.value<number>(
      "document.querySelectorAll('body img, body script:not([type]), body i i').length",
    ),
  )
    .toBe(0);
  expect([await page.value("window.ran ?? null"), page.errors]).toEqual([null, []]);
});

inChromium("a log with a retention limit shows that limit", async () => {
  await node.log("clicks").create({ retention: { ageMs: 604_800_000, records: 9 } });
  await node.log("clicks").append("one");
  await show("#/logs?log=clicks");
  await page.shows(".tail", "Retention: 7d, 9 records; oldest record: ");
});

inChromium("a log that is a work queue shows the progress of its consumers", async () => {
  await node.log("jobs").create();
  await node.log("jobs").appendAll(["one", "two", "three"]);
  const mailer = node.log("jobs").consumer("mailer");
  const { jobs } = await mailer.take({ limit: 2 });
  await mailer.settle({ done: [jobs[0]!.id] });
  await show("#/logs?log=jobs");
  await page.shows(".tail", "mailer");
  const cells =
    "Array.from(document.querySelectorAll('.tail tr'), (row) => row.innerText.split(/\\s+/).join(' '))";
  expect(await page.value(cells)).toEqual([
    "consumer waiting delayed leased done retried failed oldest due dead letters",
    expect.stringMatching(/^mailer 1 0 1 1 0 0 [\d.]+ m?s 0$/),
  ]);
});

inChromium("a log is created with the limits in the form, and a wrong one is explained", async () => {
  const type = (field: number, text: string): Promise<unknown> =>
    page.value(`{
      const input = document.querySelectorAll(".entry input")[${field}];
      input.value = ${JSON.stringify(text)};
      input.dispatchEvent(new Event("input", { bubbles: true }));
    }`);
  await show("#/logs?new=");
  await page.shows(".entry", "records");
  for (const [field, text] of ["limited", "soon", " 5MB", "100"].entries()) await type(field, text);
  await page.value("document.querySelector('.entry .main').click()");
  await page.shows(".entry", 'Cannot use max-age "soon"');
  await type(1, "2d");
  await page.value("document.querySelector('.entry .main').click()");
  await page.shows(".tail", "Retention: 2d, 5MB, 100 records");
});

inChromium("the list follows what others write", async () => {
  await show("#/keys?prefix=live/");
  await page.shows(".list", "No key begins with");
  await node.kv.put("live/a", "one");
  await page.shows(".rows", "one");
  await node.kv.put("live/a", "two");
  await page.shows(".rows", "two");
  await node.kv.delete("live/a");
  await page.shows(".list", "No key begins with");
});

inChromium("keys that URLs would change or cannot hold are read and written like others", async () => {
  const keys = ["odd/../up", "odd/a b?c#d%e", "odd/\\", "odd//two", "odd/ü"];
  for (const key of keys) await node.kv.put(key, "old");
  await node.kv.put(new Uint8Array([0x6f, 0x64, 0x64, 0xff]), "old");
  await show("#/keys?prefix=odd");
  await page.shows(".rows", "ü");
  const links = await page.value<string[]>("[...document.querySelectorAll('.rows a')].map((a) => a.hash)");
  expect(links).toHaveLength(6);
  for (const [index, link] of links.entries()) {
    await show(link);
    await eventually(() => page.value<boolean>("document.querySelector('textarea')?.value === 'old'"));
    await page.type("textarea", `new ${index}`);
    await page.click("Save");
    await eventually(() =>
      page.value<boolean>(
        "[...document.querySelectorAll('button')].find((b) => b.innerText === 'Save').disabled",
      )
    );
  }
  const { entries } = await node.kv.scan({ prefix: "odd" });
  expect(entries.map((entry) => entry.text())).toEqual(links.map((_, index) => `new ${index}`));
}, 120_000);

inChromium("with the keyboard alone: a new key, and a new log with a record", async () => {
  const focused = (selector: string): Promise<boolean> =>
    eventually(() => page.value<boolean>(`document.activeElement.matches(${JSON.stringify(selector)})`));
  await show("#/");
  await page.shows("nav [aria-current]", "World");
  await page.press("2");
  await page.shows(".rows", "odd/ü");
  await page.press("n");
  await focused(".entry input");
  await page.write("typed/key");
  await page.press("Tab");
  await page.press("Tab");
  await page.write("typed value");
  await page.press("Ctrl+Enter");
  await eventually(async () => (await node.kv.get("typed/key"))?.text() === "typed value");
  // The editor stays open for further changes.
  await page.shows(".entry .version", (await node.kv.get("typed/key"))!.version);
  await page.write(" 2");
  await page.press("Ctrl+Enter");
  await eventually(async () => (await node.kv.get("typed/key"))?.text() === "typed value 2");
  await page.shows(".entry .version", (await node.kv.get("typed/key"))!.version);

  await page.press("Escape");
  await eventually(async () => await page.text(".entry") === "");
  await page.press("3");
  await page.shows(".rows", "attack");
  await page.press("n");
  await focused(".entry input");
  await page.write("typed-log");
  await page.press("Enter");
  await page.shows(".tail", "no records yet");
  await focused(".tail input");
  await page.write("typed record");
  await page.press("Enter");
  await page.shows(".tail ol", "typed record");
});

inChromium("of large records, the page shows the beginning", async () => {
  await node.log("large").create();
  for (let record = 0; record < 5; record++) await node.log("large").append("x".repeat(1_000_000));
  await show("#/logs?log=large");
  await page.shows(".tail li:last-child", "998,000 more characters");
  expect((await page.text(".tail ol")).length).toBeLessThan(11_000);
});

inChromium("a browser without iterators for streams, such as Safari, follows as well", async () => {
  await using other = await Browser.open("about:blank", view);
  const source =
    "delete ReadableStream.prototype[Symbol.asyncIterator]; delete ReadableStream.prototype.values";
  await other.send("Page.addScriptToEvaluateOnNewDocument", { source });
  await other.send("Page.navigate", { url: `${node.url}/#/keys?prefix=safari/` });
  await other.shows(".list", "No key begins with");
  await node.kv.put("safari/a", "one");
  await other.shows(".rows", "one");
}, 120_000);

inChromium("the command below the page does the same", async () => {
  await node.kv.put("it's/here", "found");
  await show(`#/keys?key=${encodeURIComponent("it's/here")}`);
  const command = await page.shows(".curl code", "here");
  const shell = Bun.spawn(["sh", "-c", command.replace("curl", "curl -s")]);
  expect(await new Response(shell.stdout).text()).toBe("found");
});

inChromium("where the clipboard is closed to the page, the command is selected", async () => {
  await page.value(`Object.defineProperty(navigator, "clipboard", { value: undefined, configurable: true })`);
  await page.click("Copy", "main > .curl");
  await eventually(async () =>
    await page.value("getSelection().toString()") === await page.text("main > .curl code")
  );
  await page.value("delete navigator.clipboard");
});

inChromium("the page asks for a token, and keeps it in its tab", async () => {
  await using closed = await open({ http: { host: "127.0.0.1", port: 0 }, token: "right" });
  await using other = await Browser.open(closed.url!, view);
  await other.shows("h1", "requires an access token");
  await other.type("input", "wrong");
  await other.click("Continue");
  await other.shows(".token p", "rejected that token");
  await other.type("input", "right");
  await other.click("Continue");
  await other.shows(".state", "healthy");
  await other.send("Page.reload");
  await other.shows(".state", "healthy");
  expect(await other.value("[localStorage.length, document.cookie]")).toEqual([0, ""]);
  expect(await other.text(".curl code")).toEndWith('-H "Authorization: Bearer $CARILLON_TOKEN"');
}, 120_000);

inChromium("a hidden page sends no requests", async () => {
  const served = async (): Promise<number> => {
    const metrics = await (await fetch(`${node.url}/metrics`)).text();
    const counts = metrics.matchAll(/^carillon_http_request_duration_seconds_count\{.*\} (\d+)$/gm);
    return [...counts].reduce((sum, [, count]) => sum + Number(count), 0);
  };
  const streams = async (): Promise<string> =>
    /^carillon_admission_streams (\d+)/m.exec(await (await fetch(`${node.url}/metrics`)).text())![1]!;
  const hide = (hidden: boolean): Promise<unknown> =>
    page.value(`Object.defineProperty(document, "hidden", { value: ${hidden}, configurable: true });
      document.dispatchEvent(new Event("visibilitychange"))`);
  for (const hash of ["#/", "#/keys", "#/logs?log=attack", "#/health"]) {
    await show(hash);
    await page.rendered();
    await page.shows("main > .curl", "curl");
    await page.rendered();
    await hide(true);
    await eventually(async () => await streams() === "0");
    const before = await served();
    await elapse(2_500, "longer than the page's status polling interval");
    // The two requests for metrics themselves.
    expect([hash, await served() - before]).toEqual([hash, 1]);
    await hide(false);
    await eventually(async () => await served() > before + 4);
  }
}, 120_000);

inChromium("on a phone, long keys are shown whole, and the hottest are listed with their load", async () => {
  await using own = await open({ http: { host: "127.0.0.1", port: 0 } });
  await using writer = await open(own.url!);
  const key = "fra/tenant/acme-corporation/orders/2026-12-29/with-a-distinctive-end";
  for (let count = 0; count < 3; count++) await writer.kv.insert(key, "tea", { ttlMs: 600_000 });
  await using phone = await Browser.open(own.url!, { width: 390, height: 700 });
  await phone.show("#/keys");
  await phone.shows(".rows", key);
  const isCut = "[...document.querySelectorAll('.rows a')].some((one) => one.scrollWidth > one.clientWidth)";
  expect([await phone.value<boolean>(isCut), await phone.clipped()]).toEqual([false, []]);
  await phone.show("#/cluster?show=load");
  await phone.shows(
    ".load",
    new RegExp(`${key}\\s+main\\s+0\\s+3\\s+2\\s[^]*all keys\\s+main\\s+1\\s+\\d+ B`),
  );
  expect([await phone.clipped(), phone.errors]).toEqual([[], []]);
}, 60_000);
