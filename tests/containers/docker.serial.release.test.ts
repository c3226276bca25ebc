/** `deploy docker` on a real engine. Its nodes share the one machine, so it does not use ssh. */
import { expect } from "bun:test";
import { Deployment, type Platform } from "./deployment.ts";
import { releaseImage, testMsMax, withEngine } from "./engine.ts";
import { testScenarios } from "./scenarios.ts";

const nodes = ["a", "b", "c"] as const;
const urls = nodes.map((_, index) => `https://localhost:41${index}0`);

const docker: Platform = {
  name: "docker",
  nodes,
  urls,
  configuration: nodes.map((name, index) =>
    `[[nodes]]\nname = "${name}"\nlink = "127.0.0.1:41${index}1"\nhttp = "https://127.0.0.1:41${index}0"\n`
  ).join("\n"),
  exec: (node) => `docker exec carillon-${node}`,
  isHealthy: (node) =>
    `[ "$(docker inspect --format '{{.State.Health.Status}}' carillon-${node})" = healthy ]`,
  restarts: (node) => `docker inspect --format '{{.RestartCount}}' carillon-${node}`,
  wasOutOfMemory: (node) =>
    `docker events --since 0 --until 0s --filter event=oom --filter container=carillon-${node} | grep oom`,
  lose: (lost) => {
    const names = lost.map((node) => `carillon-${node}`).join(" ");
    return `docker rm --force ${names}; docker volume rm ${names}`;
  },
};

testScenarios(docker, {
  what: "the memory limit",
  async make(deployment) {
    // No file has that limit, so the argument is lowered.
    const lowered = `nofile=${await deployment.openFilesOfLastRelease()}`;
    deployment.engine.write(
      "/root/earlier/docker",
      `#!/bin/bash\nexec /usr/bin/docker "\${@/#nofile=65536/${lowered}}"\n`,
    );
    await deployment.run(
      `chmod +x /root/earlier/docker; printf '\\n[node]\\nmemoryMb = 600\\n' >> carillon.toml`,
    );
  },
  expectApplied: async (deployment) =>
    expect(
      await deployment.atEach((node) => `docker inspect --format '{{.HostConfig.Memory}}' carillon-${node}`),
    )
      .toEqual(Array(3).fill(String(600 << 20))),
});

withEngine("docker: a cluster is healthy over plain HTTP, and then gets TLS", async () => {
  await using deployment = await Deployment.prepare(docker);
  deployment.engine.write("carillon.toml", docker.configuration!.replaceAll("https:", "http:"));
  await deployment.engine.run(`carillon deploy docker --image ${releaseImage}`);
  await deployment.run("sh up.sh; sh cli.sh kv put plain kept");
  await deployment.becomesHealthy();
  await deployment.engine.run(await deployment.generate("--tls --force"));
  await deployment.becomesHealthy();
  expect(await deployment.run("sh cli.sh kv get plain")).toBe("kept");
  await (await deployment.startWriter()).finish();
}, testMsMax);
