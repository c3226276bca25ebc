/** Cron expressions of other schedulers are refused, with the expression that has their times here. */
import { expect, test } from "bun:test";
import { parseTopology } from "../../../core/topology.ts";
import { withMeta } from "../../../edge/cluster/document/document.ts";
import { dialectWarning } from "../../../services/queue/schedule/dialects.ts";
import { slotsOf } from "../../../services/queue/schedule/slots.ts";
import { Cluster } from "../../harness/cluster.ts";
import { failure } from "../../harness/failure.ts";

// Virtual time does not wait for an import.
await slotsOf("UTC @daily");

const firstSlot = async (cron: string): Promise<string> =>
  new Date((await slotsOf(`UTC ${cron}`)).after(Date.parse("2027-01-05T00:00Z"))!).toUTCString().slice(0, 22);
const advised = (text: string | undefined): string => /write "([^"]+)"/.exec(text ?? "")?.[1] ?? "none";

test.each([
  ["0 12 * * ? *", "0 12 * * *", "Tue, 05 Jan 2027 12:00"],
  ["0/15 * * * ? *", "0/15 * * * *", "Tue, 05 Jan 2027 00:15"],
  ["0 12 ? * 2 *", "0 12 * * MON", "Mon, 11 Jan 2027 12:00"],
  ["0 12 ? * 5-7 *", "0 12 * * THU-SAT", "Thu, 07 Jan 2027 12:00"],
  ["0 12 ? * 2/4 *", "0 12 * * MON-SAT/4", "Fri, 08 Jan 2027 12:00"],
  ["0 0 12 ? * 1,7", "0 0 12 ? * SUN,SAT", "Sat, 09 Jan 2027 12:00"],
  ["0 0 12 ? * 6#3", "0 0 12 ? * FRI#3", "Fri, 15 Jan 2027 12:00"],
  ["0 0 12 ? * 6L", "0 0 12 ? * FRIL", "Fri, 29 Jan 2027 12:00"],
])("%p is valid here too, and its advice gives %p", async (cron, meant, slot) => {
  await firstSlot(cron);
  expect([advised(dialectWarning(cron)), await firstSlot(meant), dialectWarning(meant)]).toEqual([
    meant,
    slot,
    undefined,
  ]);
});

test.each([
  ["0 18 ? * MON-FRI *", "0 18 * * MON-FRI"],
  ["cron(0 12 L * ? *)", "0 12 L * *"],
  ["0 12 * * ? 2027", "0 12 * * *"],
  ["0 0 12 ? * 2 *", "0 0 12 * * MON"],
])("the refusal of %p gives %p", async (cron, meant) => {
  expect(advised((await failure(firstSlot(cron))).message)).toBe(meant);
});

test.each([
  "0 12 * * ?",
  "0 12 * * 1",
  "0 0 12 * * 1",
  "0 0 12 * * ?",
  "0 0 12 ? * 0",
  "0 0 12 ? * */2",
  "@daily",
])(
  "%p gets no warning",
  (cron) => expect(dialectWarning(cron)).toBeUndefined(),
);

test("the library, HTTP and the command line refuse such an expression", async () => {
  await using cluster = await Cluster.start(withMeta(parseTopology({ nodes: [{ name: "n1" }] })));
  await cluster.settled();
  const [log, cron] = [(await cluster.client(1)).log("jobs"), "7 11 * * ? *"];
  await log.create();
  expect(advised((await failure(log.schedule("s", { cron }, "job"))).message)).toBe("7 11 * * *");
  const url = `${cluster.url(1)}/v1/logs/jobs/schedules/s?${new URLSearchParams({ cron })}`;
  expect((await fetch(url, { method: "PUT", body: "job" })).status).toBe(400);
  const { code, stderr } = await cluster.carillon(1, [
    "queue",
    "schedule",
    "jobs",
    "s",
    "job",
    "--cron",
    cron,
  ]);
  expect([code, advised(stderr), await log.schedules()]).toEqual([2, "7 11 * * *", []]);
});
