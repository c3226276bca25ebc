/** /v1/logs/{log}/schedules: jobs that recur. */
import { logOperations } from "../../../../services/operations/log.ts";
import * as parameter from "../api/parameters.ts";
import { rawBody } from "../api/raw_body.ts";
import { partOf } from "../params.ts";
import { route, type Routes } from "../route.ts";

const refuses = {
  ...parameter.noConditions("there is no version"),
  "idempotency-key": "this operation is safe to repeat",
};

export const scheduleRoutes: Routes = {
  "PUT /v1/logs/{log}/schedules/{schedule}": route({
    id: "setSchedule",
    summary: "Append a job at recurring times",
    runs: logOperations.schedule,
    details:
      "The body is the value of each job. Give either `every` or `cron`. It replaces the schedule of this name, " +
      "and is safe to repeat at every start of a program.",
    query: {
      every: parameter.filling("everyMs", parameter.duration("The interval.", "1h", 1_000, "366 days")),
      cron: parameter.text("A cron expression of five fields, or six with seconds first.", "30 6 * * *"),
      "time-zone": parameter.filling(
        "timeZone",
        parameter.text("With `cron`: an IANA time zone; UTC by default.", "Europe/Zurich"),
      ),
    },
    refuses,
    body: rawBody("report"),
    answers: { 200: { description: "The schedule, with its next slot.", body: { json: "Schedule" } } },
    errors: ["not-found"],
    curl: "curl -X PUT 'localhost:4100/v1/logs/audit/schedules/report?every=30d' -d 'report'",
    async serve(call) {
      const name = partOf(call.request.url, 4);
      const value = await call.readValue(name);
      return call.answer(await call.log.schedule(name, call.given, value, call.remaining()));
    },
  }),
  "GET /v1/logs/{log}/schedules": route({
    id: "listSchedules",
    summary: "List the schedules of a log",
    runs: logOperations.schedules,
    answers: { 200: { description: "Schedules by name.", body: { json: "ScheduleList" } } },
    errors: ["not-found"],
    curl: "curl localhost:4100/v1/logs/audit/schedules",
    serve: async (call) => call.answer({ schedules: await call.log.schedules(call.options) }),
  }),
  "DELETE /v1/logs/{log}/schedules/{schedule}": route({
    id: "deleteSchedule",
    summary: "Delete a schedule",
    runs: logOperations.unschedule,
    details: "The jobs that it has appended remain.",
    refuses,
    answers: {
      200: { description: "`existed` reports whether the schedule existed.", body: { json: "Deleted" } },
    },
    errors: ["not-found"],
    curl: "curl -X DELETE localhost:4100/v1/logs/audit/schedules/report",
    serve: async (call) => call.answer(await call.log.unschedule(partOf(call.request.url, 4), call.options)),
  }),
};
