/** `deploy compose` on a real engine. */
import { expect } from "bun:test";
import { Deployment, type Platform } from "./deployment.ts";
import { testMsMax, withEngine } from "./engine.ts";
import { expectNothingChanged, install, testScenarios } from "./scenarios.ts";

const inspect = (node: string, format: string): string =>
  `docker inspect --format '${format}' carillon-${node}-1`;

const compose: Platform = {
  name: "compose",
  nodes: ["n1", "n2", "n3"],
  urls: ["https://localhost:4100", "https://localhost:4110", "https://localhost:4120"],
  exec: (node) => `docker compose exec -T ${node}`,
  isHealthy: (node) => `[ "$(${inspect(node, "{{.State.Health.Status}}")})" = healthy ]`,
  restarts: (node) => inspect(node, "{{.RestartCount}}"),
  wasOutOfMemory: (node) =>
    `docker events --since 0 --until 0s --filter event=oom --filter container=carillon-${node}-1 | grep oom`,
  lose: (lost) =>
    `docker rm --force ${lost.map((node) => `carillon-${node}-1`).join(" ")}
    docker volume rm ${lost.map((node) => `carillon_${node}`).join(" ")}`,
};

testScenarios(compose, {
  what: "the operator's mounts",
  async make(deployment) {
    await deployment.run("install -d -o 10001 -g 10001 /var/lib/disks/n{1,2,3}");
    deployment.edit("compose.yaml", "type: volume, source: ", "type: bind, source: /var/lib/disks/");
    const limit = await deployment.openFilesOfLastRelease();
    if (limit < 65_536) deployment.edit("compose.yaml", "nofile: 65536", `nofile: ${limit}`);
  },
  async expectApplied(deployment) {
    expect(await deployment.atEach((node) => inspect(node, "{{range .Mounts}}{{.Source}} {{end}}")))
      .toEqual(compose.nodes.map((node) => `/var/lib/disks/${node}`));
  },
});

withEngine("compose: a rollout for the wrong project changes nothing", async () => {
  await using deployment = await Deployment.prepare(compose);
  await install(deployment);
  const writer = await deployment.startWriter();
  deployment.engine.environment["COMPOSE_PROJECT_NAME"] = "other";
  await expectNothingChanged(
    deployment,
    "docker ps --all --quiet; docker volume ls --quiet; docker network ls --quiet",
  );
  delete deployment.engine.environment["COMPOSE_PROJECT_NAME"];
  await deployment.run("sh up.sh");
  await writer.finish();
  expect(writer.failures).toEqual([]);
}, testMsMax);
