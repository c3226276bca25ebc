/** Selects the events that make up the life of one key, log, call, position or value. */
import { keyClaim, logClaim, overlaps } from "../../../services/machines/parking/claims.ts";
import type { Call } from "./calls.ts";
import type { Recorder } from "./recorder.ts";
import type { Event } from "./timeline.ts";

/** Without the faults and configurations, which all subjects share. None if nothing in the run has that name. */
export function lifeOf({ timeline: { events }, calls }: Recorder, subject: string): Event[] {
  const call = calls.all.find(({ name }) => name === subject);
  const direct = call === undefined ? events.filter(concerning(subject)) : eventsOf(call, events);
  const isNamed = direct.some(mentioning(subject));
  const streams = new Set(calls.all.filter((one) => one.isStream && one !== call).map(({ name }) => name));
  const links = new Set(direct.flatMap(({ links = [] }) => links).filter((link) => !streams.has(link)));
  const own = new Set(direct);
  return isNamed
    ? events.filter((event) => own.has(event) || event.links?.some((link) => links.has(link)))
    : [];
}

/** With the faults, configurations and changes of state from its first event to its last. */
export function inContext(life: readonly Event[], all: readonly Event[]): Event[] {
  const own = new Set(life);
  const during = all.slice(all.indexOf(life[0]!), all.indexOf(life.at(-1)!) + 1);
  return during.filter((event) => own.has(event) || ["world", "config", "state"].includes(event.kind));
}

/** The calls, keys, logs, positions and values that a failure's message names. */
export function subjectsIn(message: string, { calls }: Recorder): string[] {
  const times = Array.from(
    message.matchAll(/(?:from |\()(\d+(?:\.\d+)?)(?: ms| to \d|–)/g),
    ([, ms]) => Number(ms),
  );
  const begun = calls.all.filter(({ calledAt }) => times.some((ms) => Math.abs(ms - calledAt) < 1));
  const ofClient = begun.filter(({ client }) => message.includes(client.name));
  const named = (ofClient.length > 0 ? ofClient : begun).slice(0, 2);
  const known = new Set(calls.all.flatMap(({ subjects }) => subjects));
  const words = message.match(/[\w#~+/-]+/g) ?? [];
  const data = words.filter((word) => known.has(word) || /^[0-9a-f]{20}$|#\d+#|^[a-z]-\S*\w$/.test(word));
  const quoted = Array.from(message.matchAll(/"([^"\s]{3,})"(?!:)/g), ([, text]) => text!);
  return [...new Set([...named.map(({ name }) => name), ...data, ...quoted])];
}

/** Nothing links a call to the requests that it causes, so these are found by its keys and its time. */
function eventsOf({ name, subjects, calledAt, endedAt }: Call, events: readonly Event[]): Event[] {
  const tests = subjects.map(concerning);
  return events.filter((event) => {
    if (event.kind === "call") return event.links?.includes(name);
    if (event.at < calledAt || event.at > (endedAt ?? Infinity)) return false;
    return event.kind === "mark" || tests.some((test) => test(event));
  });
}

function concerning(subject: string): (event: Event) => boolean {
  const claims = [keyClaim(subject), logClaim(subject)];
  const mentions = mentioning(subject);
  return (event) =>
    mentions(event) ||
    (event.claims ?? []).some((held) => held.writes && claims.some((claim) => overlaps(held, claim)));
}

/** A subject that ends with a separator is a prefix. */
function mentioning(subject: string): (event: Event) => boolean {
  const pattern = new RegExp(
    `(?<![\\w-])${RegExp.escape(subject)}${/\w$/.test(subject) ? "(?![\\w-])" : ""}`,
  );
  return ({ text }) => pattern.test(text);
}
