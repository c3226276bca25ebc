/**
 * Messages between nodes in bytes: a version byte, a kind byte, and the fields in the order of
 * core/message.ts at fixed widths. Every message has exactly one encoding and every accepted string
 * of bytes is the encoding of what it decodes to.
 */
import { unreachable } from "../../core/assert.ts";
import type { Batch } from "../../core/entry.ts";
import type {
  AcceptorVote,
  Acknowledged,
  Beat,
  GroupReport,
  Heartbeat,
  HeartbeatMode,
  Message,
  Report,
  TraceOutcome,
} from "../../core/message.ts";
import { readAdvisory, writeAdvisory } from "./advisory.ts";
import { DecodeError, Reader, type Writer } from "./bytes.ts";
import { beatOfCount, withCounts } from "./rejoins.ts";
import { beatOfReading, withReading } from "./clock_reading.ts";
import { beatOf } from "./probe.ts";
import { readPosition, writePosition } from "./snapshot_metadata.ts";
import { readBatches, readEntries, readEntry, writeBatches, writeEntries, writeEntry } from "./entry.ts";
import { clusterIdBytes, decodeClusterId, encodeClusterId } from "./cluster_id.ts";

/** Incremented when the layout changes; a node rejects other versions. */
export const messageVersion = 2;

const kind = {
  propose: 1,
  prepare: 2,
  promise: 3,
  accept: 4,
  vote: 5,
  nack: 6,
  fetch: 7,
  entries: 8,
  heartbeat: 9,
  ask: 10,
  answer: 11,
  release: 12,
  seek: 13,
  offer: 14,
  pull: 15,
  piece: 16,
  /** A `prepare` that names its epoch. */
  prepareEpoch: 17,
  trace: 18,
  /** A `propose` with `after`. */
  proposeAfter: 19,
  note: 20,
  submit: 21,
  receipt: 22,
  // 23 and 24 are reserved.
  reports: 25,
  noted: 26,
  enrol: 27,
  renew: 28,
  grant: 29,
  marked: 30,
  lapsed: 31,
  decided: 32,
  advisory: 33,
  /** A `heartbeat` with `clusterId`. */
  heartbeatOfCluster: 34,
} as const;

/** Added to the kind of a `propose` or `submit` if any batch has a deadline. One for each batch then follows; 0 for none. */
const deadlinesBit = 128;

const outcomes: readonly TraceOutcome[] = ["asked", "kept", "missed", "forgotten"];

const modes: readonly (HeartbeatMode | undefined)[] = [undefined, "neighbour", "watch", "reply"];
/**
 * A heartbeat's sequence number also carries its mode and level, because receivers need only a number that increases. The
 * mode is the remainder modulo 4. The level is 1 more than the quotient by this number. A release without either is refused.
 */
const modesFrom = 2 ** 48;

const reportBytes = 26;
const groupReportBytes = 36;
const voteBytes = 18;
const beatBytes = 83;

function kindOf(message: Message): number {
  if (message.kind === "heartbeat" && message.clusterId !== undefined) return kind.heartbeatOfCluster;
  if (message.kind === "prepare" && message.epoch !== undefined) return kind.prepareEpoch;
  if (message.kind === "propose" && message.after !== undefined) return kind.proposeAfter;
  return kind[message.kind];
}

