/** Flags of commands that read a node's configuration. */
import { type Setting, settings } from "../../config/settings.ts";
import type { Flag } from "../command.ts";

export const config: Flag = {
  name: "config",
  short: "c",
  value: "FILE",
  help: "configuration file (default: $CARILLON_CONFIG, else carillon.toml if there is one)",
};
export const insecure: Flag = {
  name: "insecure",
  help: "allow unauthenticated reads and writes from anyone who can reach the port",
};

const placeholders: Readonly<Record<Setting["kind"], string>> = {
  address: "HOST:PORT",
  number: "N",
  path: "PATH",
  secrets: "SECRET",
  names: "NAME,…",
  text: "TEXT",
  choice: "",
};

/** One flag per setting. */
export const settingFlags: readonly Flag[] = settings.map(({ key, choices, kind, help }) => ({
  name: key,
  value: choices?.join("|") ?? placeholders[kind],
  help,
}));

export const waitForErasure: Flag = {
  name: "wait",
  help: "wait until every node has erased the old values, which takes up to 30 minutes",
};
