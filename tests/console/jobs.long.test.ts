/** The jobs of a log in the page, in a real browser against a real node. */
import { afterAll, beforeAll, expect } from "bun:test";
import type { LogRight } from "../../edge/access/needs.ts";
import type { CarillonHandle } from "../../edge/library/handle.ts";
import { type LocalCarillon, open } from "../../mod.ts";
import type { JobInfo, Queue } from "../../services/api.ts";
import { startServer } from "../harness/server.ts";
import { chromium, inChromium } from "../proxy/browser.ts";
import { Browser, eventually } from "./browser.ts";

const http = { host: "127.0.0.1", port: 0 };
const dayMs = 86_400_000;
let node: CarillonHandle & LocalCarillon;
let page: Browser;

beforeAll(async () => {
  node = await open({ http });
  if (chromium !== null) page = await Browser.open(node.url!);
}, 120_000);

afterAll(async () => {
  await page?.[Symbol.asyncDispose]();
  await node.close();
}, 120_000);

async function queue(name: string, consumers = ["mailer"], at = node): Promise<Queue> {
  await at.log(name).create({ consumers });
  return at.log(name);
}

/** Appends a job, and lets `mailer` dead-letter it. */
async function appendDead(log: Queue, id: string, reason: string, value = `for ${id}`): Promise<JobInfo> {
  await log.append(value, { id });
  const { jobs: [job] } = await log.consumer("mailer").take({ limit: 1 });
  await log.consumer("mailer").settle({ fail: [job!.id], reason });
  return (await log.jobs({ id, consumer: "mailer" })).jobs[0]!;
}

const column = (label: string, browser = page): Promise<string[]> =>
  browser.texts(`td[data-label="${label}"]`);
const rowOf = ({ key }: JobInfo): string => `tr:has(a[href$="find=${key}"])`;
const hasFocus = (selector: string): Promise<boolean> =>
  eventually(() => page.value<boolean>(`document.activeElement.matches(${JSON.stringify(selector)})`));

async function listsIds(...ids: string[]): Promise<void> {
  await eventually(async () => Bun.deepEquals(await column("id or schedule"), ids));
}

async function find(text: string): Promise<void> {
  await page.type(".jobs input", text);
  await page.press("Enter");
}

/** Moves a list's selection with the keyboard. */
async function choose(label: string, value: string): Promise<void> {
  const list = `document.querySelector('select[aria-label="${label}"]')`;
  await eventually(() =>
    page.value<boolean>(`[...${list}.options].some(({ value }) => value === "${value}")`)
  );
  await page.value(`${list}.focus()`);
  while (await page.value(`${list}.value`) !== value) {
    const before = await page.value("location.hash");
    await page.press("ArrowDown");
    await eventually(async () => await page.value("location.hash") !== before);
    await page.rendered();
  }
}

inChromium("a reminder that retention has passed is found by its id, and run now", async () => {
  const log = node.log("reminders");
  await log.create({ consumers: ["mailer"] });
  const dueAt = Date.now() + 14.5 * dayMs;
  for (let at = 0; at < 54; at++) await log.append(`remind customer ${at}`, { id: `customer-${at}`, dueAt });
  await log.consumer("mailer").take();
  await log.retain({ ageMs: 1_000 });
  await eventually(async () => (await log.info()).first === 54);

  await page.show("#/logs?log=reminders");
  await page.shows(".tail .empty", "54 jobs are waiting");
  expect(await page.text(".tail")).not.toContain("no records");
  await page.click("54 jobs are waiting");
  const ids = Array.from({ length: 54 }, (_, at) => `customer-${at}`);
  await listsIds(...ids.slice(0, 50));
  await page.click("Next");
  await listsIds(...ids.slice(50));
  await page.click("Previous");
  await listsIds(...ids.slice(0, 50));

  await page.press("/");
  await page.write("customer-52");
  await page.press("Enter");
  await listsIds("customer-52");
  const [job] = (await log.jobs({ id: "customer-52" })).jobs;
  await page.shows(".facts tbody", /mailer\s+delayed\s+due in 14 d\s+.*\d{4}.*\s+0\s+remind customer 52/);
  expect(await page.text(".facts tbody th")).toBe(job!.key);
  const shownAt = await page.value<string>("document.querySelector('.facts time').dateTime");
  expect(Date.parse(shownAt)).toBe(dueAt);
  expect(await page.value<string>("location.hash")).toBe("#/logs?log=reminders&show=jobs&find=customer-52");

  await page.click("Run now");
  await page.shows(".outcome", "Job “customer-52” of mailer: It is due now.");
  await page.shows(".facts tbody", /waiting\s+due .* ago/);
  expect((await log.consumer("mailer").take({ limit: 100 })).jobs.map(({ key }) => key)).toEqual([job!.key]);
});

