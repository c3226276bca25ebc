/** Turns an error into what a failed command reports: a message, the next command to try, and an exit code. */
import { CarillonError, type ErrorCode } from "../../core/errors.ts";
import { nextOf, partsOf, reasonOf, withoutNext } from "../../core/reasons.ts";
import { shellWord as word } from "../util/escape.ts";
import { suggest } from "../util/suggest.ts";
import { flagsOf } from "./arguments.ts";
import { exits, UsageError } from "./command.ts";
import { commands } from "./commands.ts";

/** All other codes map to `exits.failed`. */
const exitOf: Readonly<Partial<Record<ErrorCode, number>>> = {
  "bad-request": exits.usage,
  "bad-key": exits.usage,
  "bad-cursor": exits.usage,
  "bad-position": exits.usage,
  "too-large": exits.usage,
  "unsupported-type": exits.usage,
  "no-spanning-group": exits.usage,
  "key-reused": exits.usage,
  config: exits.usage,
  "not-found": exits.notFound,
  "check-failed": exits.precondition,
  "unexpected-offset": exits.precondition,
  "exists-differently": exits.precondition,
  "past-tail": exits.precondition,
  trimmed: exits.precondition,
  compacted: exits.precondition,
  unreachable: exits.unavailable,
  "no-quorum": exits.unavailable,
  overloaded: exits.unavailable,
  "slow-reader": exits.unavailable,
  joining: exits.unavailable,
  draining: exits.unavailable,
  closed: exits.unavailable,
  timeout: exits.unavailable,
  behind: exits.unavailable,
  "disk-full": exits.unavailable,
  unauthenticated: exits.forbidden,
  forbidden: exits.forbidden,
  cancelled: exits.interrupted,
};

/** What to try if no node listens. */
export const startOrConnect = "carillon dev   (or connect to a running node with --url http://host:4100)";

export interface Failure {
  readonly exit: number;
  readonly message: string;
  /** What to type next; never empty. */
  readonly next: string;
}

/**
 * `target`: the flags that chose the cluster. Without them, a resumed write would go to another. `own`: the command's own
 * flags, with their values.
 */
export function failureOf(
  error: unknown,
  words: readonly string[],
  operands: readonly string[] = [],
  target: readonly string[] = [],
  own: readonly string[] = [],
): Failure {
  const help = words.length === 0 ? "carillon help" : `carillon ${words.join(" ")} --help`;
  if (error instanceof UsageError) return { exit: exits.usage, message: error.message, next: error.next };
  if (!(error instanceof CarillonError)) {
    const message = error instanceof Error ? error.message : String(error);
    return {
      exit: exits.failed,
      message: message.startsWith("Cannot ") ? message : `Cannot continue: ${message}`,
      next: help,
    };
  }
  const { message } = error;
  if (error.facts["removed"] === true) {
    return { exit: exits.removed, message, next: "carillon nodes ls   (with the --url of another node)" };
  }
  const [reason, named] = [withoutNext(error), nextOf(partsOf(error))];
  if (error.outcome === "unknown") {
    const doubt = / may /.test(reason) ? "" : " (the write may have been applied)";
    const next = resumeCommand(error, words, [...operands, ...target], own) ?? named ??
      afterUnknown(words, operands, own);
    return { exit: exits.unknown, message: `${reason}${doubt}`, next };
  }
  // For a damaged backup, the message names a command if there are earlier ones.
  const resume = error.code === "corrupt" && named
    ? null
    : resumeCommand(error, words, [...operands, ...target], own);
  const next = resume ?? named ?? withKnownGroup(error, words, operands, [...own, ...target]) ??
    nextFor(error, words, operands) ?? help;
  return { exit: exitOf[error.code] ?? exits.failed, message: reason, next };
}

/** The same multicast command for the groups that were meant, if that is evident. A guess could reach the wrong region. */
function withKnownGroup(
  { code, facts: { groups } }: CarillonError,
  words: readonly string[],
  [named = "", ...values]: readonly string[],
  flags: readonly string[],
): string | null {
  if (words[0] !== "multicast" || code !== "not-found" || !Array.isArray(groups)) return null;
  const only = groups.length === 1 ? groups[0] : null;
  const known = named.split(",").map((name) => suggest(name.trim(), groups) ?? only);
  if (known.includes(null)) return "carillon status   (lists the groups)";
  const rest = values.some((value) => /^-./.test(value))
    ? [...flags, "--", ...values]
    : [...values, ...flags];
  return `carillon ${[...words, [...new Set(known)].join(","), ...rest].map(word).join(" ")}`;
}

