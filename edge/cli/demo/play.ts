/** The lifecycle of a demo: starting the nodes, output, keyboard controls and cleanup. */
import { CarillonError } from "../../../core/errors.ts";
import { newHttpClient } from "../../requests/http_client.ts";
import type { Fetch } from "../../runtime.ts";
import { isTerminal, onKey, removeTree, sinceStartMs } from "../../runtime/system.ts";
import { later } from "../../util/timer.ts";
import { type Call, exits } from "../command.ts";
import type { Output } from "../io/output.ts";
import { Controls } from "./controls.ts";
import { Fleet } from "./fleet.ts";
import type { Keeper } from "./keeper.ts";
import { measure } from "./measure.ts";
import { Messages } from "./messages.ts";
import type { DemoPlan } from "./options.ts";
import { headline, pasteable, Progress, sentenceOf, table } from "./screen.ts";
import { serveDemo } from "./server.ts";
import type { Stop } from "./stop.ts";
import { Users } from "./users.ts";

interface Stage {
  readonly call: Call;
  readonly plan: DemoPlan;
  /** URL of the demo's page. */
  readonly url: string;
  readonly stop: Stop;
  readonly keeper: Keeper;
  /** Installs the server's request handler. */
  readonly answerWith: (fetch: Fetch) => void;
}

/** Resolves to the exit code after cleanup. */
export async function play(stage: Stage): Promise<number> {
  const { call: { output }, plan, stop, keeper: { directory } } = stage;
  const fleet = new Fleet(plan.layout, { directory, durability: plan.durability });
  const users = new Users(plan.layout, () => fleet.running());
  const controls = new Controls(plan.layout, fleet, users, (action) => {
    if (output.format === "text") void output.line(sentenceOf(output, action));
  });
  const isStarting = (): boolean =>
    controls.state().regions.some(({ nodes }) => nodes.some(({ state }) => state === "starting"));
  const messages = new Messages(plan.layout, users, () => fleet.running(), isStarting);
  const httpClient = await newHttpClient(() => false);
  stage.answerWith(serveDemo(controls, users, messages, httpClient.pass));
  let logsExplain = false;
  try {
    try {
      await ready(stage, controls);
    } catch (error) {
      logsExplain = error instanceof CarillonError;
      throw error;
    }
    await report(stage, directory);
    if (!stop.asked && !stage.call.on("exit-after-ready")) await hold(stage, controls);
    return stop.code;
  } finally {
    messages.close();
    await users.close();
    await httpClient.close();
    await fleet.stop();
    if (logsExplain) {
      await fleet.deleteData();
      await output.note(`the logs of the nodes are still in ${directory}`);
    } else await removeTree(directory);
    await stage.keeper.stop();
  }
}

/** Starts the nodes and shows which are not ready yet. */
async function ready({ call: { output }, plan, stop }: Stage, controls: Controls): Promise<void> {
  const progress = new Progress(output);
  const show = (): void => {
    const running = controls.running().map(({ name }) => name);
    const missing = plan.layout.nodes.map(({ name }) => name).filter((name) => !running.includes(name));
    void progress.show(`starting ${missing.join(", ")} …`);
  };
  show();
  const timer = setInterval(show, 50);
  try {
    await stop.or(controls.start());
  } finally {
    clearInterval(timer);
    await progress.clear();
  }
}

async function report({ call, plan: { layout }, url, stop }: Stage, directory: string): Promise<void> {
  const { output } = call;
  if (stop.asked) return;
  const readyMs = Math.round(sinceStartMs());
  if (output.format === "text") await output.line(headline(output, layout, readyMs));
  const progress = new Progress(output);
  await progress.show("measuring latency …");
  const times = await stop.or(measure(layout));
  await progress.clear();
  if (times === null) return;
  if (output.format !== "text") {
    const { nodes, groups } = layout;
    const delays = Object.fromEntries(layout.delays);
    await output.json({ url, nodes, groups, delays, directory, readyMs, times });
    return;
  }
  await output.line();
  await table(output, times);
  await output.line();
  for (const line of pasteable(layout)) await output.line(line === "" ? "" : `  ${line}`);
  await output.line();
  await output.line(`logs and data: ${directory}`);
}

/** Handles the keyboard controls until the demo is stopped or `--seconds` has elapsed. */
async function hold({ call: { output }, plan, stop }: Stage, controls: Controls): Promise<void> {
  const { seconds } = plan;
  const cancel = later((seconds ?? Infinity) * 1_000, () => stop.ask(exits.fine));
  let offKeys = (): void => {};
  if (isTerminal("stdin") && isTerminal("stdout")) {
    await output.line();
    await output.line("keys: f = fail over in a region   t = transaction across regions   m = measure again");
    await output.line("      k = kill a node   p = cut off a region   r = repair   q = quit");
    offKeys = onKey((key) => {
      if (key === "q") stop.ask(exits.fine);
      // In raw mode Ctrl-C is a key like any other.
      else if (key === "\x03") stop.ask(exits.interrupted);
      else pressed(key, controls, plan, output).catch((error) => output.note(String(error.message ?? error)));
    });
  } else if (output.format === "text") await output.line("stop with Ctrl-C");
  await stop.or(new Promise(() => {}));
  cancel();
  try {
    offKeys();
  } catch {
    // The terminal was closed, so there is no mode to restore.
  }
}

async function pressed(key: string, controls: Controls, { layout }: DemoPlan, output: Output): Promise<void> {
  const running = controls.running();
  const last = running.at(-1);
  if (key === "k" && last !== undefined) await controls.kill(last.name);
  else if (key === "p" && last !== undefined) await controls.cut(last.region);
  else if (key === "f") await controls.failOver(layout.regions[0]!);
  else if (key === "t") await controls.transfer(layout.regions[0]!);
  else if (key === "r") await controls.repair();
  else if (key === "m") {
    await table(output, await measure(layout, new Set(running.map(({ name }) => name))));
    if (running.length < layout.nodes.length) {
      await output.line("- means that a request needs the missing nodes; press r to repair them");
    }
  }
}
