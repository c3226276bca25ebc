/** Many readers of the same data at one server, each on a connection of its own, and a writer. */
import { AckPolicy, connect, DeliverPolicy } from "nats";
import { open } from "../../mod.ts";
import type { Endpoint } from "../protocols/client.ts";
import { EtcdConnection, Tally } from "../protocols/etcd_watch.ts";
import { markedValue, openMarkedStream } from "../protocols/marked_stream.ts";
import { subscribeNats } from "../systems/nats.ts";

export type Kind = "tails" | "watchers" | "listeners";

export interface Shape {
  readonly kind: Kind;
  readonly readers: number;
  readonly valueBytes: number;
  /** The media type of Carillon's streams. */
  readonly accept: string;
}

export interface Audience extends AsyncDisposable {
  /** Writes this many values concurrently, and resolves once every reader has all of them. */
  burst(values: number): Promise<void>;
}

interface Closable {
  close(): unknown;
}

/** More connections at once would overflow the listener's backlog. */
const openingMax = 50;
const timeoutMs = 60_000;
const keys = 50;

export async function carillonAudience(target: Endpoint, shape: Shape): Promise<Audience> {
  const client = await open(`http://${target.host}:${target.port}`);
  const name = crypto.randomUUID();
  const [log, value] = [client.log(name), markedValue(shape.valueBytes)];
  await log.create();
  const { path, write } = {
    tails: { path: `/v1/logs/${name}/records?follow=1`, write: () => log.append(value, { timeoutMs }) },
    watchers: {
      path: `/v1/watch?prefix=${name}/`,
      write: (at: number) => client.kv.put(`${name}/${at % keys}`, value, { timeoutMs }),
    },
    listeners: {
      path: "/v1/deliveries?groups=main",
      write: () => client.multicast(["main"], value, { timeoutMs }),
    },
  }[shape.kind];
  return await gather(shape, client, write, (tally) => openMarkedStream(target, { ...shape, path }, tally));
}

/** Each reader has a push consumer in memory, without acknowledgements: the cheapest way to follow a stream. */
export async function natsAudience(target: Endpoint, shape: Shape): Promise<Audience> {
  const connection = await connect({ servers: `${target.host}:${target.port}` });
  const manager = await connection.jetstreamManager({ timeout: timeoutMs });
  await manager.streams.add({ name: "log", subjects: ["log"] });
  const [streams, value] = [connection.jetstream({ timeout: timeoutMs }), markedValue(shape.valueBytes)];
  return await gather(shape, connection, () => streams.publish("log", value), async (tally, at) => {
    const subject = `reader-${at}`;
    const wire = await subscribeNats(target, subject, () => tally.add(), () => tally.fail("NATS has gone"));
    await manager.consumers.add("log", {
      deliver_subject: subject,
      deliver_policy: DeliverPolicy.New,
      ack_policy: AckPolicy.None,
      mem_storage: true,
    });
    return wire;
  });
}

/** Counts messages, and etcd may put several events into one. So a burst must have one value. */
export async function etcdAudience(target: Endpoint, shape: Shape): Promise<Audience> {
  const [writer, value] = [new EtcdConnection(target), markedValue(shape.valueBytes)];
  return await gather(shape, writer, (at) => writer.put(`p/${at % keys}`, value), async (tally) => {
    const [connection, own] = [new EtcdConnection(target), new Tally()];
    const created = own.expect(1);
    let current = own;
    connection.watch(["p/"], false, { add: () => current.add(), fail: (why) => current.fail(why) }, "p0");
    await created;
    current = tally;
    return connection;
  });
}

async function gather(
  { readers }: Shape,
  writer: Closable,
  write: (at: number) => Promise<unknown>,
  subscribe: (tally: Tally, at: number) => Promise<Closable>,
): Promise<Audience> {
  const tally = new Tally();
  const all = [writer];
  for (let first = 0; first < readers; first += openingMax) {
    const length = Math.min(openingMax, readers - first);
    all.push(...await Promise.all(Array.from({ length }, (_, at) => subscribe(tally, first + at))));
  }
  let written = 0;
  return {
    async burst(length) {
      await Promise.all([tally.expect(readers * length), ...Array.from({ length }, () => write(written++))]);
    },
    [Symbol.asyncDispose]: async () => void await Promise.all(all.map((one) => one.close())),
  };
}
