/**
 * A connection that is given decrypted packets: anything that a member may put in them, in any order, from any
 * address, at any time. The connection continues or ends. It never sends endlessly. It sends an address at most
 * three times what came from there, until the address has responded to a challenge. It keeps no more of a peer's
 * data than the credit that it gave.
 */
import type { Address } from "../../../edge/network/link/udp/address.ts";
import { Connection } from "../../../edge/network/link/udp/connection.ts";
import { FrameWriter, readFrames } from "../../../edge/network/link/udp/frames.ts";
import { Ranges } from "../../../edge/network/link/udp/ranges.ts";
import type { PacketProtection } from "../../../edge/network/link/udp/protection.ts";
import type { PathToken } from "../../../edge/network/link/udp/frames.ts";
import { Random } from "../../fuzz/random.ts";
import { deaf } from "../attacker.ts";
import { framesTarget } from "./frames.ts";
import { joined, Tape } from "./tape.ts";
import { accepts, type Target } from "./target.ts";

const stepsMax = 150;
const payloadBytesMax = 1_400;
const amplification = 3;
/** The most packets that one packet may cause: a window of packets, and a few more. */
const answersMax = 400;
const places: readonly Address[] = [1, 2, 3].map((at) => ({ host: `10.0.0.${at > 1 ? 2 : 1}`, port: at }));
const home = places[0]!;
const writer = new FrameWriter(payloadBytesMax);

/** Does not encrypt, so that number and payload can be seen, as by a member that has the keys. */
class Bare implements PacketProtection {
  readonly overheadBytes = 29;
  readonly confirmed = true;
  failures = 0;

  seal(packetNumber: number, payload: Uint8Array): Uint8Array {
    const head = new Uint8Array(this.overheadBytes);
    new DataView(head.buffer).setFloat64(0, packetNumber);
    return joined(head, payload);
  }

  open(packet: Uint8Array): { readonly packetNumber: number; readonly payload: Uint8Array } | null {
    if (packet.byteLength < this.overheadBytes) return null;
    const packetNumber = new DataView(packet.buffer, packet.byteOffset).getFloat64(0);
    return { packetNumber, payload: packet.subarray(this.overheadBytes) };
  }

  update(): boolean {
    return true;
  }
}

class Story {
  now = 0;
  /** Number of packets that the connection was given. */
  read = 0;
  readonly #protection = new Bare();
  readonly #connection: Connection;
  /** Bytes received from each address, by its port. `#went`: bytes sent there. */
  readonly #came = new Map<number, number>();
  readonly #went = new Map<number, number>();
  readonly #proved = new Set([home.port]);
  readonly #challenges: { readonly token: PathToken; readonly port: number }[] = [];
  /** Numbers of the packets it has sent. */
  readonly #sent: number[] = [];
  /** Packet numbers that were given to the connection, each only once. */
  readonly #said = new Set<number>();
  #next = 0;
  #ends = 0;

