/**
 * Runs a node until it is signalled. The first signal stops it gracefully, a second one immediately. The node's
 * notices and events go to standard error.
 */
import { CarillonError } from "../../../core/errors.ts";
import { describe, isTroubleKind, type NodeEvent } from "../../health/event.ts";
import type { LocalCarillon, NodeOptions } from "../../open.ts";
import { printable } from "../../util/escape.ts";
import { type Call, exits } from "../command.ts";
import type { Output } from "../io/output.ts";

/**
 * Prints a line for each notice and event: text on a terminal, JSON elsewhere. If the node fails, the process exits
 * so that a service manager can restart it. With `quiet`, only events that may need attention are printed.
 */
export function nodeHooks(
  call: Call,
  { node, quiet }: { readonly node: string; readonly quiet: boolean },
): Required<Pick<NodeOptions, "onNotice" | "onEvent" | "onCrash">> {
  const { output, system } = call;
  const human = output.format === "text" && system.isTerminal("stderr");
  const log = (line: Record<string, unknown>, text: string): void =>
    void output.note(human ? printable(text) : JSON.stringify(line));
  return {
    onNotice: (text) =>
      log({ at: new Date(call.clock.unixMs()).toISOString(), node, kind: "notice", text }, text),
    onEvent(event: NodeEvent) {
      const trouble = isTroubleKind(event.kind);
      if (quiet && !trouble) return;
      const text = describe(event);
      const { at, node, kind, id: _, ...facts } = event;
      log(
        { at, node, kind, ...facts, text },
        `${at.slice(11, 19)} ${node} ${trouble ? output.paint("yellow", text, "stderr") : text}`,
      );
    },
    onCrash: (error) => void reportCrash(error, output).then(() => system.exit(exits.failed)),
  };
}

/**
 * Prints the next step; the node has already reported the cause in a notice. Any error other than a CarillonError is
 * a bug, so its stack trace is printed too.
 */
async function reportCrash(error: Error, output: Output): Promise<void> {
  const full = error instanceof CarillonError && error.code === "disk-full";
  if (!(error instanceof CarillonError)) {
    await output.note(output.paint("red", error.stack ?? error.message, "stderr"));
  }
  // The cluster has removed the node, and the node has already reported what to do.
  if (error instanceof CarillonError && error.code === "config") return;
  await output.note(
    full
      ? "  try: df -h   (free some space, then restart the node)"
      : "  try: restart the node; if it fails in the same way, report these lines",
  );
}

/** Keeps the process running if its output is closed, or if SIGHUP arrives during startup. Call this first. */
export function ignoreLostOutput({ system }: Call): void {
  system.onOutputLost(() => {});
  system.onHangup(() => {});
}

export interface ServeOptions {
  /** Also stop when standard input ends. */
  readonly withInput: boolean;
  /** `followConfig` handles SIGHUP, so this function must not. */
  readonly reloads: boolean;
  readonly onNotice: (text: string) => void;
}

/**
 * Resolves to the exit code after the node has closed: 0 after SIGTERM, 130 after Ctrl-C. Without a configuration
 * file to reload, the node ignores SIGHUP unless its terminal was closed.
 */
export async function serveUntilStopped(
  node: LocalCarillon,
  { output, system }: Call,
  options: ServeOptions,
): Promise<number> {
  const { withInput, reloads, onNotice } = options;
  const signal = await new Promise<"SIGINT" | "SIGTERM">((resolve) => {
    let asked = false;
    system.onSignals((name) => {
      if (asked) system.exit(exits.interrupted);
      asked = true;
      resolve(name);
    });
    if (withInput) system.onInputEnd(() => resolve("SIGTERM"));
    if (!reloads) {
      system.onHangup((terminalClosed) => {
        if (terminalClosed) resolve("SIGTERM");
        else onNotice("SIGHUP: there is no configuration file to reload; the node keeps running");
      });
    }
  });
  if (signal === "SIGINT") await output.note("shutting down; press Ctrl-C again to stop immediately");
  await node.close();
  return signal === "SIGINT" ? exits.interrupted : exits.fine;
}
