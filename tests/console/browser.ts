/** Drives the console in a browser: clicks, types, reads the page and takes screenshots. */
import { until } from "../harness/until.ts";
import { Page } from "../proxy/browser.ts";

/** Like `until`, with the source of the condition as its description. */
export function eventually<T>(condition: Parameters<typeof until<T>>[1]): Promise<T> {
  return until(() => String(condition), condition);
}

export interface View {
  readonly width: number;
  readonly height: number;
  readonly dark?: boolean;
}

const desktop: View = { width: 1280, height: 800 };

/** Windows' codes of keys that do something. Those that only write a character need none. */
const codes: Readonly<Record<string, number>> = { Tab: 9, Enter: 13, Escape: 27, ArrowUp: 38, ArrowDown: 40 };
const control = 2;

export class Browser extends Page {
  /** What the page has complained about: errors, refused content, failed scripts. */
  readonly errors: string[] = [];

  static override async open(url: string, view: View = desktop): Promise<Browser> {
    const browser = new Browser(await Page.start());
    for (const domain of ["Runtime", "Log", "Page", "Performance"]) await browser.send(`${domain}.enable`);
    await browser.look(view);
    await browser.send("Page.navigate", { url });
    return browser;
  }

  async look({ width, height, dark = false }: View): Promise<void> {
    await this.send("Emulation.setDeviceMetricsOverride", {
      width,
      height,
      deviceScaleFactor: 1,
      mobile: width < 600,
    });
    const features = [{ name: "prefers-color-scheme", value: dark ? "dark" : "light" }];
    await this.send("Emulation.setEmulatedMedia", { features });
  }

  /** The text that a part of the page shows; "" if there is no such part. */
  async text(selector: string): Promise<string> {
    return await this.value(`document.querySelector(${JSON.stringify(selector)})?.innerText ?? ""`);
  }

  async texts(selector: string): Promise<string[]> {
    return await this.value(
      `[...document.querySelectorAll(${JSON.stringify(selector)})].map((one) => one.innerText)`,
    );
  }

  /** Opens the view with this URL fragment. */
  async show(hash: string): Promise<void> {
    await this.value(`location.hash = ${JSON.stringify(hash)}`);
  }

  /** The parts of the page that have to be scrolled sideways. */
  async clipped(): Promise<string[]> {
    await this.rendered();
    return await this.value(
      `[...document.querySelectorAll("html, .top, main, main > section, .tables, .scrolls")]
      .filter((one) => one.scrollWidth > one.clientWidth).map((one) => one.className || one.tagName)`,
    );
  }

  /** Waits until a part of the page shows this text. */
  async shows(selector: string, text: string | RegExp, withinMs?: number): Promise<string> {
    let last = "";
    return await until(() => `${text} in ${selector}, which shows ${JSON.stringify(last)}`, async () => {
      last = await this.text(selector);
      return (typeof text === "string" ? last.includes(text) : text.test(last)) && last;
    }, withinMs);
  }

  /** Waits until earlier input has been rendered, and the effects that follow a frame have run. */
  async rendered(): Promise<void> {
    await this.value(`{
      globalThis.framesLeft = 4;
      const count = () => --framesLeft > 0 && requestAnimationFrame(count);
      requestAnimationFrame(count);
    }`);
    await until("the next frames", () => this.value<boolean>("framesLeft === 0"));
  }

  /** Waits until a field has this text. */
  async holds(selector: string, text: string): Promise<void> {
    const field = `document.querySelector(${JSON.stringify(selector)})`;
    await until(
      `${text} in the field ${selector}`,
      () => this.value<boolean>(`${field}?.value === ${JSON.stringify(text)}`),
    );
  }

  /** Clicks the first button or link with this text. */
  async click(text: string, within = "body"): Promise<void> {
    await until(`"${text}" to click in ${within}`, () =>
      this.value<boolean>(`(() => {
        const all = document.querySelector(${JSON.stringify(within)})?.querySelectorAll("button, a") ?? [];
        const found = [...all].find((one) => one.innerText.trim() === ${
        JSON.stringify(text)
      } && !one.disabled);
        found?.click();
        return found !== undefined;
      })()`));
  }

  /** Puts text into a field, as typing does. */
  async type(selector: string, text: string): Promise<void> {
    await until(`the field ${selector}`, () =>
      this.value<boolean>(`(() => {
        const field = document.querySelector(${JSON.stringify(selector)});
        field?.select();
        return field !== null;
      })()`));
    await this.send("Input.insertText", { text });
  }

  /** Presses a key: a character, a name such as `Escape`, or one of them behind `Ctrl+`. */
  async press(keys: string): Promise<void> {
    const key = keys.replace(/^Ctrl\+/, "");
    const text = key === "Enter" ? "\r" : key.length === 1 ? key : undefined;
    const event = { key, modifiers: key === keys ? 0 : control, windowsVirtualKeyCode: codes[key] ?? 0 };
    const down = text === undefined ? { type: "rawKeyDown" } : { type: "keyDown", text };
    await this.send("Input.dispatchKeyEvent", { ...event, ...down });
    await this.send("Input.dispatchKeyEvent", { ...event, type: "keyUp" });
  }

  /** Presses the keys of a text, wherever the focus is. */
  async write(text: string): Promise<void> {
    for (const character of text) await this.press(character);
  }

  /** What is to be seen, as WebP. */
  async screenshot(): Promise<Uint8Array> {
    const { data } = await this.send<{ data: string }>("Page.captureScreenshot", {
      format: "webp",
      quality: 80,
    });
    return Buffer.from(data, "base64");
  }

  /** Seconds of CPU time that the page's process has used. */
  async cpuSeconds(): Promise<number> {
    const { metrics } = await this.send<{ metrics: { name: string; value: number }[] }>(
      "Performance.getMetrics",
    );
    return metrics.find(({ name }) => name === "ProcessTime")!.value;
  }

  protected override told(method: string, params: Readonly<Record<string, unknown>>): void {
    const { exceptionDetails, entry } = params as PageError;
    if (method === "Runtime.exceptionThrown") {
      this.errors.push(exceptionDetails!.exception?.description ?? exceptionDetails!.text);
    }
    // The browser logs every refused request as an error, although it is an ordinary response.
    if (method === "Log.entryAdded" && entry!.level === "error" && entry!.source !== "network") {
      this.errors.push(entry!.text);
    }
  }
}

interface PageError {
  readonly exceptionDetails?: {
    readonly text: string;
    readonly exception?: { readonly description?: string };
  };
  readonly entry?: { readonly level: string; readonly source: string; readonly text: string };
}
