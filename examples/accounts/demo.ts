/** Runs the application once in each region of `carillon demo`. In production, each region has its own process. */
import process from "node:process";
import { open } from "@carillon/carillon";
import { accounts } from "./app.ts";
import { mailer } from "./mailer.ts";

interface Demo {
  readonly regions: readonly { name: string; nodes: readonly { url: string }[] }[];
}

const { DEMO_URL = "http://localhost:4109", PORT = "3000" } = process.env;

const demo = await fetch(`${DEMO_URL}/v1/demo`).catch(() => {
  console.error(`Cannot reach the demo at ${DEMO_URL}; start it with: npm run demo`);
  process.exit(1);
});

for (const [index, { name: region, nodes }] of (await demo.json() as Demo).regions.entries()) {
  const carillon = await open(nodes.map(({ url }) => url));
  const app = await accounts(carillon, region);
  const port = PORT === "0" ? 0 : Number(PORT) + index;
  const server = Bun.serve({ hostname: "127.0.0.1", port, idleTimeout: 60, fetch: app.fetch });
  console.log(`${region}: http://localhost:${server.port}`);
  mailer(carillon, region, ({ to, text }) => console.log(`${region}: mail to ${to}: ${text}`));
}
