/** Commands that list jobs, and run, replay or cancel them. */
import type { JobLog } from "../../../services/api.ts";
import { count } from "../../util/units.ts";
import type { Command, Flag } from "../command.ts";
import { onNode } from "../data/on_node.ts";
import { log } from "./data_flags.ts";

const key: Flag = { name: "key", value: "KEY", help: "only the job with this key, which queue jobs shows" };
const exitCodes =
  "the exit code is 3 if the job is finished or unknown, and 4 if its state does not allow the change.";
const consumerAdvice = "give the consumer after the log";
const loaded = (): Promise<typeof import("../data/jobs.ts")> => import("../data/jobs.ts");

const cancelById = onNode(async ({ call, carillon, operands: [log, operand], options, output }) => {
  const { id = operand, ...rest } = options;
  const result = await (carillon.log(log) as JobLog).cancel(id, rest);
  await output.result(result, result.cancelled ? `cancelled ${id}` : `no job ${id} was waiting`);
  const { looksLikeKey, queueCommand } = await loaded();
  if (!result.cancelled && looksLikeKey(id)) {
    await output.note(`That looks like a key; try: ${queueCommand(call, "cancel", [], ["--key", id])}`);
  }
});

const replayAll = onNode(async ({ call, carillon, operands: [log, name], options, output }) => {
  const [discard, failures] = [call.on("discard"), call.text("failures")];
  const result = await (carillon.log(log) as JobLog).replay(name, {
    ...options,
    discard,
    ...failures !== undefined && { failures },
  }).catch(async (error: unknown) => {
    throw (await loaded()).explainConsumer(call, error);
  });
  const skipped = result.skipped === 0
    ? ""
    : `; skipped ${result.skipped} without content or of a deleted log`;
  await output.result(
    result,
    `${discard ? "discarded" : "replayed"} ${count(result.count, "dead letter")} of ${name}${skipped}`,
  );
});

export const jobCommands: readonly Command[] = [
  {
    words: ["queue", "jobs"],
    summary: "list the unfinished and dead jobs of a queue, or show one",
    operands: [log, { name: "CONSUMER", help: "name of a consumer (default: all)", optional: true }],
    flags: [
      {
        name: "state",
        value: "waiting|delayed|running|backing-off|dead",
        help: "only the jobs in this state",
      },
      { name: "id", value: "ID", help: "only the job that was appended with this id" },
      { ...key, help: "only the job with this key" },
      { name: "limit", value: "N", help: "at most N jobs" },
    ],
    insteadOf: { as: consumerAdvice, consumer: consumerAdvice },
    client: true,
    examples: ["queue jobs jobs", "queue jobs jobs mailer --state dead", "queue jobs jobs --id order-7"],
    notes: [
      "The list shortens errors and values; --id, --key and --json do not. With --id or --key, the exit code is 3 if the job is finished or unknown.",
    ],
    run: async (call) => (await loaded()).listJobs(call),
  },
  {
    words: ["queue", "run"],
    summary: "make a job due now that is delayed or backing off",
    operands: [log, { name: "KEY", help: "the job's key, which queue jobs shows", optional: true }],
    flags: [
      { name: "id", value: "ID", help: "the id with which the job was appended; applies to every consumer" },
      { ...key, help: "the same as KEY" },
    ],
    client: true,
    examples: ["queue run jobs 7-5d2c90ab41f07c3e88b1a6d4", "queue run jobs --id order-7"],
    notes: [`A worker runs it; to start one, see queue work. For a job that is not changed, ${exitCodes}`],
    run: async (call) => (await loaded()).runJobs(call),
  },
  {
    words: ["queue", "cancel"],
    summary: "drop a waiting job",
    operands: [log, { name: "ID", help: "the id with which the job was appended", optional: true }],
    flags: [{ name: "id", value: "ID", help: "the same as ID" }, {
      ...key,
      help: "the job of one consumer, which may also be dead",
    }],
    client: true,
    examples: ["queue cancel jobs order-7", "queue cancel jobs --key 7-5d2c90ab41f07c3e88b1a6d4"],
    notes: [`With --key, ${exitCodes}`],
    async run(call) {
      const key = call.text("key");
      const given = [call.operands[1], call.text("id"), key].filter((one) => one !== undefined);
      if (given.length !== 1) call.fail("specify either ID or --key");
      return await (key === undefined
        ? cancelById.run(call)
        : (await loaded()).changeOne(call, "cancel", key));
    },
  },
  {
    words: ["queue", "replay"],
    summary: "deliver a consumer's dead letters to it again, and to no other",
    operands: [log, { name: "NAME", help: "name of the consumer; not needed with --key", optional: true }],
    flags: [
      key,
      { name: "limit", value: "N", help: "at most N, the oldest first" },
      {
        name: "discard",
        help: "give them up instead; they stay in their log, but are no longer counted or replayed",
      },
      { name: "failures", value: "LOG", help: "only those in this dead-letter log" },
    ],
    insteadOf: {
      as: consumerAdvice,
      consumer: consumerAdvice,
      id: "find the job with queue jobs --id, and give its key with --key",
    },
    client: true,
    examples: [
      "queue replay jobs mailer",
      "queue replay jobs mailer --discard",
      "queue replay jobs --key 7-5d2c90ab41f07c3e88b1a6d4",
    ],
    notes: [
      "Each dead letter is replayed once. After a timeout, repeat the command.",
      `With --key, ${exitCodes}`,
    ],
    async run(call) {
      const [key, consumer] = [call.text("key"), call.operands[1]];
      if (key === undefined) {
        return consumer === undefined
          ? call.fail("NAME is missing; or name one job with --key")
          : await replayAll.run(call);
      }
      if ((call.text("limit") ?? call.text("failures")) !== undefined) {
        call.fail("--key names one job, so it cannot be combined with --limit or --failures");
      }
      return await (await loaded()).changeOne(call, call.on("discard") ? "discard" : "replay", key, consumer);
    },
  },
];