/** Appends the message; the writer's earlier content stays. */
export function encodeMessage(writer: Writer, message: Message): void {
  writer.u8(messageVersion);
  const isTimed = "batches" in message && message.batches.some(({ deadline }) => deadline !== undefined);
  writer.u8(kindOf(message) + (isTimed ? deadlinesBit : 0));
  switch (message.kind) {
    case "propose":
    case "submit":
      writer.u16(message.group);
      if (message.after !== undefined) writer.u53(message.after);
      writeBatches(writer, message.batches);
      if (isTimed) { for (const { deadline = 0 } of message.batches) writer.u53(deadline); }
      return;
    case "receipt":
      writer.u16(message.group);
      writer.u53(message.origin);
      writer.u32(message.sequences.length);
      for (const sequence of message.sequences) writer.u53(sequence);
      return;
    case "reports":
      writer.u53(message.upTo);
      writer.u32(message.reports.length);
      for (const report of message.reports) writeReport(writer, report);
      return;
    case "noted":
      writer.u32(message.incarnation);
      writer.u53(message.upTo);
      return;
    case "prepare":
      writer.u16(message.group);
      writer.u53(message.ballot);
      writer.bool(message.preVote);
      writer.u53(message.released);
      if (message.epoch === undefined) return;
      writer.u53(message.epoch.instance);
      writer.u53(message.epoch.ballot);
      return;
    case "promise":
      writer.u16(message.group);
      writer.u53(message.ballot);
      writer.bool(message.preVote);
      writer.bool(message.granted);
      writer.u53(message.promised);
      writer.u53(message.logBallot);
      writer.u53(message.last);
      writer.u53(message.decided);
      writer.u53(message.clock);
      return;
    case "accept":
      writer.u16(message.group);
      writer.u53(message.ballot);
      writer.u53(message.base);
      writer.u53(message.start);
      writer.bool(message.ring);
      writer.u53(message.decided);
      writer.u53(message.clock);
      writeEntry(writer, message.entry);
      return;
    case "vote":
      writer.u16(message.group);
      writer.u53(message.ballot);
      writer.bool(message.ring);
      writer.u32(message.votes.length);
      for (const vote of message.votes) writeVote(writer, vote);
      return;
    case "nack":
      writer.u16(message.group);
      writer.u53(message.promised);
      return;
    case "fetch":
      writer.u16(message.group);
      writer.u53(message.from);
      writer.u53(message.bytesMax);
      return;
    case "entries":
      writer.u16(message.group);
      writer.u53(message.promised);
      writer.u53(message.ballot);
      writer.u53(message.base);
      writer.u53(message.start);
      writer.u53(message.last);
      writer.u53(message.decided);
      writeEntries(writer, message.entries);
      return;
    case "heartbeat":
      writer.u32(message.incarnation);
      writer.u53(
        message.mode === undefined
          ? message.sequence
          : modesFrom * ((message.level ?? 2) - 1) + 4 * message.sequence + modes.indexOf(message.mode),
      );
      writer.f64(message.sentAt);
      writer.u32(message.echoIncarnation);
      writer.f64(message.echoSentAt);
      writer.f64(message.echoHeldMs);
      writer.f64(message.nextInMs);
      writer.bool(message.hurry);
      writer.u32(
        message.beats.length + message.probes.length + (message.rejoins?.length ?? 0) +
          (message.reading ? 1 : 0),
      );
      if (message.reading) writeBeat(writer, beatOfReading(message.reading));
      for (const beat of message.beats) writeBeat(writer, beat);
      for (const count of message.rejoins ?? []) writeBeat(writer, beatOfCount(count));
      for (const probe of message.probes) writeBeat(writer, beatOf(probe));
      if (message.clusterId !== undefined) writer.bytes(encodeClusterId(message.clusterId));
      return;
    case "ask":
      writer.u16(message.group);
      writer.u53(message.request);
      return;
    case "answer":
      writer.u16(message.group);
      writer.u53(message.request);
      writer.u53(message.stamp);
      writer.u53(message.slots);
      return;
    case "release":
      writer.u16(message.group);
      writer.u53(message.ballot);
      return;
    case "enrol":
    case "marked":
      writer.u16(message.group);
      writer.u53(message.holder);
      writer.u53(message.ballot);
      writer.u53(message.upTo);
      if (message.kind === "enrol") writer.bool(message.joins);
      return;
    case "renew":
    case "grant":
      writer.u16(message.group);
      writer.u53(message.holder);
      writer.u53(message.since);
      writer.u53(message.request);
      return;
    case "lapsed":
    case "decided":
      writer.u16(message.group);
      writer.u53(message.ballot);
      writer.u53(message.upTo);
      if (message.kind === "decided") writer.u53(message.entryBallot);
      return;
    case "trace":
      writer.u16(message.group);
      writer.u53(message.instance);
      writer.u8(outcomes.indexOf(message.outcome));
      return;
    case "seek":
      writer.u32(message.request);
      writer.utf8(message.replica);
      return;
    case "offer":
      writer.u32(message.request);
      writer.utf8(message.replica);
      writePosition(writer, message.position);
      writer.u53(message.bytes);
      return;
    case "pull":
      writer.u32(message.request);
      writer.utf8(message.replica);
      writePosition(writer, message.position);
      writer.u53(message.offset);
      writer.u32(message.length);
      return;
    case "piece":
      writer.u32(message.request);
      writer.u53(message.offset);
      writer.u32(message.bytes.byteLength);
      writer.bytes(message.bytes);
      return;
    case "advisory":
      return writeAdvisory(writer, message);
    case "note":
      writer.u32(message.bytes.byteLength);
      writer.bytes(message.bytes);
      return;
    default:
      return unreachable(message);
  }
}

