/** Validates the names of logs and consumers, for an embedded node and for the client. */
import { CarillonError } from "../../core/errors.ts";
import { consumerName, logName, scheduleName } from "../machines/log/names.ts";
import { parseCount } from "../call/arguments/parse.ts";

/** Throws `bad-request`. */
export function parseLogName(name: string): string {
  return parseName(name, "a log", logName, ", with single slashes between them");
}

/** Throws `bad-request`. */
export function parseConsumer(name: string): string {
  return parseName(name, "a consumer", consumerName, "");
}

/** Throws `bad-request`. */
export function parseScheduleName(name: string): string {
  return parseName(
    name,
    "a schedule",
    scheduleName,
    ', or ":", with single slashes between parts that are not only dots',
  );
}

function parseName(name: string, what: string, rule: RegExp, more: string): string {
  if (typeof name === "string" && rule.test(name)) return name;
  throw new CarillonError(
    "bad-request",
    `Cannot use ${
      JSON.stringify(name)
    } as the name of ${what}: it takes 1 to 128 letters, digits, "_", "." or "-"${more}`,
  );
}

/** The dead-letter log of a queue whose workers name none. */
export function defaultFailures(log: string): string {
  return `${log}-failed`.slice(0, 128);
}

const consumersMax = 64;

/** Validates the consumers that a log is created with. Throws `bad-request` or `too-large`. */
export function parseConsumers(names: readonly string[]): readonly string[] {
  if (!Array.isArray(names)) {
    throw new CarillonError(
      "bad-request",
      'Cannot use these consumers: give a list of names, such as ["mailer"]',
    );
  }
  if (names.length > 0) parseCount(names.length, 0, consumersMax, "number of consumers");
  return names.map((name: string) => parseConsumer(name));
}