inChromium("one dead letter of several is replayed, and a worker gets only that job", async () => {
  const log = await queue("mails");
  const dead: JobInfo[] = [];
  for (const id of ["ada", "bob", "eve"]) dead.push(await appendDead(log, id, `no mailbox of ${id}`));
  await log.append("later", { id: "later", delayMs: dayMs });
  await page.show("#/activity?show=queues&filter=mails");
  await page.click("View jobs");
  await listsIds("later", "ada", "bob", "eve");
  await choose("State", "dead");
  await listsIds("ada", "bob", "eve");
  await page.shows(rowOf(dead[1]!), /dead\s+failed .* ago[^]*\s1\s+no mailbox of bob\s+for bob/);

  await page.click("Replay", rowOf(dead[1]!));
  await page.shows(".outcome", "Job “bob” of mailer: Replayed.");
  await listsIds("ada", "eve");
  const keys: string[] = [];
  await log.work("mailer", ({ key }) => keys.push(key), { limit: 1 }).stopped;
  expect([keys, (await log.consumer("mailer").take()).jobs]).toEqual([[dead[1]!.key], []]);
});

inChromium("cancelling and discarding ask first, and need only the keyboard", async () => {
  const log = await queue("orders", ["audit", "mailer"]);
  const dead = await appendDead(log, "seven", "refused");
  await page.show("#/logs?log=orders");
  await page.click("View jobs");
  await listsIds("seven", "seven");
  expect(await page.texts(".facts button")).toEqual(["Cancel", "Replay", "Discard"]);
  await page.rendered();
  for (const key of ["ArrowDown", "Tab", "Enter"]) await page.press(key);
  await page.shows(".confirm", "Cancel job “seven” of audit? This cannot be undone.");
  await page.press("Escape");
  await hasFocus(".facts button");
  expect((await log.jobs()).jobs).toHaveLength(2);
  await page.press("Enter");
  await hasFocus(".confirm button");
  for (const key of ["Tab", "Enter"]) await page.press(key);
  await page.shows(".outcome", "of audit: Cancelled.");
  await hasFocus(".outcome");
  expect((await log.jobs()).jobs.map(({ key }) => key)).toEqual([dead.key]);

  await choose("Consumer", "audit");
  await page.shows(".empty", "No job matches these filters");
  await choose("Consumer", "mailer");
  await page.click("Discard");
  await page.click("Yes, discard");
  await page.shows(".outcome", "Its dead letter was discarded.");
  expect((await log.jobs()).jobs).toEqual([]);
});

inChromium("a job whose state has changed meanwhile is reported, and left alone", async () => {
  const log = await queue("races");
  await log.append("first", { id: "taken" });
  await page.show("#/logs?log=races&show=jobs");
  await listsIds("taken");
  await page.click("Cancel");
  const { jobs: [job] } = await log.consumer("mailer").take({ leaseMs: dayMs });
  await page.click("Yes, cancel");
  await page.shows(".outcome.problem", "Not changed, because it is now running.");
  await page.shows(".facts tbody", /running\s+started/);
  expect(await page.texts(".facts button")).toEqual([]);

  await log.consumer("mailer").settle({ retry: [job!.id], afterMs: dayMs });
  await page.shows(".facts tbody", /backing off\s+due in/);
  expect(await page.texts(".facts button")).toEqual(["Run now", "Cancel"]);
  await page.click("Cancel");
  await log.cancel("taken");
  await page.click("Yes, cancel");
  await page.shows(".outcome.problem", "Not changed, because it is now finished, cancelled or discarded.");
});

inChromium("the search finds a key, and an id that looks like one", async () => {
  const log = await queue("lookalikes");
  await log.append("has the key", { id: "plain" });
  const { key } = (await log.jobs()).jobs[0]!;
  await log.append("has the id", { id: key });
  await page.show("#/logs?log=lookalikes&show=jobs");
  await page.shows("h1", "lookalikes");
  await find(` ${key} `);
  await listsIds("plain");
  expect(await page.text(".curl code")).toContain(`jobs?key=${key}`);
  await find(key);
  await listsIds("plain", key);
  await log.cancel("plain");
  await listsIds(key);
  await find("nobody");
  await page.shows(".empty", "No job has the key or id “nobody”");
  await find("x".repeat(201));
  await page.shows(".problem", "1 to 200 bytes");
  await page.show("#/logs?log=missing&show=jobs");
  await page.shows(".problem", '"missing"');
});

inChromium("a scheduled job shows its schedule", async () => {
  const log = await queue("reports");
  await log.schedule("refresh", { everyMs: 1_000 }, new Uint8Array([0xff, 0]));
  await page.show("#/logs?log=reports&show=jobs");
  await page.shows(".facts tbody tr", /schedule refresh[^]*2 bytes/);
  await log.unschedule("refresh");
});