/**
 * Reads exactly one message. `lent` (default): the caller reuses the buffer, so payloads are
 * copied. Throws only DecodeError, for anything that `encodeMessage` did not write.
 */
export function decodeMessage(bytes: Uint8Array, lent = true): Message {
  const reader = new Reader(bytes, lent);
  const version = reader.u8();
  if (version !== messageVersion) {
    throw new DecodeError(`the message has version ${version} and this node speaks ${messageVersion}`);
  }
  const message = readMessage(reader);
  reader.end();
  return message;
}

function readOutcome(reader: Reader): TraceOutcome {
  const outcome = outcomes[reader.u8()];
  if (outcome === undefined) throw new DecodeError("a trace has an unknown outcome");
  return outcome;
}

function readProposed(reader: Reader, tag: number): Batch[] {
  const batches = readBatches(reader);
  if (tag < deadlinesBit) return batches;
  const deadlines = batches.map(() => reader.u53());
  if (!deadlines.some(Boolean)) throw new DecodeError("a proposal with deadlines has none");
  return batches.map((batch, at) =>
    deadlines[at] === 0 ? batch : Object.assign(batch, { deadline: deadlines[at]! })
  );
}

// Object literals evaluate their fields from top to bottom: the order of the lines is the layout.
function readMessage(reader: Reader): Message {
  const tag = reader.u8();
  switch (tag) {
    case kind.propose:
    case kind.propose + deadlinesBit:
      return { kind: "propose", group: reader.u16(), batches: readProposed(reader, tag) };
    case kind.proposeAfter:
    case kind.proposeAfter + deadlinesBit:
      return {
        kind: "propose",
        group: reader.u16(),
        after: reader.u53(),
        batches: readProposed(reader, tag),
      };
    case kind.submit:
    case kind.submit + deadlinesBit:
      return { kind: "submit", group: reader.u16(), after: reader.u53(), batches: readProposed(reader, tag) };
    case kind.receipt:
      return {
        kind: "receipt",
        group: reader.u16(),
        origin: reader.u53(),
        sequences: readMany(reader, 8, () => reader.u53()),
      };
    case kind.reports:
      return { kind: "reports", upTo: reader.u53(), reports: readMany(reader, reportBytes, readReport) };
    case kind.noted:
      return { kind: "noted", incarnation: reader.u32(), upTo: reader.u53() };
    case kind.prepare:
      return {
        kind: "prepare",
        group: reader.u16(),
        ballot: reader.u53(),
        preVote: reader.bool(),
        released: reader.u53(),
      };
    case kind.prepareEpoch:
      return {
        kind: "prepare",
        group: reader.u16(),
        ballot: reader.u53(),
        preVote: reader.bool(),
        released: reader.u53(),
        epoch: { instance: reader.u53(), ballot: reader.u53() },
      };
    case kind.promise:
      return {
        kind: "promise",
        group: reader.u16(),
        ballot: reader.u53(),
        preVote: reader.bool(),
        granted: reader.bool(),
        promised: reader.u53(),
        logBallot: reader.u53(),
        last: reader.u53(),
        decided: reader.u53(),
        clock: reader.u53(),
      };
    case kind.accept:
      return {
        kind: "accept",
        group: reader.u16(),
        ballot: reader.u53(),
        base: reader.u53(),
        start: reader.u53(),
        ring: reader.bool(),
        decided: reader.u53(),
        clock: reader.u53(),
        entry: readEntry(reader),
      };
    case kind.vote:
      return {
        kind: "vote",
        group: reader.u16(),
        ballot: reader.u53(),
        ring: reader.bool(),
        votes: readMany(reader, voteBytes, readVote),
      };
    case kind.nack:
      return { kind: "nack", group: reader.u16(), promised: reader.u53() };
    case kind.fetch:
      return { kind: "fetch", group: reader.u16(), from: reader.u53(), bytesMax: reader.u53() };
    case kind.entries:
      return {
        kind: "entries",
        group: reader.u16(),
        promised: reader.u53(),
        ballot: reader.u53(),
        base: reader.u53(),
        start: reader.u53(),
        last: reader.u53(),
        decided: reader.u53(),
        entries: readEntries(reader),
      };
    case kind.heartbeat:
      return readHeartbeat(reader);
    case kind.heartbeatOfCluster:
      return { ...readHeartbeat(reader), clusterId: decodeClusterId(reader.bytes(clusterIdBytes)) };
    case kind.ask:
      return { kind: "ask", group: reader.u16(), request: reader.u53() };
    case kind.answer:
      return {
        kind: "answer",
        group: reader.u16(),
        request: reader.u53(),
        stamp: reader.u53(),
        slots: reader.u53(),
      };
    case kind.trace:
      return { kind: "trace", group: reader.u16(), instance: reader.u53(), outcome: readOutcome(reader) };
    case kind.release:
      return { kind: "release", group: reader.u16(), ballot: reader.u53() };
    case kind.enrol:
      return { kind: "enrol", ...readHolder(reader), ...readPrefix(reader), joins: reader.bool() };
    case kind.marked:
      return { kind: "marked", ...readHolder(reader), ...readPrefix(reader) };
    case kind.renew:
      return { kind: "renew", ...readHolder(reader), since: reader.u53(), request: reader.u53() };
    case kind.grant:
      return { kind: "grant", ...readHolder(reader), since: reader.u53(), request: reader.u53() };
    case kind.lapsed:
      return { kind: "lapsed", group: reader.u16(), ...readPrefix(reader) };
    case kind.decided:
      return { kind: "decided", group: reader.u16(), ...readPrefix(reader), entryBallot: reader.u53() };
    case kind.seek:
      return { kind: "seek", request: reader.u32(), replica: reader.utf8() };
    case kind.offer:
      return {
        kind: "offer",
        request: reader.u32(),
        replica: reader.utf8(),
        position: readPosition(reader),
        bytes: reader.u53(),
      };
    case kind.pull:
      return {
        kind: "pull",
        request: reader.u32(),
        replica: reader.utf8(),
        position: readPosition(reader),
        offset: reader.u53(),
        length: reader.u32(),
      };
    case kind.piece:
      return {
        kind: "piece",
        request: reader.u32(),
        offset: reader.u53(),
        bytes: reader.bytes(reader.count(1)),
      };
    case kind.advisory:
      return readAdvisory(reader);
    case kind.note:
      return { kind: "note", bytes: reader.bytes(reader.count(1)) };
    default:
      throw new DecodeError(`${tag} is not a known message kind`);
  }
}

