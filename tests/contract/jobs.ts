/** The worker that opens the guide, as it is printed, and the time zones that its schedule needs from a runtime. */
import { readFileSync } from "node:fs";
import { open } from "../../mod.ts";
import { equal, ok, test } from "./check.ts";

export function jobs(): void {
  for (const through of ["an embedded node", "a client with a scoped token"]) {
    test(`jobs: the guide's worker retries, runs a schedule and stops gracefully, on ${through}`, async () => {
      const page = readFileSync("docs/building/queues.md", "utf8");
      const lines = /```ts\n(.*?)\n```/s.exec(page)![1]!.split("\n");
      ok(lines.length <= 10, "it has at most ten lines");
      const program = new Function(
        `return async (open, console, process) => {${lines.slice(1).join("\n")}}`,
      )();
      const node = await open({ http: { host: "127.0.0.1", port: 0 }, token: "root" });
      try {
        const { token } = await node.admin.createToken("mailer", {
          grants: [{ kind: "logs", name: "mails", rights: ["manage", "append", "consume"] }],
        });
        const carillon = through === "an embedded node"
          ? { ...node, close() {} }
          : await open(node.url!, { token: token! });
        const [mails, begun] = [node.log("mails"), [] as string[]];
        let [onSignal, onAll] = [async (): Promise<void> => {}, (): void => {}];
        const all = new Promise<void>((resolve) => onAll = resolve);
        const send = async (_: string, to: string): Promise<void> => {
          if (begun.push(to) === 1) throw new Error("the test fails the first attempt");
          if (begun.lastIndexOf("ada") > 0 && begun.includes("tick")) onAll();
          await all;
          await mails.unschedule("tick");
        };
        await program(() => carillon, { log: send }, {
          once: (_: string, then: typeof onSignal) => onSignal = then,
        });
        const [digest] = await mails.schedules();
        equal(
          new Date(digest!.nextAtMs).toLocaleTimeString("en-GB", { timeZone: "Europe/Zurich" }),
          "07:00:00",
        );
        await carillon.log("mails").append("ada");
        await carillon.log("mails").schedule("tick", { cron: "* * * * * *" }, "tick");
        await all;
        await onSignal();
        const { done, leased, retried } = await mails.consumer("mailer").info();
        equal({ done, leased, retried }, { done: begun.length - 1, leased: 0, retried: 1 });
      } finally {
        await node.close();
      }
    });
  }
}
