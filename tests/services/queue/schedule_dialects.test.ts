/** Cron expressions of other schedulers get a warning or advice, with the expression that has their times here. */
import { expect, spyOn, test } from "bun:test";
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
])("%p is accepted with a warning that gives %p", async (cron, meant, slot) => {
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

test("the library, HTTP and the command line warn, and the schedule stays as it was given", async () => {
  await using cluster = await Cluster.start(withMeta(parseTopology({ nodes: [{ name: "n1" }] })));
  await cluster.settled();
  const [log, cron] = [(await cluster.client(1)).log("jobs"), "7 11 * * ? *"];
  const warning = dialectWarning(cron)!;
  await log.create();
  using warn = spyOn(console, "warn").mockImplementation(() => {});
  expect(await log.schedule("s", { cron }, "job")).toMatchObject({ cron, warning });
  expect(warn.mock.calls).toEqual([[`carillon: ${warning}`]]);
  const url = `${cluster.url(1)}/v1/logs/jobs/schedules/s?${new URLSearchParams({ cron })}`;
  expect(await (await fetch(url, { method: "PUT", body: "job" })).json()).toMatchObject({ cron, warning });
  for (
    const args of [["schedule", "jobs", "s", "job", "--cron", cron], ["schedules", "jobs"], ["schedules"]]
  ) {
    const { code, stdout, stderr } = await cluster.carillon(1, ["queue", ...args]);
    expect([code, stdout.includes("Amazon"), stderr.includes(warning)]).toEqual([0, false, true]);
  }
});