function readHolder(reader: Reader): { readonly group: number; readonly holder: number } {
  return { group: reader.u16(), holder: reader.u53() };
}

function readPrefix(reader: Reader): Acknowledged {
  return { ballot: reader.u53(), upTo: reader.u53() };
}

function readMany<Thing>(reader: Reader, each: number, read: (reader: Reader) => Thing): Thing[] {
  const number = reader.count(each);
  const things: Thing[] = [];
  for (let index = 0; index < number; index++) things.push(read(reader));
  return things;
}

function withMode(number: number): Pick<Heartbeat, "sequence" | "mode" | "level"> {
  const [sequence, mode] = [Math.floor(number % modesFrom / 4), modes[number % 4]];
  if (number < modesFrom || mode === undefined) return { sequence: number };
  const level = Math.floor(number / modesFrom) + 1;
  return level > 2 ? { sequence, mode, level } : { sequence, mode };
}

function readHeartbeat(reader: Reader): Heartbeat {
  return {
    kind: "heartbeat",
    incarnation: reader.u32(),
    ...withMode(reader.u53()),
    sentAt: reader.f64(),
    echoIncarnation: reader.u32(),
    echoSentAt: reader.f64(),
    echoHeldMs: reader.f64(),
    nextInMs: reader.f64(),
    hurry: reader.bool(),
    ...withCounts(withReading(readMany(reader, beatBytes, readBeat))),
  };
}

