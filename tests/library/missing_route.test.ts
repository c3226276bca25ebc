/** A client at a node that lacks the routes of later releases. */
import { expect, test } from "bun:test";
import { open } from "../../mod.ts";
import { failure } from "../harness/failure.ts";
import { startServer } from "../harness/server.ts";
import { onVirtualTime } from "../harness/virtual_time.ts";

onVirtualTime();

test("a list of all schedules and a name with a colon tell that 0.4.0 needs an upgrade", async () => {
  await using server = await startServer(({ method }) => {
    const refusal = method === "GET"
      ? {
        detail: 'Cannot use query parameter "schedules": this route accepts prefix',
        parameter: "schedules",
      }
      : { detail: 'Cannot use "a:b" as the name of a schedule: it takes 1 to 128 letters' };
    return Response.json(
      { status: 400, code: "bad-request", outcome: "none", retryable: false, ...refusal },
      {
        status: 400,
        headers: { "content-type": "application/problem+json", "carillon-position": "0".repeat(20) },
      },
    );
  });
  await using carillon = await open(server.url);
  const log = carillon.log("jobs");
  for (
    const call of [
      () => carillon.queues({ schedules: true }),
      () => log.schedule("a:b", { everyMs: 1_000 }, "job"),
      () => log.unschedule("a:b"),
    ]
  ) expect(await failure(call())).toMatchObject({ code: "joining", outcome: "none" });
});

test("place, locate and purge tell that the node needs an upgrade", async () => {
  await using server = await startServer((request) => {
    const { pathname } = new URL(request.url);
    if (pathname === "/readyz") return Response.json({ ready: true });
    const detail = `Cannot serve "${pathname}": there is no such path`;
    return Response.json({ status: 404, code: "not-found", detail, outcome: "none", retryable: false }, {
      status: 404,
      headers: { "content-type": "application/problem+json" },
    });
  });
  await using carillon = await open(server.url);
  const calls = {
    'place "t/" in "sin"': () => carillon.place("t/", "sin"),
    'locate "t/"': () => carillon.locate("t/"),
    "measure this prefix": () => carillon.usage("t/"),
    "list the queues": () => carillon.queues(),
    "list the schedules of all logs": () => carillon.queues({ schedules: true }),
    "purge these keys": () => carillon.kv.purge({ prefix: "t/" }),
  };
  for (const [what, call] of Object.entries(calls)) {
    expect(await failure(call())).toMatchObject({
      code: "joining",
      outcome: "none",
      message: `Cannot ${what}: the node runs an earlier release; upgrade all nodes`,
    });
  }
});
