/** The first page in a real demo: the buttons work, and the columns show their effects. */
import { afterAll, beforeAll, expect } from "bun:test";
import type { Board } from "../../edge/console/api/demo.ts";
import { until } from "../harness/until.ts";
import { chromium, inChromium } from "../proxy/browser.ts";
import { Browser, eventually } from "./browser.ts";
import { DemoProcess } from "./demo.ts";

let demo: DemoProcess;
let page: Browser;

beforeAll(async () => {
  if (chromium === null) return;
  demo = await DemoProcess.start("--nodes-per-region", "1");
  page = await Browser.open(demo.url, { width: 1280, height: 800 });
}, 120_000);

afterAll(async () => {
  await page?.[Symbol.asyncDispose]();
  await demo?.[Symbol.asyncDispose]();
}, 120_000);

const column = (region: string): string => `.column[data-region=${region}]`;
const compared = async (): Promise<number> =>
  Number(
    /([\d,]+) compared, none differs/.exec(await page.text(".order header p"))?.[1]?.replace(",", "") ?? 0,
  );

/** The keys in a column, the newest first. */
const keysIn = (region: string): Promise<string[]> =>
  page.value(
    `[...document.querySelectorAll(${
      JSON.stringify(`${column(region)} .texts`)
    })].map((one) => one.innerText)`,
  );

inChromium("all columns show the same commands", async () => {
  await page.shows(".order header p", "none differs");
  const before = await compared();
  await eventually(async () => await compared() > before);
  await page.shows(column("sin"), "demo/time");
  await eventually(async () => {
    const [fra, iad, sin] = await Promise.all(["fra", "iad", "sin"].map(keysIn));
    // The newest may still be on its way.
    return fra!.length > 10 && fra!.slice(6).every((key) => iad!.includes(key) && sin!.includes(key));
  });
});

inChromium("a write from a region appears in all of them, and shows its latency", async () => {
  await page.click("Write", column("iad"));
  await page.shows(".writes tbody", /iad\s+[\d.]+ ms\s+[\d.]+ ms \(sin\)\s+[\d.]+ ms/);
  // Now and then, another command of the same 2 ms is shown instead.
  await page.shows(column("fra"), "iad/demo/iad-1", 3_000).catch(() => page.click("Write", column("iad")));
  for (const region of ["fra", "iad", "sin"]) await page.shows(column(region), /iad\/demo\/iad-\d/);
});

inChromium("a region that is cut off falls behind, and catches up after the repair", async () => {
  await page.click("Cut off", column("sin"));
  await page.shows(`${column("sin")} h2`, "cut off");
  await page.shows(`${column("sin")} .missing`, /[1-9]\d* behind/);
  await page.shows(`${column("sin")} .cost`, "blocked");
  await page.shows(".order header p", "Ordering continues without sin");
  await page.click("Write", column("fra"));
  for (const region of ["fra", "iad"]) await page.shows(column(region), /fra\/demo\/fra-\d/);
  expect(await page.text(column("sin"))).not.toMatch(/fra\/demo\/fra-\d/);

  await page.click("Repair");
  await page.shows(column("sin"), /fra\/demo\/fra-\d/);
  await page.shows(".order header p", "none differs");
  expect(await page.text(".missing")).toBe("");
  const before = await compared();
  await eventually(async () => await compared() > before);
}, 120_000);

inChromium("a killed node is started again by the repair", async () => {
  await page.click("Kill node", column("iad"));
  await page.shows(`${column("iad")} h2`, "iad-1 killed");
  await page.press("r");
  await page.shows(`${column("iad")} h2`, "Ashburn");
  await page.shows(".order header p", "none differs");
  expect(page.errors).toEqual([]);
}, 120_000);

const heard = (): Promise<string[][]> =>
  page.value(`[...document.querySelectorAll(".received tbody tr")].map((row) =>
    [...row.cells].map((cell) => cell.textContent.replace(/^\\d+ /, "")))`);

/** Waits for a row of the listeners' table: the groups, and what fra, iad and sin have received. */
const hasRow = (...row: string[]): Promise<unknown> =>
  until(`the row ${row}`, async () => (await heard()).some((one) => one.join("|") === row.join("|")));

async function send(text: string, ...groups: string[]): Promise<void> {
  await page.type(".multicast input[name=text]", text);
  await page.value(`for (const box of document.querySelectorAll(".multicast [name=group]")) {
    if (box.checked !== ${JSON.stringify(groups)}.includes(box.value)) box.click();
  }`);
  await page.press("Enter");
}

const post = (path: string, body?: string): Promise<Response> =>
  fetch(`${demo.url}/v1/demo/${path}`, { method: "POST", body: body ?? null });

inChromium("the demo's own messages go to one region, to two, and to the global group", async () => {
  await eventually(async () => {
    const samples = (await heard()).filter((row) => row.some((cell) => /^[a-z]+ \d+$/.test(cell)));
    const receivers = samples.map((row) => row.slice(1).filter((cell) => /\d$/.test(cell)).length);
    return [1, 2, 3].every((count) => receivers.includes(count));
  });
}, 120_000);

