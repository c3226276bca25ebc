/** The page /docs in a browser: it shows every route, under its strict policy, and works with the keyboard. */
import { expect } from "bun:test";
import { operations } from "../../edge/protocols/http/routes.ts";
import { open } from "../../mod.ts";
import { until } from "../harness/until.ts";
import { inChromium, Page } from "./browser.ts";

inChromium("the page shows every route with a command for this node", async () => {
  await using node = await open({ http: { host: "127.0.0.1", port: 0 }, token: "open sesame" });
  const host = new URL(node.url!).host;
  await using page = await Page.open(`${node.url}/docs#getEntry`);
  const count = (selector: string): Promise<number> =>
    page.value<number>(`document.querySelectorAll(${JSON.stringify(selector)}).length`);
  await until("the routes are shown", async () => await count("details") > 0);
  expect(await count("details")).toBe(Object.keys(operations).length);
  expect(await page.value<boolean>("getEntry.open")).toBe(true);
  const command = (id: string): Promise<string> =>
    page.value<string>(`${id}.querySelector("pre").textContent`);
  expect(await command("getEntry")).toBe(
    `curl -H "Authorization: Bearer $CARILLON_TOKEN" ${host}/v1/kv/user/ada`,
  );
  expect(await command("isLive")).toBe(`curl ${host}/livez`);

  const press = (key: string): Promise<unknown> =>
    page.value(
      `document.activeElement.dispatchEvent(new KeyboardEvent("keydown", { key: "${key}", bubbles: true })), 0`,
    );
  await press("/");
  await page.value(
    `document.activeElement.value = "records several atomically"; document.activeElement.oninput(); 0`,
  );
  expect(await count("details:not([hidden])")).toBe(1);
  await press("ArrowDown");
  expect(await page.value<string>("document.activeElement.parentElement.id")).toBe("appendToLogs");

  // The content security policy blocks any other script.
  await page.value(
    `document.body.append(Object.assign(document.createElement("script"), { textContent: "var ran = 1" })); 0`,
  );
  expect(await page.value<string>("typeof ran")).toBe("undefined");
});