  constructor(role: "initiator" | "responder") {
    const random = new Random(1);
    this.#connection = new Connection({
      role,
      protection: this.#protection,
      address: home,
      validated: true,
      mtuMax: 1_452,
      random: () => random.u32(),
      now: 0,
      events: {
        onStream: () => {},
        onDatagram: () => {},
        onWritable: () => {},
        onClosed: () => void this.#ends++,
      },
    });
    this.#drain();
  }

  get open(): boolean {
    return this.#connection.closed === null;
  }

  step(tape: Tape): void {
    switch (tape.below(10)) {
      case 0:
        this.#connection.write(tape.below(6), new Uint8Array(1 + tape.byte() * 40));
        break;
      case 1:
        this.#connection.datagram(
          new Uint8Array(tape.byte() * 6),
          tape.below(2) === 0 ? {} : { key: "k", expiresAt: this.now + tape.byte() },
        );
        break;
      case 2:
        this.#pass(tape.below(4) === 0 ? tape.byte() * 50 : tape.byte() / 4);
        break;
      case 3:
        this.#connection.setRedundancy(tape.below(2) === 0);
        break;
      case 4:
        // Random bytes as frames, which a parser may well refuse.
        this.#say(tape, tape.rest(tape.byte()));
        break;
      default:
        this.#say(tape, this.#frames(tape));
    }
    this.#drain();
  }

  #pass(ms: number): void {
    const until = this.now + ms;
    for (let wakes = 0; this.#connection.wakeAt <= until && this.open; wakes++) {
      if (wakes > 2 * ms + 1_000) throw new Error(`it wants to be woken ${wakes} times in ${ms} ms`);
      this.now = Math.max(this.now, this.#connection.wakeAt);
      this.#connection.wake(this.now);
      this.#drain();
    }
    this.now = until;
  }

  #say(tape: Tape, payload: Uint8Array): void {
    const from = tape.below(4) === 0 ? tape.pick(places) : home;
    this.#next += tape.below(8) === 0 ? tape.number() % 100_000 : 1;
    const back = tape.below(8) === 0 ? tape.byte() : 0;
    const number = Math.max(0, this.#next - back);
    // Packet protection opens each number only once.
    if (this.#said.has(number)) return;
    this.#said.add(number);
    const packet = this.#protection.seal(number, payload);
    this.#came.set(from.port, (this.#came.get(from.port) ?? 0) + packet.byteLength);
    accepts(() => readFrames(payload, { ...deaf, onResponse: (token) => this.#answered(token) }));
    this.read++;
    this.#connection.receive(packet, from, this.now);
  }

  #answered({ a, b }: PathToken): void {
    for (const { token, port } of this.#challenges) {
      if (token.a === a && token.b === b) this.#proved.add(port);
    }
  }

  #drain(): void {
    for (let packets = 0;; packets++) {
      const datagram = this.#connection.take(this.now);
      if (datagram === null) break;
      if (packets === answersMax) throw new Error(`it sends more than ${answersMax} packets at once`);
      const { port, bytes } = datagram;
      const { packetNumber, payload } = this.#protection.open(bytes)!;
      if (this.#sent.length > 0 && packetNumber <= this.#sent.at(-1)!) {
        throw new Error(`it uses the packet number ${packetNumber} twice`);
      }
      this.#sent.push(packetNumber);
      readFrames(payload, { ...deaf, onChallenge: (token) => void this.#challenges.push({ token, port }) });
      const went = (this.#went.get(port) ?? 0) + bytes.byteLength;
      this.#went.set(port, went);
      if (!this.#proved.has(port) && went > amplification * (this.#came.get(port) ?? 0)) {
        throw new Error(`it sends ${went} bytes to where ${this.#came.get(port) ?? 0} came from`);
      }
    }
    const { address, wakeAt } = this.#connection;
    if (!this.#proved.has(address.port)) {
      throw new Error("it has gone to an address that answered no challenge");
    }
    if (Number.isNaN(wakeAt)) throw new Error("it cannot say when to wake it");
    if (this.#ends > 1) throw new Error("it ends twice");
    const { inFlightBytes, rttMs, windowBytes, queuedBytes } = this.#connection.stats();
    if (!(inFlightBytes >= 0 && rttMs >= 0 && windowBytes > 0 && queuedBytes >= 0)) {
      throw new Error("its numbers make no sense");
    }
  }

  /** Well-formed frames with any content. */
  #frames(tape: Tape): Uint8Array {
    writer.begin(payloadBytesMax);
    for (let frames = 1 + tape.below(4); frames > 0 && writer.room > 700; frames--) this.#frame(tape);
    return writer.view().slice();
  }

  #frame(tape: Tape): void {
    switch (tape.below(10)) {
      case 0:
        return writer.ping();
      case 1: {
        // Acknowledges what the connection has sent, or most of it.
        const ranges = new Ranges();
        for (const number of this.#sent) {
          if (this.#sent.length < 50 ? tape.below(8) > 0 : true) ranges.add(number, number + 1);
        }
        return ranges.count === 0 ? writer.ping() : writer.ack(ranges, tape.byte() / 4);
      }
      case 2: {
        const ranges = new Ranges();
        let at = tape.number() % 2 ** 40;
        for (let count = 1 + tape.below(40); count > 0; count--, at += 2 + tape.below(6)) {
          ranges.add(at, at + 1 + tape.below(2));
        }
        return writer.ack(ranges, tape.number() / 1_000);
      }
      case 3:
        return writer.datagram(tape.rest(tape.byte()));
      case 4:
        return writer.streamWindow(tape.number(), tape.number());
      case 5:
        return writer.connectionWindow(tape.number());
      case 6:
        return writer.challenge({ a: tape.byte(), b: tape.byte() });
      case 7: {
        const { token } = this.#challenges.at(-1 - tape.below(3)) ?? { token: { a: tape.byte(), b: 0 } };
        return writer.answer(token);
      }
      case 8:
        return tape.below(8) === 0 ? writer.close("over") : writer.ping();
      default: {
        const bytes = new Uint8Array(1 + tape.byte());
        writer.stream(tape.below(4) === 0 ? tape.number() : tape.below(4), tape.number(), bytes.byteLength);
        return writer.copy(bytes);
      }
    }
  }
}

export const connectionTarget: Target = {
  name: "connection",
  make: (random) => {
    const plain = framesTarget.make(random);
    // Inputs for the parser of frames are useful here as well.
    return random.chance(0.2)
      ? joined(Uint8Array.of(1, 4, plain.byteLength), plain)
      : random.bytes(20 + random.below(400));
  },
  check: (input) => {
    const tape = new Tape(input);
    const story = new Story(tape.below(2) === 0 ? "initiator" : "responder");
    for (let steps = 0; !tape.ended && steps < stepsMax; steps++) story.step(tape);
    return { accepted: story.open, read: story.read };
  },
};