inChromium("a message to two of three groups reaches only their listeners, as text", async () => {
  const text = "<img src=x> & <b>bold</b>";
  await send(text, "fra", "sin");
  await hasRow("fra, sin", text, "–", text);
  await page.shows(".multicast .ordered", `Ordered “${text}” to fra, sin in`);
  expect(await page.value(`document.querySelectorAll(".multicast img, .multicast td b").length`)).toBe(0);
  // Whatever iad receives later, it has not received that one.
  await send("for all", "global");
  await hasRow("global", "for all", "for all", "for all");
  const { messages } = await (await fetch(`${demo.url}/v1/demo/messages`)).json() as Board;
  expect(Object.keys(messages.find((one) => one.text === text)!.received).sort()).toEqual(["fra", "sin"]);
});

inChromium("listeners receive concurrent messages in one order", async () => {
  const targets = ["fra,iad", "iad,fra", "sin,iad", "fra,sin", "global", "sin,fra,iad"];
  await Promise.all(targets.map((groups) => post(`send?groups=${groups}`, `race ${groups}`)));
  await eventually(async () =>
    (await heard()).flat().filter((cell) => cell.startsWith("race ")).length === 14
  );
  // The rows are the same for all, and each listener has numbered its messages as they arrived.
  for (const column of [2, 3, 4]) {
    const numbers = (await page.texts(`.received td:nth-child(${column}) small`)).map(Number);
    expect(numbers).toEqual(numbers.map((_, at) => numbers[0]! - at));
  }
});

inChromium("an empty message and one to no group are explained, and a long one is shortened", async () => {
  await send(" ", "fra");
  await page.shows(".multicast [role=status]", "Cannot send an empty message: type some text");
  await send("lost");
  await page.shows(".multicast [role=status]", "choose at least one");
  await send("🔔".repeat(20_000), "iad");
  await hasRow("iad", "–", `${"🔔".repeat(200)}…`, "–");
  expect([await page.text(".multicast [role=status] .problem"), await page.clipped()]).toEqual(["", []]);
});

inChromium("without a region, the others keep receiving, and a message to it is refused", async () => {
  await page.click("Cut off", column("sin"));
  await page.shows(".received [data-region=sin]", "is down");
  const inFra = async (): Promise<number> => Number(await page.text(".received td:nth-child(2) small"));
  const before = await inFra();
  await until("more of the demo's own messages", async () => await inFra() > before + 1, 60_000);
  await send("too late", "fra", "sin");
  await page.shows(".multicast .refused", "sin is down, so no group receives it");
  await send("survives", "global");
  await hasRow("global", "survives", "survives", "not yet");
  await page.click("Repair");
  await hasRow("global", "survives", "survives", "survives");
  expect((await heard()).flat()).not.toContain("too late");
}, 120_000);

inChromium(
  "transfers continue without a region, and its listener agrees with the others after the repair",
  async () => {
    const shared = async (region: string, other: string): Promise<number> =>
      Number(RegExp(`(\\d+) with ${other}`).exec(await page.text(`[data-region=${region}] .shared`))?.[1]);
    await send("warm", "fra", "sin");
    await hasRow("fra, sin", "warm", "–", "warm");
    // Faster than a visitor, so that fra has not noticed the loss.
    await post("cut?region=sin");
    await post("send?groups=fra,sin", "undecided");
    await page.shows(".multicast .refused", "“undecided” to fra, sin: sin is down, so no group receives it");
    const before = await shared("fra", "iad");
    await until("more transfers", async () => await shared("iad", "fra") > before + 3, 60_000);
    await page.shows("[data-region=iad] .transfers", "ms: ✗");
    expect(await page.text("[data-region=fra] .transfers")).not.toContain("✗");
    await send("meanwhile", "fra", "iad");
    await hasRow("fra, iad", "meanwhile", "meanwhile", "–");

    await page.click("Repair");
    await page.shows("[data-region=sin] .transfers", /ms: \d/);
    await send("afterwards", "fra", "sin");
    await hasRow("fra, sin", "afterwards", "–", "afterwards");
    await eventually(async () => {
      const { listeners: [fra, iad, sin] } = await (await fetch(`${demo.url}/v1/demo/messages`))
        .json() as Board;
      return fra!.shared["sin"] === sin!.shared["fra"] && iad!.shared["sin"] === sin!.shared["iad"];
    });
    expect((await heard()).flat()).not.toContain("undecided");
    expect(page.errors).toEqual([]);
  },
  120_000,
);

inChromium("without two regions, the third's listener waits for the global group", async () => {
  for (const region of ["iad", "sin"]) await post(`cut?region=${region}`);
  await send("alone", "fra");
  await page.shows(".received [data-region=fra]", "waits for global");
  await page.click("Repair");
  await hasRow("fra", "alone", "–", "–");
}, 120_000);

inChromium("no button is cut off at the edge of its column, on a phone neither", async () => {
  for (const width of [1280, 390]) {
    await page.look({ width, height: 800 });
    await eventually(() => page.value<boolean>(`innerWidth === ${width}`));
    await page.rendered();
    const cut = await page.value(`[...document.querySelectorAll(".column button")].filter((button) => {
      const { left, right } = button.getBoundingClientRect();
      const column = button.closest(".column").getBoundingClientRect();
      return left < column.left || right > column.right || button.scrollWidth > button.clientWidth;
    }).map((button) => button.innerText)`);
    expect([width, cut, await page.clipped()]).toEqual([width, [], []]);
  }
});
