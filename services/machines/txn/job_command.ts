/**
 * The operations of a transaction on jobs, after the head that command.ts describes.
 *
 *   done 25:    consumer (length u8 · name) · offset, lease 7 bytes each · dead-letter log (length u8 · name; may be empty)
 *   enqueue 26: timing (see queue/command.ts) · content
 *   cancel 27:  id (length u8 · UTF-8)
 */
import type { Reader, Writer } from "../../memory/bytes.ts";
import { type Content, readType, typeBytes, writeType } from "../../memory/content.ts";
import { readTiming, type Timing, timingBytes, writeTiming } from "../queue/command.ts";

export type JobOperation =
  /** A check that the attempt holds the job, which also ends the job. */
  | {
    readonly kind: "done";
    readonly consumer: string;
    readonly offset: number;
    readonly lease: number;
    /** Unless this is empty, the job has failed, and the log with this plain name has its dead letter. */
    readonly failures: string;
  }
  /** An append with a delay or an id. */
  | { readonly kind: "enqueue"; readonly timing: Timing; readonly content: Content }
  | { readonly kind: "cancel"; readonly id: string };

export const jobCodes = { done: 25, enqueue: 26, cancel: 27 } as const;

export function jobBytes(operation: JobOperation): number {
  switch (operation.kind) {
    case "done":
      return 16 + operation.consumer.length + operation.failures.length;
    case "enqueue":
      return timingBytes(operation.timing) + 4 + typeBytes(operation.content.type) +
        operation.content.bytes.byteLength;
    case "cancel":
      return 1 + operation.id.length;
  }
}

export function writeJob(writer: Writer, operation: JobOperation): void {
  switch (operation.kind) {
    case "done": {
      const { consumer, offset, lease, failures } = operation;
      writer.u8(consumer.length).binary(consumer).u53(offset).u53(lease).u8(failures.length).binary(failures);
      return;
    }
    case "enqueue": {
      const { type, bytes } = operation.content;
      writeType(writeTiming(writer, operation.timing).u32(bytes.byteLength), type);
      return void writer.bytes(bytes);
    }
    case "cancel":
      writer.u8(operation.id.length).binary(operation.id);
  }
}

/** Null for an unknown code. */
export function readJob(reader: Reader, code: number): JobOperation | null {
  switch (code) {
    case jobCodes.done: {
      const [consumer, offset, lease] = [reader.binary(reader.u8()), reader.u53(), reader.u53()];
      return { kind: "done", consumer, offset, lease, failures: reader.binary(reader.u8()) };
    }
    case jobCodes.enqueue: {
      const [timing, length] = [readTiming(reader), reader.u32()];
      return { kind: "enqueue", timing, content: { type: readType(reader), bytes: reader.slice(length) } };
    }
    case jobCodes.cancel:
      return { kind: "cancel", id: reader.binary(reader.u8()) };
    default:
      return null;
  }
}
