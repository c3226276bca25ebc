/**
 * An advisory in bytes: its topic u8, and then
 *
 *   0 disk:  room u8 (index in `rooms`) · count u32 · each stopped group u16
 *   1 index: limit u53
 *   2 data:  group u16 · bytes u53
 *   3 ping, 4 pong: nothing
 *   5 erase, 6 erasing: group u16 · up to u53
 *   7 memory: count u32 · each: growth u8 · kind u8 · limit u53
 */
import { type Advisory, type DiskState, growths, stateKinds } from "../../core/advisory.ts";
import { DecodeError, type Reader, type Writer } from "./bytes.ts";

const topics: readonly Advisory["topic"][] = [
  "disk",
  "index",
  "data",
  "ping",
  "pong",
  "erase",
  "erasing",
  "memory",
];
const rooms: readonly DiskState["room"][] = ["room", "full", "over"];

export function writeAdvisory(writer: Writer, advisory: Advisory): void {
  writer.u8(topics.indexOf(advisory.topic));
  switch (advisory.topic) {
    case "disk":
      writer.u8(rooms.indexOf(advisory.room));
      writer.u32(advisory.stopped.length);
      for (const group of advisory.stopped) writer.u16(group);
      return;
    case "index":
      writer.u53(advisory.limitBytes);
      return;
    case "memory":
      writer.u32(advisory.shortfalls.length);
      for (const { growth, kind, limitBytes } of advisory.shortfalls) {
        writer.u8(growths.indexOf(growth));
        writer.u8(stateKinds.indexOf(kind));
        writer.u53(limitBytes);
      }
      return;
    case "data":
      writer.u16(advisory.group);
      writer.u53(advisory.bytes);
      return;
    case "erase":
    case "erasing":
      writer.u16(advisory.group);
      writer.u53(advisory.upTo);
      return;
  }
}

export function readAdvisory(reader: Reader): Advisory {
  const kind = "advisory";
  const topic = readOneOf(reader, topics, "advisory topic");
  switch (topic) {
    case "disk": {
      const room = readOneOf(reader, rooms, "disk state");
      return { kind, topic, room, stopped: Array.from({ length: reader.count(2) }, () => reader.u16()) };
    }
    case "index":
      return { kind, topic, limitBytes: reader.u53() };
    case "memory": {
      const shortfalls = Array.from({ length: reader.count(3) }, () => ({
        growth: readOneOf(reader, growths, "growth"),
        kind: readOneOf(reader, stateKinds, "kind of state"),
        limitBytes: reader.u53(),
      }));
      return { kind, topic, shortfalls };
    }
    case "data":
      return { kind, topic, group: reader.u16(), bytes: reader.u53() };
    case "erase":
    case "erasing":
      return { kind, topic, group: reader.u16(), upTo: reader.u53() };
    default:
      return { kind, topic };
  }
}

function readOneOf<Choice>(reader: Reader, choices: readonly Choice[], what: string): Choice {
  const code = reader.u8();
  const choice = choices[code];
  if (choice === undefined) throw new DecodeError(`${code} is not a known ${what}`);
  return choice;
}
