/** The stories that every platform's driver must support, with images that are built from the executable. */
import { version } from "../../edge/version.ts";
import type { Shell } from "../edge/cli/deploy/operator.ts";
import { expectRestorable } from "../edge/cli/rollout/disasters.ts";
import { expectShareable } from "../edge/cli/rollout/shared_directory.ts";
import { Engine, testMsMax, withEngine } from "./engine.ts";

function shellIn(engine: Engine, platform: string): Shell {
  return {
    run: (script) => engine.run(script),
    async install(flags) {
      const image = `carillon:${version}`;
      await engine.run(`carillon deploy ${platform} ${flags}; cd deploy/${platform}
        mkdir secrets/node; echo shipped > secrets/node/extra; echo private > secrets/backup.key
        cp /usr/local/bin/carillon .
        ${platform === "kubernetes" ? `docker build --tag ${image} .; load ${image}` : ""}
        sh up.sh`);
    },
  };
}

for (
  const [platform, node, via] of [["docker", "localhost"], ["compose", "a"], [
    "kubernetes",
    "one",
    "c-0",
  ]] as const
) {
  withEngine(`${platform}: a team shares a deployment, and rebuilds its directory`, async () => {
    await using engine = await Engine.start(platform === "kubernetes" ? platform : "docker");
    const shell = shellIn(engine, platform);
    await shell.install(`--name c --nodes ${node} --regions fra`);
    await expectShareable(shell, platform, `--via ${via ?? node}`);
  }, testMsMax);
}

withEngine("compose: a region and the cluster are restored", async () => {
  await using engine = await Engine.start("docker");
  const lose = (node: string): string => `docker rm --force c-${node}-1; docker volume rm c_${node}`;
  await expectRestorable(shellIn(engine, "compose"), ["fra-1", "sin-1"], lose);
}, testMsMax);

withEngine("docker: a region and the cluster are restored", async () => {
  await using engine = await Engine.start("docker");
  const entries = ["fra", "sin"].map((name, index) =>
    `[[nodes]]\nname = "${name}-1"\nregion = "${name}"\nlink = "127.0.0.1:41${index}1"\nhttp = "http://127.0.0.1:41${index}0"\n[regions.${name}]\n`
  );
  engine.write("carillon.toml", entries.join(""));
  const lose = (node: string): string =>
    `docker rm --force carillon-${node}; docker volume rm carillon-${node}`;
  await expectRestorable(shellIn(engine, "docker"), ["fra-1", "sin-1"], lose, { flags: "" });
}, testMsMax);