function writeNodes(writer: Writer, nodes: readonly number[]): void {
  writer.u32(nodes.length);
  for (const node of nodes) writer.u16(node);
}

function readNodes(reader: Reader): number[] {
  return readMany(reader, 2, () => reader.u16());
}

function writeReport(writer: Writer, report: Report): void {
  writer.u16(report.node);
  writer.u32(report.incarnation);
  writer.u53(report.version);
  writeNodes(writer, report.hears);
  writeNodes(writer, report.misses);
  writer.u32(report.groups.length);
  for (const group of report.groups) {
    writer.u16(group.group);
    writer.u53(group.coordinates);
    writer.u32(group.epoch);
    writer.bool(group.isSettled);
    writeNodes(writer, group.acceptors);
    writeNodes(writer, group.missing);
    writer.u16(group.fullest);
    writePosition(writer, group.frontier);
  }
}

function readReport(reader: Reader): Report {
  return {
    node: reader.u16(),
    incarnation: reader.u32(),
    version: reader.u53(),
    hears: readNodes(reader),
    misses: readNodes(reader),
    groups: readMany(reader, groupReportBytes, readGroupReport),
  };
}

function readGroupReport(reader: Reader): GroupReport {
  return {
    group: reader.u16(),
    coordinates: reader.u53(),
    epoch: reader.u32(),
    isSettled: reader.bool(),
    acceptors: readNodes(reader),
    missing: readNodes(reader),
    fullest: reader.u16(),
    frontier: readPosition(reader),
  };
}

function writeVote(writer: Writer, vote: AcceptorVote): void {
  writer.u16(vote.node);
  writer.u53(vote.upTo);
  writer.u53(vote.clock);
}

function readVote(reader: Reader): AcceptorVote {
  return { node: reader.u16(), upTo: reader.u53(), clock: reader.u53() };
}

function writeBeat(writer: Writer, beat: Beat): void {
  writer.u16(beat.group);
  writer.bool(beat.voting);
  writer.u53(beat.promised);
  writer.u53(beat.logBallot);
  writer.u53(beat.voted);
  writer.u53(beat.last);
  writer.u53(beat.decided);
  writer.u53(beat.clock);
  writer.u53(beat.coordinates);
  writer.u53(beat.slots);
  writer.u53(beat.safe);
  writer.u53(beat.trimmed);
}

function readBeat(reader: Reader): Beat {
  return {
    group: reader.u16(),
    voting: reader.bool(),
    promised: reader.u53(),
    logBallot: reader.u53(),
    voted: reader.u53(),
    last: reader.u53(),
    decided: reader.u53(),
    clock: reader.u53(),
    coordinates: reader.u53(),
    slots: reader.u53(),
    safe: reader.u53(),
    trimmed: reader.u53(),
  };
}
