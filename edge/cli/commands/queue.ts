/** Commands that use logs as work queues. */
import { retentionText } from "../../../services/log/amounts.ts";
import type { Command } from "../command.ts";
import { onNode } from "../data/on_node.ts";
import { parseFrom } from "../data/operands.ts";
import { group, limits, log } from "./data_flags.ts";
import { jobCommands } from "./jobs.ts";
import { dropping, insist } from "./log.ts";
import { scheduleCommands } from "./schedules.ts";

export const queueCommands: readonly Command[] = [
  {
    words: ["queue", "create"],
    summary: "create a log and its consumers, so that retention deletes only finished records",
    operands: [log],
    flags: [
      {
        name: "as",
        value: "NAME",
        many: true,
        help: "name of a consumer; an existing consumer keeps its offset",
      },
      group,
      ...limits,
    ],
    examples: [
      "queue create jobs --as mailer --max-records 1  # keeps little more than the unfinished jobs",
      "queue create orders --as billing --as shipping --max-age 7d",
    ],
    notes: ["A job is a record of the log, so add one with: carillon log append LOG RECORD"],
    ...onNode(async ({ call, carillon, operands: [name], options, output }) => {
      const consumers = call.all("as");
      if (consumers.length === 0) call.fail("specify the name of its consumer with --as NAME");
      const info = await carillon.log(name).create({ ...options, consumers });
      const { created, group, retention } = info;
      const kept = retention === undefined
        ? ""
        : `, keeps ${retentionText(retention)} and all unfinished records`;
      const verb = created ? "created" : "found";
      await output.result(info, `${verb} ${info.name} in group ${group} for ${consumers.join(", ")}${kept}`);
    }),
  },
  {
    words: ["queue", "work"],
    summary: "run a command for each record, with the record on standard input; retry if it fails",
    operands: [log, { name: "COMMAND", help: "program and arguments, after --", many: true }],
    flags: [
      {
        name: "as",
        value: "NAME",
        help: "name of the consumer; workers with the same name share the records",
      },
      { name: "parallel", value: "N", help: "number of commands to run concurrently (default: 1)" },
      {
        name: "max-tries",
        value: "N",
        help: "attempts before a record goes to the dead-letter log (default: 5; 0: unlimited)",
      },
      {
        name: "retry-after",
        value: "TIME",
        help: "delay before the first retry; it doubles with each attempt (default: 1s)",
      },
      { name: "failures", value: "LOG", help: "dead-letter log (default: LOG-failed)" },
      {
        name: "lease",
        value: "TIME",
        help: "redeliver a record if its worker does not renew the lease for this time (default: 30s)",
      },
      {
        name: "time-limit",
        value: "TIME",
        help: "stop a command that runs for longer; its attempt has failed (default: unlimited)",
      },
      { name: "count", short: "n", value: "N", help: "stop after running the command N times" },
      {
        name: "kill-after",
        value: "TIME",
        help: "grace period before a command gets SIGKILL (default: 10s; 2s after a lost lease)",
      },
    ],
    client: true,
    examples: [
      "queue work jobs --as mailer -- ./send-mail",
      "queue work jobs --as mailer --parallel 8 --max-tries 3 -- sh -c 'jq -r .to | xargs ./send-mail'",
    ],
    notes: [
      "Delivery is at-least-once, so make the command idempotent: CARILLON_JOB_KEY in its environment is the same at every attempt.\n" +
      "It also gets CARILLON_LOG, CARILLON_CONSUMER, CARILLON_JOB (for txn --done), CARILLON_OFFSET, CARILLON_TRIES and CARILLON_APPENDED_AT_MS,\n" +
      "and CARILLON_JOB_ID or CARILLON_SCHEDULE if the job was appended with an id or by a schedule.",
      "Signals are forwarded to the command and its children. A command that is interrupted this way, or cannot be started,\n" +
      "does not count as an attempt. The exit code is 127 if the command is not found, 126 if it cannot be run, and 0 after SIGTERM.",
    ],
    run: async (call) => (await import("../data/queue_work.ts")).work(call),
  },
  {
    words: ["queue", "ls"],
    summary: "list the consumers of all queues or of one, with their jobs and dead letters",
    operands: [{ ...log, optional: true }],
    flags: [{ name: "prefix", value: "PREFIX", help: "only the logs that begin with this" }],
    client: true,
    examples: ["queue ls", "queue ls jobs"],
    run: async (call) => (await import("../data/inventory.ts")).listQueues(call),
  },
  ...jobCommands,
  {
    words: ["queue", "seek"],
    summary: "move a consumer to an offset; earlier records count as finished",
    operands: [
      log,
      { name: "NAME", help: "name of the consumer; it is created if it does not exist" },
      { name: "OFFSET", help: "an offset, or tail-N for the last N records; tail-0 means only new records" },
    ],
    flags: [insist],
    examples: ["queue seek jobs mailer tail-0", "queue seek jobs mailer 0  # redelivers all records"],
    ...onNode(async ({ call, carillon, operands: [log, name, place], options, output }) => {
      const from = parseFrom(place) ?? call.fail(`OFFSET must be an offset or tail-N, not "${place}"`);
      const sought = await dropping(
        call,
        (insist) => carillon.log(log).consumer(name).seek(from, { ...options, insist }),
      );
      await output.result(sought, `${name} resumes at record ${sought.next}`);
    }),
  },
  ...scheduleCommands,
  {
    words: ["queue", "forget"],
    summary: "delete a consumer, so that the log no longer retains records for it",
    operands: [log, { name: "NAME", help: "name of the consumer" }],
    flags: [insist],
    examples: ["queue forget jobs mailer"],
    notes: ["Only `carillon queue seek` creates a consumer of this name again."],
    ...onNode(async ({ call, carillon, operands: [log, name], options, output }) => {
      const forgotten = await dropping(
        call,
        (insist) => carillon.log(log).consumer(name).forget({ ...options, insist }),
      );
      await output.result(forgotten, forgotten.existed ? `forgot ${name}` : `there was no consumer ${name}`);
    }),
  },
];