function nextFor(error: CarillonError, words: readonly string[], operands: readonly string[]): string | null {
  if ("fullNode" in error.facts) return "carillon doctor   (shows what takes the memory)";
  // Many commands share an error code, so advice depends on what this one takes.
  const command = commands.find((one) => one.words.join(" ") === words.join(" "));
  const accepts = (flag: string): boolean =>
    command !== undefined && flagsOf(command).some(({ name }) => name === flag);
  const [key, log] = ["KEY", "LOG"].map((name) =>
    operands[command?.operands?.findIndex((one) => one.name === name) ?? -1]
  );
  const logInfo = log === undefined ? null : `carillon log info ${word(log)}`;
  switch (error.code) {
    case "unreachable":
      if ("endpoint" in error.facts) return null;
      return nextForTls(error) ?? (accepts("url") ? startOrConnect : null);
    case "unauthenticated":
    case "forbidden":
      if (error.facts["right"] !== undefined) return "carillon token show   (lists the grants of your token)";
      return "export CARILLON_TOKEN=…   (a valid token or JWT, or the node's listen.token)";
    case "no-quorum":
    case "joining":
    case "timeout":
    case "behind":
    case "overloaded":
    case "draining":
      return "restoring" in error.facts ? "carillon doctor" : "carillon status";
    case "disk-full":
      // For a backup, the full disk may be the local one.
      return words[0] === "backup" ? null : "carillon doctor   (shows which disks are full)";
    case "not-found":
      // With --also, the missing log may be any of them.
      if (words.join(" ") === "log append") {
        return `carillon log create ${word(error.facts["log"] as string | undefined ?? operands[0])}`;
      }
      if (log !== undefined && "consumer" in error.facts) return `carillon queue ls ${word(log)}`;
      if (words[0] === "journal") return "carillon config show --origin   (node.data is the data directory)";
      return words[0] === "log" || words[0] === "queue"
        ? "carillon log ls"
        : words[0] === "kv"
        ? "carillon kv ls"
        : "carillon status";
    case "exists-differently":
      return logInfo && `${logInfo}   (log retain changes its retention; its group cannot change)`;
    case "no-spanning-group":
      return "carillon status   (shows the spanning groups)";
    case "check-failed":
      return words[0] === "kv" && key !== undefined
        ? `carillon kv get ${word(key)} --json   (shows the current value and version)`
        : null;
    case "unexpected-offset":
      return logInfo;
    case "config":
      return nextForConfig(error, words[0]);
    case "trimmed":
    case "past-tail":
      return accepts("clamp")
        ? "the same command with --clamp, which starts at the nearest record"
        : logInfo && `${logInfo}   (shows its offsets)`;
    default:
      return null;
  }
}