inChromium("ids, errors and values stay text, and fit a narrow screen", async () => {
  const markup = `<img src=x onerror="ran=1"><script>ran=1</script>&a=b#%2F+`;
  const log = await queue("shop/text");
  await appendDead(log, markup, `${markup}\n    at handler`, markup + "x".repeat(100_000));
  await page.show("#/logs?log=shop%2Ftext&show=jobs");
  await page.shows("h1", "shop/text");
  await find(markup);
  await page.shows(".curl", "id=");
  await listsIds(markup);
  await page.value("document.querySelectorAll('summary').forEach((one) => one.click())");
  expect((await column("last error"))[0]).toContain(`${markup}\n    at handler`);
  expect((await column("value"))[0]).toMatch(/<script>ran=1<\/script>[^]*96,0\d\d more characters/);
  await page.click("Discard");
  await page.shows(".confirm", markup);
  for (const width of [360, 768, 1280]) {
    await page.look({ width, height: 800, dark: width === 360 });
    expect([width, await page.clipped()]).toEqual([width, []]);
  }
  await page.click("Yes, discard");
  await page.shows(".outcome", markup);
  await page.shows(".empty", markup);
  const elements = await page.value("document.querySelectorAll('main img, main script').length");
  expect([elements, await page.value("globalThis.ran"), page.errors]).toEqual([0, undefined, []]);
});

inChromium("a token lists jobs with `read`, and changes them with `consume`", async () => {
  await using guarded = await open({ http, token: "root" });
  await appendDead(await queue("mails", ["mailer"], guarded), "ada", "refused");
  await using browser = await Browser.open(`${guarded.url}/#/logs?log=mails&show=jobs`);
  const signIn = async (right: LogRight): Promise<void> => {
    const grants = [{ kind: "logs", name: "mails", rights: [right] }] as const;
    await browser.type(".token input", (await guarded.admin.createToken(right, { grants })).token!);
    await browser.click("Continue");
  };
  await signIn("read");
  await browser.shows(".facts", "for ada");
  await browser.shows("footer", "may not change jobs");
  expect(await browser.texts(".facts button")).toEqual([]);
  await guarded.admin.revokeCredential("read");

  await signIn("consume");
  await browser.click("Replay");
  await browser.shows(".outcome", "Replayed.");
  await browser.show("#/logs?log=other&show=jobs");
  await browser.shows(".empty", "may not read this log");
  expect(await guarded.admin.metrics()).not.toContain('code="403"');
});

/** Serves the page of this release, and passes its requests to `api`, as a proxy in front of several nodes does. */
function behindProxy(
  api: (request: Request, path: string) => Promise<Response>,
): ReturnType<typeof startServer> {
  return startServer(async (request) => {
    const { pathname, search } = new URL(request.url);
    if (pathname !== "/") return await api(request, pathname + search);
    const html = await (await fetch(node.url!, { headers: { accept: "text/html" } })).text();
    return new Response(html, { headers: { "content-type": "text/html" } });
  });
}

async function forward(url: string, method: string): Promise<Response> {
  const response = await fetch(url, { method });
  return new Response(await response.text(), { status: response.status });
}

inChromium("an empty page leads to the next, and a lost response leaves the outcome open", async () => {
  await (await queue("sparse")).append("far", { id: "far", delayMs: dayMs });
  await using proxy = await behindProxy(async ({ method }, path) => {
    if (path.includes("/jobs?") && !path.includes("cursor")) {
      return Response.json({ jobs: [], cursor: "next" });
    }
    const response = await forward(node.url + path.replace("&cursor=next", ""), method);
    return method === "GET" ? response : new Response("Bad Gateway", { status: 502 });
  });
  await using browser = await Browser.open(`${proxy.url}/#/logs?log=sparse&show=jobs&cursor=next`);
  await browser.click("First page");
  await browser.shows(".empty", "more may follow");
  await browser.click("Next");
  await browser.click("Run now");
  await browser.shows(".outcome.problem", "status 502. The change may have been applied");
  await browser.shows(".facts tbody", "waiting");
});

inChromium("a click before the first frame changes the view", async () => {
  await (await queue("early")).append("first", { id: "first", delayMs: dayMs });
  await using browser = await Browser.open("about:blank");
  await browser.send("Page.addScriptToEvaluateOnNewDocument", {
    source: `new MutationObserver((_, observer) => {
      const link = document.querySelector(".jobs h1 a");
      if (link === null) return;
      observer.disconnect();
      link.click();
    }).observe(document, { childList: true, subtree: true });
    // Preact runs passive effects after a frame or a timeout, and both are late on a busy machine.
    const start = setTimeout;
    globalThis.requestAnimationFrame = (run) => start(run, 500);
    globalThis.setTimeout = (run, ms = 0) => start(run, Math.max(ms, 500));`,
  });
  await browser.send("Page.navigate", { url: `${node.url}/#/logs?log=early&show=jobs` });
  await eventually(() => browser.value<boolean>(`location.hash === "#/logs?log=early"`));
  await eventually(async () => await browser.text(".jobs") === "");
  await browser.shows("main", "first");
});
