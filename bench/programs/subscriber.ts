/**
 * Fills a log through a system's npm client, and then reads it from its start for each line of its input. Arguments: the
 * system, its host, `binary` or `text`, the number of records, their size, and the path of another build's library, if any.
 */
import { Buffer } from "node:buffer";
import { randomBytes } from "node:crypto";
import process from "node:process";
import { createInterface } from "node:readline";
import * as source from "../../mod.ts";

interface Log {
  append(count: number): Promise<unknown>;
  /** Calls `onRecord` until that returns false. */
  read(onRecord: (bytes: Uint8Array) => boolean): Promise<void>;
}

const [system, host, content, count, size, library] = process.argv.slice(2);
const records = Number(count);
const random = randomBytes(Number(size));
const record = content === "text" ? Buffer.from(random.toString("base64").slice(0, random.length)) : random;
const timeoutMs = 60_000;
const batchRecords = 200;

async function openCarillon(): Promise<Log> {
  const { open }: typeof source = library ? await import(library) : source;
  const log = (await open(`http://${host}`)).log("log");
  await log.create();
  return {
    append: (count) => log.appendAll(Array(count).fill(record), { timeoutMs }),
    async read(onRecord) {
      for await (const one of log.tail({ from: 0 })) if (!onRecord(one.bytes())) break;
    },
  };
}

/** An ordered consumer is the client's way to read a stream without acknowledgements. */
async function openNats(): Promise<Log> {
  const connection = await (await import("nats")).connect({ servers: host! });
  await (await connection.jetstreamManager()).streams.add({ name: "log", subjects: ["log"] });
  const streams = connection.jetstream({ timeout: timeoutMs });
  return {
    append: (count) => Promise.all(Array.from({ length: count }, () => streams.publish("log", record))),
    async read(onRecord) {
      const consumer = await streams.consumers.get("log");
      for await (const one of await consumer.consume({ max_messages: 1_000 })) if (!onRecord(one.data)) break;
    },
  };
}

const log = await (system === "nats" ? openNats() : openCarillon());
for (let left = records; left > 0; left -= batchRecords) await log.append(Math.min(left, batchRecords));
console.log("{}");
for await (const _ of createInterface({ input: process.stdin })) {
  let read = 0;
  await log.read((bytes) => {
    if (bytes.length !== record.length || bytes.at(-1) !== record.at(-1)) {
      throw new Error(`Cannot measure: record ${read} differs from what was appended`);
    }
    return ++read < records;
  });
  console.log(read);
}
process.exit(0);