/** Null unless TLS was the reason why a node could not be reached. */
export function nextForTls(error: CarillonError, node: string = "NODE"): string | null {
  const address = reasonOf(error)?.subject?.replace(/^https?:\/\//, "") ?? "localhost:4100";
  const host = address.replace(/(:\d+)?(\/.*)?$/, "");
  switch (error.facts["tls"]) {
    case "unknown-ca":
      return "export CARILLON_CA=tls/ca.crt   (the certificate of the CA that issued the node's)";
    case "expired":
    case "invalid-certificate":
      return `carillon cert ${node}   (with a private CA; the node reloads its files)`;
    case "wrong-name":
      return `carillon cert ${
        word(`${node}=${host}`)
      }   (with a private CA; list all hosts, separated by commas)`;
    case "not-yet-valid":
      return "date -u   (here, and where the certificate was issued)";
    case "not-tls":
      return `carillon status --url ${word(`http://${address}`)}`;
    case "tls-only":
      return `carillon status --url ${word(`https://${address}`)}`;
    default:
      return null;
  }
}

const anotherBackup = "carillon backup save new.carillon   (if the source cluster is still running)";

/**
 * Returns the command that resumes an interrupted bulk write, which is safe because nothing is written twice. Null
 * for other commands, and for errors that a repeat would hit again.
 */
function resumeCommand(
  { code, outcome, facts, retryable }: CarillonError,
  words: readonly string[],
  operands: readonly string[],
  own: readonly string[],
): string | null {
  const command = words.join(" ");
  const flags = facts["partial"] === true ? ["--partial"] : [];
  if (typeof facts["onlyGroup"] === "string") flags.push("--group", word(facts["onlyGroup"]));
  if (Array.isArray(facts["flags"])) flags.push(...facts["flags"].map(word));
  const again = `carillon ${
    [command, ...operands.map(word), ...words[0] === "backup" ? flags : own.map(word)].join(" ")
  }`;
  const isResumable = code === "cancelled" || outcome === "unknown" && code !== "corrupt";
  switch (command) {
    case "backup restore":
      if ("missing" in facts) return `${again}   (restores what the backup contains)`;
      if ("differences" in facts) return "carillon backup restore --help   (describes --layout)";
      if ("isEmpty" in facts) return "carillon backup ls --help   (finds earlier backups)";
      if ("relocations" in facts) return "carillon rollout restore --help   (rebuilds a lost region)";
      if (code === "check-failed" && facts["replaces"] === true) return `${again} --existing replace`;
      if (code === "check-failed") {
        return `${again} --existing keep   (keeps existing keys; "replace" overwrites them)`;
      }
      if (code === "exists-differently") {
        return "carillon log ls   (these logs can be restored only where they do not exist)";
      }
      if (code === "corrupt") return anotherBackup;
      if (!isResumable) return null;
      return facts["replaces"] === true
        ? `${again} --existing replace   (writes everything again)`
        : `${again} --existing keep   (resumes the restore)`;
    case "backup save":
      return isResumable || retryable ? again : null;
    case "backup inspect":
      return code === "corrupt" ? anotherBackup : null;
    case "kv import":
      return isResumable ? `${again}   (writes nothing twice)` : null;
    case "log import":
      if (code === "exists-differently") {
        if (facts["jobs"] === true) {
          return "carillon log ls   (import the jobs into a log that does not exist)";
        }
        return `${again} --append   (appends the records at the log's tail)`;
      }
      return isResumable && facts["appends"] !== true ? `${again}   (writes nothing twice)` : null;
    default:
      return null;
  }
}

/** Either a setting is wrong, or something else already uses the port or the directory. */
function nextForConfig(error: CarillonError, verb = ""): string {
  const { kind, subject = "" } = reasonOf(error) ?? {};
  const [port, directory] = [kind === "port-in-use", kind === "unusable-directory"];
  if (error.facts["parameter"] === "allowHttp") return "the same command with an https:// URL";
  if (["init", "deploy", "cert", "backup"].includes(verb)) return `carillon ${verb} --help`;
  if (/^(tls\.|--ca|CARILLON_CA)/.test(subject)) {
    return "carillon cert --help   (creates a CA and certificates)";
  }
  if (kind === "no-node-key") {
    return "carillon init   (creates the node key and prints the node's entry for the configuration file)";
  }
  if (verb === "journal") return "carillon status   (queries the running node)";
  if (verb === "dev" && port) return "carillon dev --port 0   (picks a free port)";
  if (verb === "dev") return directory ? "carillon dev --data ./another-directory" : "carillon dev --help";
  if (verb === "start" && (port || directory)) {
    return "carillon config show --origin   (shows each setting and its source)";
  }
  return "carillon start --help   (lists all settings)";
}

/** What to do after an unknown outcome. It suggests no read of the data, since the write can arrive after that. */
function afterUnknown(words: readonly string[], operands: readonly string[], own: readonly string[]): string {
  // A key protects a repeat only if the first attempt had it too.
  if (own.includes("--idempotency-key")) {
    return "the same command, which its --idempotency-key applies at most once";
  }
  if (words.join(" ") === "token create") {
    return `carillon token revoke ${word(operands[0])}   (the token cannot be recovered, so create it again)`;
  }
  if (words[0] === "token") {
    return "carillon token ls   (a change that it does not show may still be applied)";
  }
  if (words[0] === "place") return "carillon keys ls   (shows what a move waits for, and how to cancel it)";
  if (words.join(" ") === "kv purge") {
    return "carillon status   (repeat the purge once every group has a quorum)";
  }
  if (words[0] === "queue" && ["run", "replay", "cancel"].includes(words[1]!)) {
    return `carillon queue jobs ${word(operands[0])}   (a change that it does not show may still be applied)`;
  }
  if (["kv", "log", "txn"].includes(words[0]!)) {
    return "carillon status   (a repeat may apply the write twice, unless it is idempotent or has a condition)";
  }
  return "carillon status";
}

export { word };
