/** Settings in the generated files that protect data, and that keep a removed node from being restarted for ever. */
import { expect, test } from "bun:test";
import { exits } from "../../../../edge/cli/command.ts";
import { compose } from "../../../../edge/cli/deploy/compose.ts";
import { docker } from "../../../../edge/cli/deploy/docker.ts";
import { fly } from "../../../../edge/cli/deploy/fly.ts";
import { kubernetes } from "../../../../edge/cli/deploy/kubernetes.ts";
import type { Plan } from "../../../../edge/cli/deploy/platform.ts";
import { systemd } from "../../../../edge/cli/deploy/systemd.ts";
import { waitingAddress } from "../../../../edge/config.ts";
import { parse } from "smol-toml";

const plan: Plan = {
  label: "shop",
  nodes: [{ name: "n1", region: "fra", link: "shop-n1.internal:4101", http: "http://shop-n1.internal:4100" }],
  regions: [],
  listen: null,
  command: "./carillon",
  image: null,
  isTls: false,
  shipsCertificates: false,
};

test("Fly takes no snapshots of a node's volume, and does not throttle its CPU", () => {
  expect(parse(fly.files(plan)["n1.toml"]!)).toMatchObject({
    mounts: [{ scheduled_snapshots: false }],
    vm: [{ size: "performance-1x", memory: "2gb" }],
  });
});

test("systemd does not restart a removed node", () => {
  expect(systemd.files(plan)["carillon@.service"]).toContain(`\nRestartPreventExitStatus=${exits.removed}\n`);
});

test("in every image, a removed node waits instead of exiting", () => {
  for (const platform of [docker, compose, kubernetes, fly]) {
    const variables = platform.files(plan)["Dockerfile"]!.matchAll(/^ENV (\w+)=(\w+)$/gm);
    const environment = Object.fromEntries([...variables].map(([, name, value]) => [name!, value!]));
    const sources = { environment, flags: new Map(), hostName: "box", readSecret: () => "" };
    expect(waitingAddress(sources)).toMatchObject({ port: 4_100 });
  }
});
